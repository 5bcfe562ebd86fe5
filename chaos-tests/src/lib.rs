//! Support for end-to-end tests with real processes, kubectl, sockets and disks.
//!
//! The tests are in `tests/`. The faults, clients and oracles that they use are [`kontiki_chaos`]'s, which users run on their
//! own clusters. This library re-exports the test clusters and the benchmarks.

pub use bench::{self, load};
pub use test_cluster::{Cluster, chaos, cluster, command, layout, offline, stock};
