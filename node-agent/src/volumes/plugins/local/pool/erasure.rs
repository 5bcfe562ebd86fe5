//! Erases a volume's data for good. All functions block.
//!
//! The data loses its name in one step, so a power cut never leaves a part of it that passes for the volume.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use kontiki_api::local_storage::Form;
use linux::files::remove_all;

use super::{FORMS, LoopDevice, Pool, TOMBSTONES, extension, tombstones, trash, wrapped_extension};

const ERASING: &str = "erasing";
/// The node's report and the start of its tasks wait this long for a directory to be erased.
const PATIENCE: Duration = Duration::from_secs(2);

impl Pool {
    /// Erases a volume's data, also from the trash. Returns false, and erases nothing, while it is in use.
    /// Also returns false while a large directory is still being erased.
    pub(in crate::volumes) fn erase(&self, handle: &str) -> io::Result<bool> {
        self.erase_within(handle, PATIENCE)
    }

    /// As [`Self::erase`], with the time to wait for a directory.
    pub(super) fn erase_within(&self, handle: &str, patience: Duration) -> io::Result<bool> {
        if self.is_in_use(handle)? || !remove_tree(self.retire_directory(handle)?, patience)? {
            return Ok(false);
        }
        for form in [Form::FileSystem, Form::Block] {
            self.remove(handle, extension(form))?;
            self.remove(handle, &wrapped_extension(form))?;
        }
        // Without its markers, an image that came back after a power cut would pass for a reserved one.
        self.sync()?;
        for marker in ["new", "grow", "shares", "borrows", "reading", "sparse"] {
            self.remove(handle, marker)?;
        }

        // The tombstone follows the data, since the disk may be full. Until it exists, these two keep the volume from being created again.
        let witnesses = [trash::RECORD, "used"];
        if witnesses.iter().any(|witness| self.file(handle, witness).exists()) {
            tombstones::add(&self.directory.join(TOMBSTONES), handle)?;
            self.sync()?;
            witnesses.iter().try_for_each(|witness| self.remove(handle, witness))?;
        }
        self.sync().map(|()| true)
    }

    /// Whether the volume is mounted or attached, or a task works on it.
    pub(super) fn is_in_use(&self, handle: &str) -> io::Result<bool> {
        if self.file(handle, "work").try_exists()? {
            return Ok(true);
        }
        for form in FORMS {
            let path = self.volume(handle, form).path();
            let is_used = match form {
                _ if !path.try_exists()? => false,
                Form::Directory => is_bind_mounted(&format!("/{handle}.{}", extension(form)))?,
                Form::FileSystem | Form::Block => LoopDevice::find(&path)?.is_some(),
            };
            if is_used {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Takes its name from the volume's directory, if there is one, and returns the path to remove.
    fn retire_directory(&self, handle: &str) -> io::Result<PathBuf> {
        let directory = self.file(handle, extension(Form::Directory));
        let retired = self.file(handle, ERASING);
        match fs::rename(&directory, &retired) {
            Ok(()) => self.sync().map(|()| retired),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(retired),
            // The disk has no room even for the new name, and erasing is the only way to get some.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(directory),
            Err(error) => Err(error),
        }
    }

    /// Goes on with the directories that an earlier agent has begun to erase, without waiting for them.
    pub(super) fn resume_erasures(&self) -> io::Result<()> {
        self.files(ERASING).into_iter().try_for_each(|(_, path)| remove_tree(path, Duration::ZERO).map(drop))
    }
}

/// Returns whether the directory is gone. A million files take minutes, so a thread goes on with them, and holds a lock meanwhile.
fn remove_tree(path: PathBuf, patience: Duration) -> io::Result<bool> {
    let lock = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        opened => opened?,
    };
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        return Ok(false);
    }
    let (sender, ended) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let removed = remove_all(&path);
        drop(lock);
        sender.send(removed).ok();
    })?;
    ended.recv_timeout(patience).map_or(Ok(false), |removed| removed.map(|()| true))
}

/// Whether a directory of this name, or a part of it, is the root of a mount.
fn is_bind_mounted(name: &str) -> io::Result<bool> {
    Ok(linux::mountinfo::read()?.iter().any(|mount| mount.root.to_string_lossy().contains(name)))
}
