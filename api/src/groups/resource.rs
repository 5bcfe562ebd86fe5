//! The group `resource.k8s.io`: dynamic resource allocation (DRA).
//!
//! CEL selectors are checked for length, but are not compiled.

pub mod v1;
pub mod v1beta1;
pub mod v1beta2;
