//! The image of a local volume, which is a file of the pool or is in a [`Wrapper`]. All functions block.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use linux::mount_point;
use rustix::fs::{Advice, IFlags, SeekFrom};
use rustix::io::Errno;
use tokio_util::sync::CancellationToken;

use super::super::loop_device::LoopDevice;
use super::wrapper::{self, Wrapper};

/// Zeros are flushed in pieces of this size, so that other flushes on the disk never wait for more.
const ZEROS_AT_ONCE: usize = 8 << 20;

pub(in crate::volumes) struct Image {
    /// It leads to the image while this value lives.
    pub(in crate::volumes) path: PathBuf,
    pub(in crate::volumes) wrapper: Option<Wrapper>,
}

impl Image {
    pub(in crate::volumes) fn plain(path: &Path) -> Self {
        Self { path: path.to_owned(), wrapper: None }
    }

    pub(super) fn inside(wrapper: Wrapper) -> Self {
        Self { path: wrapper.image(), wrapper: Some(wrapper) }
    }

    /// Mounts `file` at `target`. It is the image, or a reflink of it.
    pub(in crate::volumes) fn bind(&self, file: &Path, target: &Path) -> io::Result<()> {
        match &self.wrapper {
            Some(wrapper) => wrapper.bind(file.file_name().unwrap_or_default(), target),
            None => mount_point::bind(file, target),
        }
    }

    /// Writes zeros to the blocks that are only reserved, which changes no content. The next call continues after a `stop` or a crash.
    ///
    /// It does nothing while the image is attached, because it could overwrite what arrives through the device.
    pub(super) fn prefill(&self, stop: &CancellationToken) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        // A second caller must not go on to attach the image while the first still writes.
        file.lock()?;
        if LoopDevice::find(&self.path)?.is_some() {
            return Ok(());
        }

        // Reserved blocks that are in the page cache pass for written ones.
        rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
        let written = extents(&file)?.into_iter().map(|(start, end)| start..end);
        wrapper::around(&file, written, |file, part| write_zeros(file, part, stop))
    }
}

/// Writes zeros to this part of a file, and leaves none of them in the page cache.
fn write_zeros(file: &File, part: Range<u64>, stop: &CancellationToken) -> io::Result<()> {
    for start in part.clone().step_by(ZEROS_AT_ONCE) {
        if stop.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }

        let length = usize::try_from(part.end - start).unwrap_or(usize::MAX).min(ZEROS_AT_ONCE);
        file.write_all_at(&vec![0; length], start)?;
        file.sync_data()?;
        rustix::fs::fadvise(file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}

/// Creates an empty file for an image. Btrfs is told to overwrite it in place, or its reserved blocks would last for one write.
/// It makes reflinks only between files that agree in this, so a copy does as its `original`.
pub(in crate::volumes) fn create_file(path: &Path, original: Option<&File>) -> io::Result<File> {
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    let is_in_place = |file: &File| rustix::fs::ioctl_getflags(file).is_ok_and(|it| it.contains(IFlags::NOCOW));
    if let Ok(mut flags) = rustix::fs::ioctl_getflags(&file) {
        flags.set(IFlags::NOCOW, original.is_none_or(is_in_place));
        // Other file systems refuse the flag.
        rustix::fs::ioctl_setflags(&file, flags).ok();
    }
    Ok(file)
}

/// The parts of a file that have been written.
pub(in crate::volumes) fn extents(file: &File) -> io::Result<Vec<(u64, u64)>> {
    let (mut extents, mut end) = (Vec::new(), 0);
    loop {
        let start = match rustix::fs::seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return Ok(extents),
            start => start?,
        };
        end = rustix::fs::seek(file, SeekFrom::Hole(start))?;
        extents.push((start, end));
    }
}
