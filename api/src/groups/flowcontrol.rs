//! The group `flowcontrol.apiserver.k8s.io`: API Priority and Fairness.

pub mod v1;
