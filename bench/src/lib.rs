//! `make bench`: compares the store with etcd, and the Kubernetes API with kube-apiserver, on one machine with one load
//! generator.
//!
//! On a small shared machine, ratios within a run and CPU time per operation mean more than absolute figures. The
//! *ceiling* is a server on the same stack that does no work; the disk's ceiling is sequential appends with fdatasync.

// The product's allocator. The crate is linked only if it is named.
use kontiki_allocator as _;

pub mod api;
pub mod api_admission;
pub mod api_ceiling;
pub mod api_pods;
pub mod api_servers;
pub mod api_watchers;
pub mod ceiling;
pub mod cluster;
pub mod disk;
pub mod etcd;
pub mod faults;
pub mod kube_apiserver;
pub mod load;
pub mod masters;
pub mod pod_starts;
pub mod processes;
pub mod running;
pub mod server;
pub mod soak;
pub mod table;
pub mod test_clusters;
pub mod turns;
pub mod watchers;

use std::{os::unix::process::CommandExt as _, process::Command};

/// How many keys a store is filled with, for its memory, its lists and its restart.
pub const FILL_KEYS: u64 = 100_000;
/// The size of each of their values.
pub const FILL_BYTES: usize = 1024;
/// Within this time after a heavy load Kontiki has mostly made its checkpoint, which is not to fall into another server's run.
pub const SETTLING: std::time::Duration = std::time::Duration::from_secs(9);

/// The runtime of a ceiling, or of a generator: threads of a generator that wake each other take from the servers what they give
/// to nobody.
///
/// # Errors
/// When the system has no threads or descriptors for it.
pub fn runtime(of_ceiling: bool) -> std::io::Result<tokio::runtime::Runtime> {
    match of_ceiling {
        true => tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build(),
        false => tokio::runtime::Builder::new_current_thread().enable_all().build(),
    }
}

/// Starts this program again under the same name, because the name selects the benchmark.
fn this_benchmark() -> std::io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg0(std::env::args_os().next().unwrap_or_default());
    Ok(command)
}
