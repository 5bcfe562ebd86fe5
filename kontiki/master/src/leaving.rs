//! The marker file of `kontiki leave`, which keeps a removed master from rejoining.

use std::path::Path;

/// The file's name in the master's directory.
pub const MARK: &str = "left";

/// Whether the master of this directory was told to leave.
pub fn is_requested(dir: &Path) -> bool {
    dir.join(MARK).exists()
}
