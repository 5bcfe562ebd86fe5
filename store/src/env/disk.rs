//! The file system interface.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::env::engine::{Engine, EngineError};

/// A file system. What is written is durable only after the file was flushed, and a name only after its directory was.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Makes a directory and those above it.
    fn create_folder(&self, path: &Path) -> io::Result<()>;

    /// What is in a directory, in order.
    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>>;

    /// Opens an existing file to read and write.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a new file, in place of an older one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Gives a file or directory another name, in place of an older file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory and all in it; one that is not there is fine.
    fn remove_folder(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    fn flush_folder(&self, path: &Path) -> io::Result<()>;

    /// The rows of a checkpoint, in a directory of their own.
    fn rows(&self, folder: &Path) -> Result<Box<dyn Engine>, EngineError>;

    /// Bytes that can still be written below a directory, where that is known.
    fn free_bytes(&self, _folder: &Path) -> Option<u64> {
        None
    }

    /// How long the next flush of the log takes; a real one is simply waited for.
    fn flush_time(&self) -> Duration {
        Duration::ZERO
    }

    /// A write or flush of the log failed: nobody knows what the disk holds, and only a restart reads it again. Ends
    /// the process, or what stands for one.
    fn give_up(&self, error: &io::Error);
}

/// An open file. Closing is dropping.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Its length.
    fn length(&self) -> io::Result<u64>;

    /// Fills the buffer, or fails.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Drops the first `length` bytes from the page cache, where possible, so that the next read comes from the disk.
    fn evict(&self, _length: u64) {}

    /// Writes all bytes.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Returns once all that was written is durable (fdatasync).
    fn flush(&self) -> io::Result<()>;
}

/// So many bytes of a growing file are flushed at once.
const FLUSHED: usize = 1 << 20;

/// A new file that is written from its beginning to its end. It is flushed on the way, since the log's own flushes wait behind all
/// that the disk has been given to write.
pub(crate) struct GrowingFile {
    file: Arc<dyn DiskFile>,
    length: u64,
    unflushed: usize,
}

impl GrowingFile {
    pub(crate) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, length: 0, unflushed: 0 }
    }

    /// Writes on.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(bytes, self.length)?;
        self.length += bytes.len() as u64;
        self.unflushed += bytes.len();
        if self.unflushed >= FLUSHED {
            self.unflushed = 0;
            self.file.flush()?;
        }
        Ok(())
    }

    /// Makes all of it durable, and returns how long it is.
    pub(crate) fn finish(self) -> io::Result<u64> {
        self.file.flush()?;
        Ok(self.length)
    }
}

/// Reads a file from its beginning.
pub(crate) struct DiskReader {
    file: Arc<dyn DiskFile>,
    at: u64,
    length: u64,
}

impl DiskReader {
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        let file = disk.open(path)?;
        let length = file.length()?;
        Ok(Self { file, at: 0, length })
    }

    /// All of a file.
    pub(crate) fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
        let file = disk.open(path)?;
        let length = usize::try_from(file.length()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        file.read_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

impl io::Read for DiskReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.length - self.at).unwrap_or(usize::MAX);
        let part = buffer.len().min(left);
        self.file.read_at(&mut buffer[..part], self.at)?;
        self.at += part as u64;
        Ok(part)
    }
}

/// Writes a file that is there whole, or not at all.
pub(crate) fn write_durably(disk: &dyn Disk, folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = folder.join(format!("{name}.new"));
    let file = disk.create(&temporary)?;
    file.write_at(bytes, 0)?;
    file.flush()?;
    disk.rename(&temporary, &folder.join(name))?;
    disk.flush_folder(folder)
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// Notes how much had been written at each flush.
    #[derive(Debug, Default)]
    struct Noting {
        length: Mutex<u64>,
        flushed: Mutex<Vec<u64>>,
    }

    impl DiskFile for Noting {
        fn length(&self) -> io::Result<u64> {
            Ok(*self.length.lock())
        }
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            assert_eq!(std::mem::replace(&mut *self.length.lock(), offset + bytes.len() as u64), offset);
            Ok(())
        }
        fn flush(&self) -> io::Result<()> {
            self.flushed.lock().push(self.length()?);
            Ok(())
        }
    }

    #[test]
    fn a_growing_file_never_has_much_to_flush() {
        let file = Arc::new(Noting::default());
        let mut growing = GrowingFile::new(file.clone());
        for _ in 0..50 {
            growing.append(&[0; 100_000]).unwrap();
        }
        assert_eq!(growing.finish().unwrap(), 5_000_000);
        assert_eq!(*file.flushed.lock(), [1_100_000, 2_200_000, 3_300_000, 4_400_000, 5_000_000]);
    }
}
