//! The group `storage.k8s.io`: storage classes and CSI.

pub mod v1;
pub mod v1beta1;
