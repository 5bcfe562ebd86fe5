//! The group `coordination.k8s.io`: leases.

pub mod v1;
pub mod v1beta1;
