//! Version v1beta1 of the group.

pub mod mutating_admission_policy;
pub mod mutating_admission_policy_binding;
