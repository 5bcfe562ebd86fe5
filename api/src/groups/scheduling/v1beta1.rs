//! Version v1beta1 of the group.

pub mod pod_group;
mod template;
pub mod workload;
