//! What the checks of a running member's files share: the pace of their reads, and their findings.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::io::Errno;
use tokio::time::Instant;

use crate::env::Disk;

/// After each 256 KiB: under 9 MB/s, so that an SD card still has time for the log's flushes.
pub(super) const READ_PAUSE: Duration = Duration::from_millis(30);
/// How long a repaired file stays among the findings.
const REPORTED_FOR: Duration = Duration::from_secs(600);

/// Makes the next read of a whole file come from the disk.
pub(super) fn evict(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let file = disk.open(path)?;
    file.length().map(|length| file.evict(length))
}

/// Whether the process lacks memory or file descriptors, which says nothing about the file.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// The damaged files of a member.
#[derive(Default)]
pub(crate) struct Findings {
    /// How many there have been since its start.
    pub(crate) total: u64,
    /// The recent ones, each with the time since which it is known to be repaired.
    pub(crate) files: BTreeMap<PathBuf, Option<Instant>>,
}

impl Findings {
    /// Takes the result of a pass over the files: what it has not found again is repaired.
    pub(crate) fn update(&mut self, damaged: &BTreeMap<PathBuf, String>) {
        self.files.retain(|path, repaired| {
            damaged.contains_key(path) || repaired.get_or_insert_with(Instant::now).elapsed() < REPORTED_FOR
        });
        for (path, error) in damaged {
            if self.files.insert(path.clone(), None) != Some(None) {
                tracing::error!(path = %path.display(), error, "a file is damaged and will be replaced; check the disk");
                self.total += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn damage_counts_once_and_is_reported_until_some_time_after_its_repair() {
        let (damaged, intact) = (BTreeMap::from([("file".into(), String::new())]), BTreeMap::new());
        let mut findings = Findings::default();
        for (pass, total, is_repaired) in [
            (&damaged, 1, Some(false)),
            (&damaged, 1, Some(false)),
            (&intact, 1, Some(true)),
            (&damaged, 2, Some(false)),
            (&intact, 2, Some(true)),
            (&intact, 2, None),
        ] {
            findings.update(pass);
            assert_eq!((findings.total, findings.files.values().next().map(Option::is_some)), (total, is_repaired));
            tokio::time::advance(REPORTED_FOR).await;
        }
    }
}
