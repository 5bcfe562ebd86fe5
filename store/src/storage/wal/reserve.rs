//! Reserved segments, so that writes that free space still succeed on a full disk, and for a while all others too. Their blocks
//! are never released, so whatever has filled the disk cannot take them.
//!
//! ```text
//! <dir>/1.reserve, 2.reserve   zeros, as long as the first segment
//! <dir>/3.reserve to 6.reserve the extra segments: zeros, four times as long
//! ```

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;

use super::{
    Wal,
    preparer::{Spare, zeroed},
};
use crate::env::Disk;

/// One to go on in, and one for when that is full while the log is shortened.
const SEGMENTS: u8 = 2;
/// Used first, for all writes.
const EXTRA_SEGMENTS: u8 = 4;
/// An extra segment is this many times as long, so that it holds the largest batch.
const EXTRA_FACTOR: u64 = 4;
/// An extra segment is made only on a disk with room for this many.
const ROOM_FACTOR: u64 = 16;

/// The reserve; the writer takes from it, and somebody who is not in a hurry fills it.
pub(super) struct Reserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    length: u64,
    held: Mutex<BTreeMap<u8, Spare>>,
}

impl Reserve {
    /// Takes over what an earlier run left.
    pub(super) fn open(disk: &Arc<dyn Disk>, dir: &Path, length: u64) -> Self {
        let reserve = Self { disk: disk.clone(), dir: dir.to_path_buf(), length, held: Mutex::default() };
        let found = (1..=SEGMENTS + EXTRA_SEGMENTS).filter_map(|number| {
            let (path, length) = (reserve.path(number), reserve.length_of(number));
            let file = disk.open(&path).ok()?;
            // A shorter one was being made.
            (file.length().ok()? == length).then_some((number, Spare { path, file, length }))
        });
        let found = found.collect();
        *reserve.held.lock() = found;
        reserve
    }

    fn path(&self, number: u8) -> PathBuf {
        self.dir.join(format!("{number}.reserve"))
    }

    fn length_of(&self, number: u8) -> u64 {
        if number > SEGMENTS { self.length * EXTRA_FACTOR } else { self.length }
    }

    /// An extra segment that is missing, if the disk has ample room for it.
    fn missing_extra(&self) -> Option<u8> {
        let number =
            (SEGMENTS + 1..=SEGMENTS + EXTRA_SEGMENTS).find(|number| !self.held.lock().contains_key(number))?;
        (self.disk.free_bytes(&self.dir)? >= ROOM_FACTOR * self.length_of(number)).then_some(number)
    }

    /// A segment of `length` bytes at least.
    pub(super) fn take(&self, length: u64) -> Option<Spare> {
        self.held.lock().last_entry().filter(|last| last.get().length >= length).map(|last| last.remove())
    }

    /// Makes what is missing; says whether nothing is, afterwards. Blocks.
    pub(super) fn fill(&self) -> io::Result<bool> {
        for number in 1..=SEGMENTS {
            if self.held.lock().contains_key(&number) {
                continue;
            }
            if self.disk.free_bytes(&self.dir).is_some_and(|free| free < 2 * self.length) {
                return Ok(false);
            }
            match zeroed(&*self.disk, self.path(number), self.length) {
                Ok(spare) => drop(self.held.lock().insert(number, spare)),
                Err(error) if is_full(&error) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

impl Wal {
    /// Whether the log can go on without free space, and without the segments that are kept for deletions.
    pub(crate) fn has_extra_reserve(&self) -> bool {
        self.reserve.held.lock().keys().any(|number| *number > SEGMENTS)
    }

    /// Makes one of the extra segments that are missing.
    pub(crate) async fn extend_reserve(&self) -> io::Result<()> {
        let Some(number) = self.reserve.missing_extra() else { return Ok(()) };
        let reserve = self.reserve.clone();
        let make = move || zeroed(&*reserve.disk, reserve.path(number), reserve.length_of(number));
        let spare = self.threads.run(make).await??;
        self.reserve.held.lock().insert(number, spare);
        Ok(())
    }
}

/// Whether the disk has no room. Nothing was written then, and what is on it is as before.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::super::{Options, Owner};
    use super::*;
    use crate::env::Env;

    #[tokio::test]
    async fn extra_segments_outlast_a_restart_and_are_used_first() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::from(crate::config::Limits { segment_bytes_first: 8 << 10, ..Default::default() });
        let env = Env::unreachable();
        let wal = Wal::open(&env, dir.path(), Owner { cluster_id: 7, member_id: 1 }, options).unwrap();
        assert!(wal.fill_reserve().await.unwrap() && !wal.has_extra_reserve());
        for _ in 0..=EXTRA_SEGMENTS {
            wal.extend_reserve().await.unwrap();
        }
        assert!(wal.has_extra_reserve());
        let reserve = Reserve::open(&env.disk, dir.path(), 8 << 10);
        let taken = [1, 33, 32, 32, 32, 9, 8, 8, 1].map(|kib| reserve.take(kib << 10).map_or(0, |it| it.length >> 10));
        assert_eq!(taken, [32, 0, 32, 32, 32, 0, 8, 8, 0]);
    }
}
