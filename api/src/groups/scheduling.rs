//! The group `scheduling.k8s.io`: priority classes and pod groups.

pub mod v1;
pub mod v1beta1;
