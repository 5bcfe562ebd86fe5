//! The asynchronous runtime of a command.

use anyhow::Result;

/// Runs `work` on a new multi-threaded runtime.
///
/// A future is compiled in the crate that polls it, at that crate's optimisation level. A crate whose speed matters therefore
/// calls this itself, and exports a function that blocks.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(work)
}
