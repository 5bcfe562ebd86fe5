//! The group `node.k8s.io`: runtime classes.

pub mod v1;
