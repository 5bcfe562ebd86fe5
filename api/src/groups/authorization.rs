//! The group `authorization.k8s.io`: access reviews.

pub mod v1;
