//! The types of the type checker, and the schemas that describe the fields of object types.

use std::fmt;
use std::sync::Arc;

mod schema;

pub use schema::{Field, ListKind, ObjectType, RESERVED, Schema, Shape, escape};

/// The longest name of a type in a message.
const TEXT_BYTES_MAX: usize = 1024;

/// The static type of an expression. It prints as in cel-go's messages: `list(string)`.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    /// Known only at run time.
    Dyn,
    /// The type of `null`.
    Null,
    /// `bool`.
    Bool,
    /// `int`.
    Int,
    /// `uint`.
    Uint,
    /// `double`.
    Double,
    /// `string`.
    String,
    /// `bytes`.
    Bytes,
    /// `google.protobuf.Duration`.
    Duration,
    /// `google.protobuf.Timestamp`.
    Timestamp,
    /// A list with this element type.
    List(Arc<Type>),
    /// A map with these key and value types.
    Map(Arc<Type>, Arc<Type>),
    /// An optional value.
    Optional(Arc<Type>),
    /// An object with named fields.
    Object(Arc<ObjectType>),
    /// A type of a library, such as `kubernetes.URL`.
    Opaque(&'static str),
    /// The type of a type.
    Type(Arc<Type>),
    /// A type parameter of an overload, such as `A`.
    Param(&'static str),
    /// A type that the checker has yet to infer. No result has it.
    Variable(usize),
    /// The type of an expression with an error. No result has it.
    Error,
}

impl Type {
    /// `list(element)`.
    pub fn list(element: Self) -> Self {
        Self::List(Arc::new(element))
    }

    /// `map(key, value)`.
    pub fn map(key: Self, value: Self) -> Self {
        Self::Map(Arc::new(key), Arc::new(value))
    }

    /// `optional_type(value)`.
    pub fn optional(value: Self) -> Self {
        Self::Optional(Arc::new(value))
    }
}

impl fmt::Display for Type {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        if text.len() > TEXT_BYTES_MAX {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            text.push_str("...");
        }
        formatter.write_str(&text)
    }
}

impl Type {
    /// Appends the type's name, and stops once the text is too long: types share their parts, so they can be huge.
    fn write(&self, text: &mut String) {
        if text.len() > TEXT_BYTES_MAX {
            return;
        }
        text.push_str(match self {
            Self::Dyn | Self::Variable(_) => "dyn",
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::Error => "!error!",
            Self::Object(object) => object.name(),
            Self::Opaque(name) | Self::Param(name) => name,
            Self::List(_) => "list",
            Self::Map(..) => "map",
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
        });
        let mut separator = "(";
        for parameter in self.parameters() {
            text.push_str(std::mem::replace(&mut separator, ", "));
            parameter.write(text);
        }
        if separator != "(" {
            text.push(')');
        }
    }

    /// The parameters of the type.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = &Self> {
        let (first, second) = match self {
            Self::List(inner) | Self::Optional(inner) | Self::Type(inner) => (Some(inner), None),
            Self::Map(key, value) => (Some(key), Some(value)),
            _ => (None, None),
        };
        first.into_iter().chain(second).map(|parameter| &**parameter)
    }
}
