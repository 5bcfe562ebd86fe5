//! Version v1beta1 of the group.

pub mod lease_candidate;
