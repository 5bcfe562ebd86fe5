//! Bytes in a temporary file that read like memory. The kernel can evict them, even on a machine without swap.
#![allow(unsafe_code, reason = "mmap has no safe wrapper")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Arc, Weak};

use nix::libc;
use rustix::fs::{Advice, Mode, OFlags};

/// A file without a name, which is only appended to. It is deleted when it and all its slices are dropped.
pub struct MappedFile {
    file: File,
    mapping: Arc<Mapping>,
    written: usize,
}

/// Bytes that were appended to a [`MappedFile`].
pub struct Slice {
    mapping: Arc<Mapping>,
    range: Range<usize>,
}

struct Mapping {
    address: usize,
    length: usize,
}

impl MappedFile {
    /// Creates a file for up to `length` bytes on the file system of `directory`.
    pub fn create(directory: &Path, length: usize) -> io::Result<Self> {
        let flags = OFlags::TMPFILE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)?);
        file.set_len(length as u64)?;
        // SAFETY: the kernel chooses a free address, so no existing memory is affected.
        let address =
            unsafe { libc::mmap(std::ptr::null_mut(), length, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if address == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { file, mapping: Arc::new(Mapping { address: address.expose_provenance(), length }), written: 0 })
    }

    /// How many more bytes fit.
    pub fn room(&self) -> usize {
        self.mapping.length - self.written
    }

    /// A reference that lasts for as long as the file takes disk space.
    pub fn lifetime(&self) -> Weak<dyn Send + Sync> {
        Arc::<Mapping>::downgrade(&self.mapping)
    }

    /// Appends the bytes. They are not written through the mapping, where a full disk would raise a signal.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<Slice> {
        if bytes.len() > self.room() {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.file.write_all_at(bytes, self.written as u64)?;
        let range = self.written..self.written + bytes.len();
        self.written = range.end;
        Ok(Slice { mapping: self.mapping.clone(), range })
    }
}

impl Drop for MappedFile {
    fn drop(&mut self) {
        // This starts the writeback, without which no page can be evicted. If it fails, the kernel starts it later.
        rustix::fs::fadvise(&self.file, 0, None, Advice::DontNeed).ok();
    }
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        let start = std::ptr::with_exposed_provenance(self.mapping.address + self.range.start);
        // SAFETY: the range lies in the mapping, which `self` keeps alive. The file has no name, and is never truncated or
        // written before its end, so these bytes do not change.
        unsafe { std::slice::from_raw_parts(start, self.range.len()) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this is what `mmap` returned, and no slice is left.
        unsafe { libc::munmap(std::ptr::with_exposed_provenance_mut(self.address), self.length) };
    }
}
