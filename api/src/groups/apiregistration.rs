//! The group `apiregistration.k8s.io`: API aggregation.

pub mod v1;
