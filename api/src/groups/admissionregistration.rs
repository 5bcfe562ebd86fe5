//! The group `admissionregistration.k8s.io`: admission webhooks and policies.
//!
//! CEL expressions must be present, but are not compiled or cost-checked.

pub mod v1;
pub mod v1beta1;
