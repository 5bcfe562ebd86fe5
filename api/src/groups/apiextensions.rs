//! The group `apiextensions.k8s.io`: custom resource definitions.

pub mod v1;
