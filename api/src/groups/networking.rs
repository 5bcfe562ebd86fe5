//! The group `networking.k8s.io`: ingresses, network policies and Service addresses.

pub mod v1;
