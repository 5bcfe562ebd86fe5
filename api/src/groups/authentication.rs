//! The group `authentication.k8s.io`: token requests and reviews.

pub mod v1;
