//! The container runtime: [`image`] stores images, [`runtime`] runs containers from them through the shim, and [`cgroup`] limits them.
//!
//! It does not talk to the API, and decides nothing: the kubelet says what to start and stop.

pub mod cgroup;
pub mod image;
mod resources;
pub mod runtime;
pub mod self_test;
