//! The group `storagemigration.k8s.io`: rewriting objects in the current storage version.

pub mod v1;
pub mod v1beta1;
