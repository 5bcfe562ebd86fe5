//! Simulated nodes for any Kubernetes cluster.

mod simulate;

pub use simulate::{SimulateArgs, run};
