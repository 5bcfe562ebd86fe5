//! Structural schemas of CRDs: parsing, pruning, defaulting and validation.
//!
//! A [`Structural`] is parsed once from `openAPIV3Schema` ([`parse`](Structural::parse)), and [`check`] validates the
//! schema itself. [`prune`] drops unknown fields, [`default`] applies defaults, [`validate`] checks values, and field
//! management reads the list and map types. A value that does not match the schema, perhaps because an older schema
//! allowed it, is skipped by all but validation.
//!
//! Values are plain JSON in [`Node`](crate::Node)s: maps, lists, scalars and null. The schema hangs in a [`Slot`] that
//! outlives it, so that a type of the tables can refer to it and it can still be replaced.
//!
//! CEL rules (`x-kubernetes-validations`) are compiled and evaluated by `api::custom`.

mod check;
mod defaulting;
mod formats;
mod parse;
mod validate;

pub use check::{Checker, check, visit};
pub use defaulting::{default, default_within, drop_nulls};
pub use formats::{is_known_format, is_valid as is_of_format};
pub use parse::node as json_node;
pub use validate::{validate, validate_root};

pub use crate::model::structural::pattern::{positions as pattern_positions, translate as go_regex};
pub use crate::model::structural::{ListType, Property, Slot, Structural, prune};

#[cfg(test)]
mod tests;
