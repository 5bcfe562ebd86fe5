//! Keeps the values of a store that exceeds the budget in temporary files, so that the master starts whatever its directory holds.
//!
//! The API keeps the store below that size. It is reached with the data of an earlier release or of a larger machine, or through the
//! etcd port. The files have no names and are not needed after a restart.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Weak,
};

use axum::body::Bytes;
use parking_lot::Mutex;
use sys::mapped_file::{MappedFile, Slice};

const FILE_BYTES: usize = 16 << 20;
/// A shorter value would save hardly more than its handle takes.
const VALUE_BYTES_MIN: usize = 256;
/// The log needs the last of the disk.
const DISK_FREE_MIN: u64 = 256 << 20;

/// Has the store put new values into files in `directory` while its state is larger than `heap_bytes`.
pub(super) fn enable(directory: &Path, heap_bytes: u64) {
    let files = Mutex::new(Files { directory: directory.to_owned(), ..Files::default() });
    store::set_overflow(move |value, state_bytes| {
        (state_bytes > heap_bytes && value.len() >= VALUE_BYTES_MIN).then(|| files.lock().keep(value, state_bytes))?
    });
}

#[derive(Default)]
struct Files {
    directory: PathBuf,
    open: Option<MappedFile>,
    all: Vec<Weak<dyn Send + Sync>>,
    /// Whether the last value went into a file. Only a change is logged.
    works: Option<bool>,
}

impl Files {
    fn keep(&mut self, value: &[u8], state_bytes: u64) -> Option<Bytes> {
        let kept = self.append(value, state_bytes);
        if self.works.replace(kept.is_ok()) != Some(kept.is_ok()) {
            match &kept {
                Ok(_) => tracing::warn!("the store exceeds the memory budget, so a part of it is read from the disk"),
                Err(error) => tracing::warn!(%error, "the store exceeds the memory budget, and has to stay in memory"),
            }
        }
        kept.ok().map(Bytes::from_owner)
    }

    fn append(&mut self, value: &[u8], state_bytes: u64) -> io::Result<Slice> {
        if let Some(file) = self.open.as_mut().filter(|file| file.room() >= value.len()) {
            return file.append(value);
        }
        self.open = None;
        // One value that is still in use keeps its whole file.
        self.all.retain(|file| file.strong_count() > 0);
        if (self.all.len() * FILE_BYTES) as u64 > 2 * state_bytes {
            return Err(io::Error::other("the temporary files are fragmented; a restart packs them"));
        }
        let disk = rustix::fs::statvfs(&self.directory)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < DISK_FREE_MIN {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = self.open.insert(MappedFile::create(&self.directory, FILE_BYTES)?);
        self.all.push(file.lifetime());
        file.append(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_readable_and_their_files_take_at_most_twice_the_state() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = Files { directory: directory.path().to_owned(), ..Files::default() };
        let value = |byte: u8| vec![byte; FILE_BYTES / 2 - 1];
        let mut keep = |byte| files.keep(&value(byte), FILE_BYTES as u64 - 1);
        let mut kept: Vec<Bytes> = (0..4).map(|byte| keep(byte).unwrap()).collect();
        assert!(keep(4).is_none());
        kept.drain(..2);
        kept.extend(keep(4));
        assert!(kept == [2, 3, 4].map(value));
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
