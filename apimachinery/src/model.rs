//! The data model: the types of the tables, their values, and the schemas of custom resources.
//!
//! They are one module because they are defined in terms of each other: a value knows its type, a field of a custom resource has a
//! structural schema, and that schema holds values as defaults.

pub mod schema;
pub(crate) mod structural;
pub mod value;
