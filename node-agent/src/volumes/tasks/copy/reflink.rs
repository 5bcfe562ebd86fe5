//! A reflink that keeps an image as it was for the time of one task. All functions block.
//!
//! Each block that the volume overwrites meanwhile needs a new one, and no write may fail for lack of it. So the task is given up
//! when room runs short, and a shell empties the reflink if the agent dies or does not act.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use super::merge;
use crate::volumes::plugins::local::image::{Image, create_file};
use crate::volumes::plugins::local::pool::Volume;
use crate::volumes::tasks::SHELL;
use crate::volumes::{AtPath as _, VolumeError, unmet};

/// With less free space, the shell acts. It is more than a disk writes between two looks.
const FLOOR_MAX: u64 = 256 << 20;
/// A wrapper borrows this much, and again whenever half of it is used.
const LOAN_MAX: u64 = 2 << 30;
const LOAN_LEAST: u64 = 16 << 20;
const XFS: u64 = 0x5846_5342;
const GUARD: &str = r#"
trap '' HUP INT TERM PIPE
while timeout -s KILL 0.2 cat; [ $? != 0 ] && [ "$(($(stat -f -c '%a*%S' .)))" -ge "$2" ]; do :; done
[ ! -e "$1" ] || : >"$1""#;

pub(in crate::volumes::tasks) struct Reflink {
    pub(in crate::volumes::tasks) path: PathBuf,
    pub(in crate::volumes::tasks) image: Image,
    volume: Volume,
    /// What stays free of the agent's disk.
    kept_free: u64,
    original: File,
    file: File,
    length: u64,
    guard: Option<Child>,
    loan: Option<File>,
}

impl Reflink {
    /// Readies all that [`Self::take`] needs. `directory` is that of the task.
    pub(in crate::volumes::tasks) fn prepare(
        volume: &Volume,
        directory: &Path,
        kept_free: u64,
    ) -> Result<Self, VolumeError> {
        let (image, in_pool) = (volume.image()?, volume.path());
        let loan = image.wrapper.as_ref().map(|wrapper| wrapper.begin_loan()).transpose().at_path(&in_pool)?;
        let path = match &image.wrapper {
            Some(wrapper) => {
                volume.mark_borrowing()?;
                wrapper.root.join(directory.file_name().unwrap_or_default())
            }
            None => directory.join("image"),
        };
        let original = File::options().read(true).write(true).open(&image.path).at_path(&in_pool)?;
        // An earlier agent may have left one.
        fs::remove_file(&path).ok();
        let file = create_file(&path, Some(&original)).at_path(&in_pool)?;
        let length = original.metadata().at_path(&in_pool)?.len();
        let mut reflink =
            Self { path, image, volume: volume.clone(), kept_free, original, file, length, guard: None, loan };
        reflink.require_room()?;
        let mut command = SHELL.command()?;
        command.args(["-c", GUARD, "kontiki-volume-reflink"]).arg(reflink.path.file_name().unwrap_or_default());
        command.arg(reflink.floor().to_string()).current_dir(reflink.path.parent().unwrap_or(directory));
        let guard = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        reflink.guard = Some(guard.map_err(|error| unmet(format!("cannot run sh: {error}")))?);
        Ok(reflink)
    }

    /// Keeps the image as it is now.
    pub(in crate::volumes::tasks) fn take(&mut self) -> Result<(), VolumeError> {
        let has_guard = |guard: &mut Child| guard.try_wait().is_ok_and(|status| status.is_none());
        rustix::fs::ioctl_ficlone(&self.file, &self.original)
            .map_err(|error| unmet(format!("cannot make a reflink of {}: {error}", self.volume.path().display())))?;
        if self.guard.as_mut().is_some_and(has_guard) { Ok(()) } else { Err(self.lack_of_room()) }
    }

    /// Fails if the task must be given up. If it does not, all that has been read of the reflink so far is right.
    pub(in crate::volumes::tasks) fn check(&self) -> Result<(), VolumeError> {
        self.require_room()?;
        if self.is_whole() { Ok(()) } else { Err(self.lack_of_room()) }
    }

    fn is_whole(&self) -> bool {
        self.file.metadata().is_ok_and(|file| file.len() == self.length)
    }

    fn floor(&self) -> u64 {
        self.length.min(FLOOR_MAX)
    }

    fn require_room(&self) -> Result<(), VolumeError> {
        let room = self.room().at_path(&self.volume.path())?;
        if room >= self.floor() / 2 * 3 { Ok(()) } else { Err(self.lack_of_room()) }
    }

    /// The bytes that the volume can still overwrite. A loan does not count once the disk needs it back.
    fn room(&self) -> io::Result<u64> {
        let pool = &self.volume.pool;
        // A wrapper borrows only what exceeds one floor, and needs one and a half.
        pool.make_room(&|| pool.lendable(self.kept_free).is_ok_and(|bytes| bytes < 3 * self.floor()));
        let of_pool = pool.lendable(self.kept_free)?;
        let Some(wrapper) = self.image.wrapper.as_ref().filter(|_| of_pool > 0) else { return Ok(of_pool) };
        let (free, wanted) = (wrapper.free()?, LOAN_MAX.min(self.length));
        let more = wanted.saturating_sub(free).min(of_pool.saturating_sub(FLOOR_MAX));
        if free >= wanted / 2 || more < LOAN_LEAST {
            return Ok(free);
        }
        wrapper.borrow(more)?;
        wrapper.free()
    }

    fn lack_of_room(&self) -> VolumeError {
        let pool = self.volume.path().parent().unwrap_or(&self.path).display().to_string();
        unmet(format!("{pool} has no room for what the volume's pods write while it is read: free some space there"))
    }

    fn merge(&self) -> io::Result<()> {
        if u64::try_from(rustix::fs::fstatfs(&self.file)?.f_type) != Ok(XFS) || !self.is_whole() {
            return Ok(());
        }
        let check = || {
            let has_room = !matches!(self.room(), Ok(0));
            if has_room && self.is_whole() { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
        };
        merge::back(&self.original, &self.file, self.image.wrapper.is_some(), &check)
    }
}

/// Nothing may read the reflink any more. It takes about as long as writing again what the volume has written beside it.
impl Drop for Reflink {
    fn drop(&mut self) {
        if let Err(error) = self.merge() {
            tracing::warn!(volume = self.volume.handle, %error, "cannot join the extents of a local volume");
        }
        self.file.set_len(0).ok();
        // This closes its standard input first.
        self.guard.as_mut().map(Child::wait);
        fs::remove_file(&self.path).ok();
        self.loan = None;
        self.volume.give_back(&self.image);
    }
}

#[cfg(test)]
mod tests;
