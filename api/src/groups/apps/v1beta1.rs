//! Version v1beta1 of the group, for old manifests.

pub mod deployment;
pub mod stateful_set;
