//! Version v1beta2 of the group, for old manifests. It has the defaults of v1.

pub mod daemon_set;
pub mod deployment;
pub mod replica_set;
pub mod stateful_set;
