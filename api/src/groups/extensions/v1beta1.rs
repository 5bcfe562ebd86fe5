//! Version v1beta1 of the group, for old manifests.

pub mod daemon_set;
pub mod deployment;
pub mod ingress;
pub mod replica_set;
