//! The marker file of `kontiki leave`, which keeps a master that has left from rejoining or founding a cluster by itself.

use std::path::Path;

use anyhow::Result;
use kontiki_host::files;

const MARK: &str = "left";

/// Records that the master of this directory was asked to leave.
pub fn request(dir: &Path) -> Result<()> {
    files::write_durably(&dir.join(MARK), b"this master was told to leave its cluster\n", 0o600)
}

/// Removes that record: the master stays, or the directory is to hold a new one.
pub fn forget(dir: &Path) -> Result<()> {
    files::remove_durably(&dir.join(MARK))
}

/// Whether the master of this directory was asked to leave. It may still be a member.
pub fn is_requested(dir: &Path) -> bool {
    dir.join(MARK).exists()
}

/// Whether it has left, and its identity is deleted.
pub fn is_done(dir: &Path) -> bool {
    is_requested(dir) && dir.join("master.json").try_exists().is_ok_and(|exists| !exists)
}
