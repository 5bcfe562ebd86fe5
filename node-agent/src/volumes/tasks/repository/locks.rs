//! Remembers which locks of a repository this node has taken, so that its next backup removes those that were left behind.
//!
//! restic would judge such a lock by its process ID, which another process may have after a reboot, and only on the same host.
//! Any other node would have to wait until the lock is 30 minutes old. All functions block.

use std::path::PathBuf;
use std::{fs, io};

use linux::files::{remove_all, write_durably};

use super::restic::Restic;
use crate::volumes::VolumeError;

/// A directory with an empty file for each lock. Losing it only costs time.
#[derive(Clone)]
pub(super) struct OwnLocks(pub(super) PathBuf);

impl OwnLocks {
    /// Call this before the lock is written. The record outlasts the lock, whose removal a power cut at the location can undo.
    pub(super) fn record(&self, id: &str) {
        let write = || write_durably(&self.0.join(id), &self.0.join("new"), &[]);
        if id.bytes().all(|it| it.is_ascii_hexdigit()) {
            self.warn_of(fs::create_dir_all(&self.0).and_then(|()| write()));
        }
    }

    /// Removes the locks of earlier attempts, and returns whether the repository has others.
    ///
    /// Those attempts have all ended, because the runner begins one backup of a namespace at a time, and counts withdrawn ones.
    pub(super) fn clear(&self, restic: &Restic<'_>) -> Result<bool, VolumeError> {
        let recorded = Vec::from_iter(fs::read_dir(&self.0).into_iter().flatten().flatten().map(|it| it.file_name()));
        let mut has_others = false;
        for lock in restic.ask(restic.link.list("locks"))? {
            if recorded.iter().any(|id| *id == *lock.name) {
                restic.ask(restic.link.delete(&format!("locks/{}", lock.name)))?;
            } else {
                has_others = true;
            }
        }
        self.warn_of(remove_all(&self.0));
        Ok(has_others)
    }

    /// A full disk must not stop a backup.
    fn warn_of(&self, result: io::Result<()>) {
        if let Err(error) = result {
            tracing::warn!(%error, path = %self.0.display(), "cannot update the record of this node's locks");
        }
    }
}
