//! Keeps deleted volumes for a day, or until their room is needed (docs/decisions/0162). All functions block.
//!
//! The data stays where it is. A volume is in the trash while it has a readable [`Record`] and no marker `used`, so it enters and
//! leaves the trash in one step: the removal or the creation of that marker.
//!
//! Time in the trash is counted by a clock of the pool, which only the running agent advances. The time of day plays no part.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use kontiki_api::local_storage::{DeletedVolume, Form, IMAGES_MAX};
use linux::{
    disk_usage::{self, DiskUsage},
    files::{read_number, write_durably},
};
use serde::{Deserialize, Serialize};
use sys::extents;

use super::{FORMS, Pool, Volume, crash_point};

/// The extension of a [`Record`].
pub(super) const RECORD: &str = "trash";
const FORMAT: u32 = 30;
const CLOCK: &str = "trash-clock";
/// How long a volume is kept.
const KEPT: Duration = Duration::from_secs(24 * 3600);
/// The step of the pool's clock.
pub(in crate::volumes) const TICK: Duration = Duration::from_secs(300);
/// The most volumes in the trash. It bounds the size of the node's report.
const VOLUMES_MAX: usize = IMAGES_MAX;
/// The trash leaves this share of the inodes free, which is twice the default eviction threshold.
const FREE_INODES_DIVISOR: u64 = 10;

/// What is known of a volume in the trash.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    format: u32,
    volume: DeletedVolume,
    /// The pool's clock when the volume entered the trash, in seconds.
    since: u64,
    /// What a directory takes of the disk. It is measured once, because that is slow. Both are zero for an image.
    directory_bytes: i64,
    directory_inodes: i64,
}

impl Pool {
    /// Puts a volume into the trash. Returns false, and changes nothing, while it is in use.
    /// If the disk has no room even for its record, it is erased instead.
    pub(in crate::volumes) fn put_in_trash(&self, deleted: &DeletedVolume) -> io::Result<bool> {
        let handle = &deleted.handle;
        let Some(volume) = self.find(handle)? else { return self.erase(handle) };
        if self.is_in_trash(handle) {
            return Ok(true);
        }
        if self.is_in_use(handle)? {
            return Ok(false);
        }

        let is_directory = volume.form == Form::Directory;
        let usage = if is_directory { disk_usage::of_tree(&volume.path()) } else { DiskUsage::default() };
        let record = Record {
            format: FORMAT,
            volume: DeletedVolume { form: volume.form, ..deleted.clone() },
            since: self.clock(&self.records()),
            directory_bytes: usage.bytes,
            directory_inodes: usage.inodes,
        };
        let is_full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
        let mut written = self.write(&record);
        if written.as_ref().is_err_and(is_full) {
            self.shrink(&record);
            written = self.write(&record);
        }
        if written.as_ref().is_err_and(is_full) {
            tracing::warn!(volume = deleted.name, claim = deleted.claim, "the disk is full: erasing a deleted volume");
            return self.erase(handle);
        }
        written?;

        self.remove(handle, "used")?;
        self.sync()?;
        tracing::info!(volume = deleted.name, claim = deleted.claim, "a deleted volume is in the trash");
        Ok(true)
    }

    /// Takes a volume out of the trash, if it is there. Returns false while the trash is being emptied.
    pub(in crate::volumes) fn recover(&self, handle: &str) -> io::Result<bool> {
        let lock = File::open(&self.directory)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => return Ok(false),
            locked => locked?,
        }
        let Some(Record { volume: deleted, .. }) = self.record(handle) else { return Ok(true) };

        self.volume(handle, deleted.form).mark_used(&deleted.claim).map_err(io::Error::other)?;
        self.remove(handle, RECORD)?;
        tracing::info!(volume = deleted.name, claim = deleted.claim, "recovered a volume from the trash");
        Ok(true)
    }

    pub(super) fn is_in_trash(&self, handle: &str) -> bool {
        self.record(handle).is_some()
    }

    /// The volumes that can be recovered, oldest first.
    pub(in crate::volumes) fn trash(&self) -> Vec<DeletedVolume> {
        let whole = self.records().into_iter().filter(|record| self.volume_of(record).path().exists());
        whole.map(|record| record.volume).collect()
    }

    /// What emptying the trash would free.
    pub(in crate::volumes) fn trash_usage(&self) -> DiskUsage {
        let may_share = !self.files("shares").is_empty();
        let usage = |record: &Record| match record.volume.form {
            Form::Directory => DiskUsage { bytes: record.directory_bytes, inodes: record.directory_inodes },
            Form::FileSystem | Form::Block => {
                let bytes = own_bytes(&self.volume_of(record), may_share).unwrap_or(0);
                DiskUsage { bytes: bytes.cast_signed(), inodes: 0 }
            }
        };
        self.records().iter().map(usage).sum()
    }

    /// Frees room for as long as `is_short` holds: first what images have only reserved, then whole volumes, oldest first.
    pub(in crate::volumes) fn make_room(&self, is_short: &dyn Fn() -> bool) {
        if !is_short() {
            return;
        }
        let Some(_lock) = self.lock_trash() else { return };

        let records = self.records();
        let reserved = records.iter().filter(|record| !self.volume_of(record).is_sparse());
        reserved.take_while(|_| is_short()).for_each(|record| self.shrink(record));
        records.iter().take_while(|_| is_short()).for_each(|record| self.discard(record, "its room is needed"));
    }

    /// Erases what has expired, and keeps the disk's margins free. `kept_free` is as for [`Self::available`].
    /// Returns whether the trash has any volume.
    pub(in crate::volumes) fn tend_trash(&self, kept_free: u64) -> bool {
        if let Err(error) = self.resume_erasures() {
            tracing::warn!(%error, "cannot erase the rest of a local volume");
        }
        if self.files(RECORD).is_empty() {
            return false;
        }
        self.make_room(&|| self.available(kept_free).is_ok_and(|available| available == 0));
        let Some(_lock) = self.lock_trash() else { return true };

        let records = self.records();
        let now = self.clock(&records);
        for (index, record) in records.iter().enumerate() {
            let reason = match () {
                () if self.find(&record.volume.handle).is_ok_and(|data| data.is_none()) => "its data is gone",
                // The clock may have been about to tick when the volume came, so one more tick must pass.
                () if now - record.since > KEPT.as_secs() => "it has waited for a day",
                () if records.len() - index > VOLUMES_MAX => "the trash has too many volumes",
                () if record.volume.form == Form::Directory && self.lacks_inodes() => "its inodes are needed",
                () => continue,
            };
            self.discard(record, reason);
        }
        true
    }

    /// Advances the pool's clock by a [`TICK`]. It stands still while the trash is empty.
    pub(in crate::volumes) fn tick(&self) -> io::Result<()> {
        let records = self.records();
        if records.is_empty() {
            return Ok(());
        }
        let later = self.clock(&records) + TICK.as_secs();
        write_durably(&self.directory.join(CLOCK), &self.directory.join(".clock"), format!("{later}\n").as_bytes())
    }

    /// The pool's clock. If its file is lost, it goes back to the last deletion, which only keeps volumes longer.
    fn clock(&self, records: &[Record]) -> u64 {
        let written = read_number(self.directory.join(CLOCK));
        records.iter().map(|record| record.since).chain(written).max().unwrap_or(0)
    }

    /// The volume with this handle, if its data exists.
    fn find(&self, handle: &str) -> io::Result<Option<Volume>> {
        for volume in FORMS.map(|form| self.volume(handle, form)) {
            if volume.path_if(false).try_exists()? || volume.path_if(true).try_exists()? {
                return Ok(Some(volume));
            }
        }
        Ok(None)
    }

    fn volume_of(&self, record: &Record) -> Volume {
        self.volume(&record.volume.handle, record.volume.form)
    }

    /// `None` unless the volume is certainly in the trash. Data with an unreadable record is an orphan, and is never erased.
    fn record(&self, handle: &str) -> Option<Record> {
        if !matches!(self.file(handle, "used").try_exists(), Ok(false)) {
            return None;
        }
        let record: Record = serde_json::from_slice(&fs::read(self.file(handle, RECORD)).ok()?).ok()?;
        (record.format == FORMAT && record.volume.handle == handle).then_some(record)
    }

    /// The oldest is first.
    fn records(&self) -> Vec<Record> {
        let mut records = Vec::from_iter(self.files(RECORD).iter().filter_map(|(handle, _)| self.record(handle)));
        records.sort_by_cached_key(|record| (record.since, record.volume.time, record.volume.handle.clone()));
        records
    }

    fn write(&self, record: &Record) -> io::Result<()> {
        let mut file = File::create(self.file(&record.volume.handle, RECORD))?;
        crash_point();
        file.write_all(&serde_json::to_vec(record)?)?;
        file.sync_all()?;
        self.sync()
    }

    /// While the result is open, no volume is recovered, and no other thread erases from the trash.
    fn lock_trash(&self) -> Option<File> {
        let lock = File::open(&self.directory).and_then(|directory| directory.lock().map(|()| directory));
        lock.inspect_err(|error| tracing::warn!(%error, "cannot lock the trash")).ok()
    }

    fn lacks_inodes(&self) -> bool {
        rustix::fs::statvfs(&self.directory).is_ok_and(|disk| disk.f_favail < disk.f_files / FREE_INODES_DIVISOR)
    }

    /// Frees what an image has only reserved. It is reserved again before a pod gets the volume.
    fn shrink(&self, record: &Record) {
        let volume = self.volume_of(record);
        if volume.form != Form::Directory
            && self.is_in_use(&volume.handle).is_ok_and(|is_in_use| !is_in_use)
            && let Err(error) = volume.free_unwritten()
        {
            tracing::warn!(volume = record.volume.name, %error, "cannot shrink a volume in the trash");
        }
    }

    /// Erases a volume of the trash, and waits until the disk shows its room as free, so that no other goes for the same room.
    fn discard(&self, record: &Record, reason: &str) {
        let DeletedVolume { name, handle, claim, .. } = &record.volume;
        let erase = || -> io::Result<()> {
            let image = File::options().write(true).open(self.volume_of(record).path());
            if !self.erase_within(handle, Duration::MAX)? {
                return Ok(());
            }
            tracing::info!(volume = name, claim, reason, "erased a volume from the trash");

            // XFS frees the blocks of a removed file in the background, and Btrfs at its next commit.
            if let Ok(image) = image
                && image.metadata()?.nlink() == 0
            {
                image.set_len(0)?;
            }
            Ok(rustix::fs::syncfs(File::open(&self.directory)?)?)
        };
        if let Err(error) = erase() {
            tracing::warn!(volume = name, claim, %error, "cannot erase a volume from the trash");
        }
    }
}

/// The bytes that only this image has. `may_share` says that the pool has reflinks, whose blocks would stay.
fn own_bytes(volume: &Volume, may_share: bool) -> io::Result<u64> {
    let image = File::open(volume.path())?;
    let parts = if may_share { extents::of(&image, 0..u64::MAX >> 1)? } else { Vec::new() };
    let shared: u64 =
        parts.iter().filter(|part| part.is_shared()).map(|part| part.in_file().end - part.in_file().start).sum();
    Ok((image.metadata()?.blocks() * 512).saturating_sub(shared))
}

#[cfg(test)]
mod tests;
