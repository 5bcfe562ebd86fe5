//! The log files of containers: where they are, their format, reading them, and keeping them bounded.

pub(crate) mod format;
pub(crate) mod layout;
pub(crate) mod reader;
pub(crate) mod retention;

use std::path::{Path, PathBuf};

/// The files that `log` was rotated to, oldest first.
pub(crate) fn rotated_logs(log: &Path) -> Vec<PathBuf> {
    let paths = log.parent().into_iter().flat_map(linux::files::paths_in);
    let mut rotated = Vec::from_iter(paths.filter(|path| path.file_stem() == log.file_name()));
    rotated.sort();
    rotated
}
