//! The JSON codec for Kubernetes objects.
//!
//! Decoding checks every name against the schema, and reports unknown and duplicate fields with their full paths. Type
//! errors have Go's messages. Keys are case-sensitive, and null and the zero values of non-pointer fields mean absent.
//! Encoding reproduces upstream's field order, omission rules and escapes, so equal objects have equal bytes.

mod decode;
mod encode;
mod parts;
mod scalar;
mod scan;
mod value;
mod words;

pub use decode::check_object;
pub use decode::{Decoded, Options, Problem, TypeMeta, decode, decode_merging, decode_struct, peek_type_meta};
pub(crate) use decode::{text, value_name};
pub(crate) use encode::indented;
pub use encode::{absent_is_omitted, omitted, push_int};
pub use encode::{encode, encode_struct, pretty, write_node, write_object, write_string, write_struct};
pub use parts::{append_member, elements, members, visit_members};
pub(crate) use scalar::{check_quantity, check_year, format_duration, format_time, parse_duration, parse_time};
pub use scan::{Scanner, compact};
pub use value::{VALUE_DEPTH, to_exact_value, to_value};

/// Why a JSON document could not be read, worded as Go words it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is no JSON.
    #[error("invalid character {found} {context}")]
    Syntax {
        /// The character, quoted.
        found: String,
        /// Where it stood.
        context: String,
    },
    /// The text ends too early.
    #[error("unexpected end of JSON input")]
    Truncated,
    /// Lists and structs are nested too deeply.
    #[error("exceeded max depth")]
    TooDeep,
    /// A value of the wrong type for a field.
    #[error("json: cannot unmarshal {found} into Go struct field {place} of type {expected}")]
    Field {
        /// What stood there.
        found: String,
        /// Innermost struct and path.
        place: String,
        /// The Go type of the field.
        expected: String,
    },
    /// A value of the wrong type outside any field.
    #[error("json: cannot unmarshal {found} into Go value of type {expected}")]
    Value {
        /// What stood there.
        found: String,
        /// The Go type.
        expected: String,
    },
    /// Text that its field cannot hold: a malformed time, quantity, duration or base64.
    #[error("{0}")]
    Text(String),
}

#[cfg(test)]
mod tests;
