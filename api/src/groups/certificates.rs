//! The group `certificates.k8s.io`: certificate requests and trust bundles.

pub mod v1;
pub mod v1beta1;
