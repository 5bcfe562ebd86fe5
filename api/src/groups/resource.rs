//! The group `resource.k8s.io`: dynamic resource allocation (DRA).
//!
//! CEL selectors are type-checked; nothing evaluates them.

pub mod v1;
pub mod v1beta1;
pub mod v1beta2;
