//! File operations that several parts of the agent share.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// Runs blocking work on the runtime's pool. The box keeps the task's code from being compiled for each caller.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let work: Box<dyn FnOnce() -> _ + Send> = Box::new(work);
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Creates a directory and its missing parents. Volumes are open to every user, so the directories above them keep the
/// node's other users out.
pub(crate) fn create_private(directory: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o750).create(directory)
}
