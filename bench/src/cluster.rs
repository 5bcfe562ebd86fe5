//! Benchmarks of a whole control plane with simulated nodes: scheduling rates, the binding of claims, a cluster of 150,000 pods,
//! and nodes with a real agent's connections.

pub mod claims;
pub mod connected;
pub mod control_plane;
mod failover;
pub mod large;
pub mod observers;
pub mod rates;
mod rest;
pub mod workload;
mod writes;
