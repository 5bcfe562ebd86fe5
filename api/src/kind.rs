//! What a kind is, and the table of the built-in ones.
//!
//! The API server's verbs never look at a kind's name. They call the methods of [`Kind`], which do the common work and then run the
//! kind's hook. A write runs in this order: decode, [`Kind::default`], admission, `prepare_*`, `validate*`.

pub use crate::groups::kinds::{KINDS, groups, in_version, lookup, lookup_kind};
pub use crate::strategy::{
    ALL_VERBS, CREATE_ONLY, Conversion, Deprecation, FieldFilter, Generation, Kind, NameRule, PROXY_VERBS, Part,
    READ_AND_CHANGE, ScaleFields, Scope, SelectableField, Subresource, VERBS_WITHOUT_DELETECOLLECTION, field_paths,
};
