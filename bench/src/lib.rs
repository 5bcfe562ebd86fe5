//! `make bench`: Kontiki's store beside etcd and beside the ceiling, in one run, on one disk, with one load generator; then
//! the Kubernetes API beside kube-apiserver and beside a ceiling of its own.
//!
//! Absolute figures of a small shared machine mean little; ratios within one run do, and so does the processor time that an
//! operation costs. The ceiling is a server of the same stack (tonic, mutual TLS) that answers without work, and the disk's is
//! one append and one fdatasync after the other.

pub mod api;
pub mod api_ceiling;
pub mod api_pods;
pub mod api_servers;
pub mod api_watchers;
pub mod ceiling;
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
pub mod table;
pub mod turns;
pub mod watchers;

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
