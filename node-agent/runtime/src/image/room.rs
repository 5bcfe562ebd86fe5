//! Keeps an image from filling the node's disk. A few kilobytes can unpack to terabytes, long before an eviction helps.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

/// What a file, a directory or a link is taken to cost beside its content.
pub(super) const ENTRY: u64 = 4096;
/// The file system is asked again after so many bytes, so less than this is never refused.
const STEP: u64 = 1 << 20;
/// A twentieth of the space stays free, but no more than this. Both are well below the default threshold of eviction,
/// so the node begins to free space before an image is refused.
const RESERVE_MAX: u64 = 1 << 30;
/// A hundredth of the inodes stays free, but no more than this.
const INODE_RESERVE_MAX: u64 = 100_000;

/// The free space of the file system that a path is on.
pub(super) struct Room {
    path: PathBuf,
    unchecked: AtomicU64,
}

impl Room {
    pub(super) fn at(path: &Path) -> Self {
        Self { path: path.to_owned(), unchecked: AtomicU64::new(0) }
    }

    /// Fails if writing so many bytes would use the reserve.
    pub(super) fn take(&self, bytes: u64) -> io::Result<()> {
        if self.unchecked.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes) < STEP {
            return Ok(());
        }
        self.unchecked.store(0, Ordering::Relaxed);
        let status = rustix::fs::statvfs(&self.path)?;
        let reserve = (status.f_blocks.saturating_mul(status.f_frsize) / 20).min(RESERVE_MAX);
        // A file system without a limit reports a total of zero.
        let has_space =
            status.f_blocks == 0 || status.f_bavail.saturating_mul(status.f_frsize) >= reserve.saturating_add(bytes);
        if has_space && status.f_favail >= (status.f_files / 100).min(INODE_RESERVE_MAX) {
            return Ok(());
        }
        let message = "no space left for the image beside the node's reserve: free disk space, or use a smaller image";
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }

    /// A stream that takes room for all that is read from it.
    pub(super) fn metered<R: Read>(&self, stream: R) -> impl Read {
        Metered(stream, self)
    }
}

struct Metered<'a, R>(R, &'a Room);

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        self.1.take(read as u64).map(|()| read)
    }
}
