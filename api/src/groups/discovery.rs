//! The group `discovery.k8s.io`: EndpointSlices.

pub mod v1;
