//! The Kubernetes kinds as data: defaults, validation, patches, field ownership and table columns.
//!
//! Reading order: [`kind`] (what is special about a kind), [`groups`] (the built-in kinds), [`custom`] (kinds that users
//! define), [`patch`] and [`managed_fields`] (how an object changes). What all kinds share is in `apimachinery`.
//! Everything is synchronous and does no I/O.

pub mod annotations;
pub mod custom;
pub mod groups;
pub mod json_path;
pub mod kind;
pub mod limits;
pub mod managed_fields;
pub mod patch;
pub mod status;
pub mod table;
pub mod warnings;

mod meta;
#[cfg(test)]
mod round_trip;
mod strategy;
mod validation_rules;
