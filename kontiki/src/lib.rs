//! The `kontiki` binary: composes all crates, and runs local clusters.
//!
//! `server` and `agent` run on real machines, where `install` makes services of them. `up`, `down` and `status` manage a
//! local cluster, which runs the same `server` and `agent` in network namespaces. This is the only crate that prints, and
//! the only one that depends on all others.

/// A master allocates for every request, and its versions of the key space live long: the system's allocator took a sixth of the
/// store's CPU time.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

mod agent;
mod any_kind;
pub mod chaos;
mod cli;
mod clock_offset;
mod commands;
mod etcd;
mod files;
mod history;
mod install;
mod join;
mod machine;
mod objects;
pub mod pki;
#[cfg(test)]
mod released_formats;
mod scheduler_config;
mod server;
mod shutdown;
mod simulate;
mod systemd;
mod ui;
mod up;
mod why;

pub use cli::main;
pub use client::{Kubeconfig, tls::client_config as client_tls};
pub use etcd::Access as EtcdAccess;
pub use pki::tls::server_config as server_tls;
