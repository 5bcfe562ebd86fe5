//! The log files of containers: where they are, their format, reading them, and keeping them bounded.

pub(crate) mod format;
pub(crate) mod layout;
pub(crate) mod reader;
pub(crate) mod retention;

use std::path::{Path, PathBuf};

/// The files that `log` was rotated to, oldest first.
pub(crate) fn rotated_logs(log: &Path) -> Vec<PathBuf> {
    let entries = log.parent().and_then(|directory| std::fs::read_dir(directory).ok()).into_iter().flatten().flatten();
    let mut rotated =
        Vec::from_iter(entries.map(|entry| entry.path()).filter(|path| path.file_stem() == log.file_name()));
    rotated.sort();
    rotated
}
