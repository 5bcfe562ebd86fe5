//! The clients that use the cluster during a run and record what they see.

pub(crate) mod applications;
pub(crate) mod job;
mod manifests;
pub(crate) mod pods;
pub(crate) mod probes;
pub(crate) mod registers;
pub(crate) mod rollout;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod tenant;
pub(crate) mod traffic;
pub(crate) mod user;
pub(crate) mod watchers;
pub(crate) mod workload;
pub(crate) mod writer;
