//! The group `admissionregistration.k8s.io`: admission webhooks and policies.

pub mod expressions;
pub mod type_checking;
pub mod v1;
pub mod v1beta1;
