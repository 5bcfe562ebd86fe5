//! Creates a volume from a backup, or rehearses that. All functions block.

use std::fs;
use std::path::Path;
use std::time::Duration;

use apimachinery::quantity::Quantity;
use kontiki_api::local_storage::Form;
use kontiki_api::node_storage::{Outcome, RestoreTask};
use kontiki_api::snapshot::Snapshot;
use linux::files::remove_all;

use super::repository::{self, DATA, Fault, Parts, Restic};
use super::target::Target;
use super::{CP, Work};
use crate::volumes::plugins::local::pool::Volume;
use crate::volumes::{AtPath as _, VolumeError, unmet};

/// The extension of the directory in the pool that holds a restore's [`Parts`]. It stays as long as the task does.
pub(super) const PARTS: &str = "parts";

struct Restore<'a> {
    work: &'a Work,
    restic: Restic<'a>,
    snapshot: Snapshot,
    volume: Volume,
    capacity: u64,
    directory: &'a Path,
}

pub(super) fn run(work: &Work, task: &RestoreTask, is_rehearsal: bool) -> Result<Outcome, VolumeError> {
    let mut volume = work.volume(&task.to.handle, task.to.form)?;
    if volume.path().exists() && !is_rehearsal {
        return Ok(Outcome::default());
    }
    volume.pool.credit = if is_rehearsal { u64::MAX } else { volume.room_of_formers(&task.to.claim) };
    let (directory, pool, kept) = (work.directory(&volume)?, work.pool.clone(), work.pool.file(&volume.handle, PARTS));
    // Only a file system that is not sparse has taken its room before the first download.
    let needed = if task.to.form == Form::FileSystem && volume.pool.credit == 0 { 0 } else { task.to.capacity };
    let has_room = Box::new(move |bytes: u64| pool.has_room(bytes.saturating_add(needed)));
    let parts = Parts { directory: kept.clone(), has_room };
    let restic = Restic::open_to_read(work.restic_context(&directory), &task.repository, parts)?;
    let snapshot = repository::choose(&restic, task, apimachinery::clock::now())?;
    if snapshot.is_block() != (task.to.form == Form::Block) {
        return Err(unmet("the backup is of a volume with another volumeMode: create the claim with that one"));
    }
    let restore = Restore { work, restic, snapshot, volume, capacity: task.to.capacity, directory: directory.path() };
    let target = restore.fill()?;
    remove_all(&kept).at_path(&kept)?;
    if !is_rehearsal {
        target.adopt(work, &task.to.claim)?;
    }
    Ok(Outcome { backups: vec![restore.snapshot.summary()], ..Outcome::default() })
}

fn size(bytes: u64) -> Quantity {
    Quantity::from_bytes(i64::try_from(bytes.div_ceil(1 << 20) << 20).unwrap_or(i64::MAX))
}

impl Restore<'_> {
    fn fill(&self) -> Result<Target, VolumeError> {
        let larger = self.snapshot.capacity().filter(|recorded| *recorded > self.capacity);
        let too_small = |needed: u64| unmet(format!("the backup does not fit: request at least {}", size(needed)));
        if let Some(recorded) = larger.filter(|_| self.volume.form == Form::Block) {
            return Err(too_small(recorded));
        }
        let mut result = self.directly()?;
        if let Err(Fault::Unreadable(_)) = result {
            result = self.directly()?;
        }
        match result {
            Ok(target) => Ok(target),
            Err(Fault::Unreadable(why)) => Err(self.report_damage(&why)),
            Err(Fault::Full) if self.volume.form != Form::FileSystem => {
                Err(unmet("the backup does not fit: free some space on the node"))
            }
            Err(Fault::Full) => {
                let whole = self.restic.whole_bytes(&self.snapshot)?;
                let digs_holes = larger.is_none() && !self.restic.keeps_holes();
                let target = if digs_holes { self.through_directory(whole)? } else { None };
                target.ok_or_else(|| too_small(larger.unwrap_or(whole.max(self.capacity) / 4 * 5)))
            }
        }
    }

    /// The report makes the claim's next backup verify the repository.
    fn report_damage(&self, why: &VolumeError) -> VolumeError {
        let id = self.snapshot.summary().id;
        self.work.attempt.report.set_damage(format!("the backup {id} cannot be read"));
        unmet(format!(
            "the backup is damaged: choose another than {id}, or have `kontiki volume backup --verify` repair it from the volume ({why})"
        ))
    }

    fn target(&self) -> Result<Target, VolumeError> {
        let own = self.directory.join("target");
        linux::mount_point::unmount_below(&own)
            .and_then(|()| remove_all(&own))
            .and_then(|()| fs::create_dir(&own))
            .at_path(&own)?;
        Target::prepare(&self.volume, self.capacity, &own)
    }

    fn directly(&self) -> Result<Result<Target, Fault>, VolumeError> {
        let target = self.target()?;
        let is_unreserved = self.volume.form == Form::Directory || self.volume.pool.credit > 0;
        let check = || if is_unreserved { self.work.pool.require_room(1 << 20) } else { Ok(()) };
        let restored = repository::restore(&self.restic, &self.snapshot, &self.directory.join("target"), &check)?;
        Ok(restored.map(|()| target))
    }

    /// restic 0.14 fills the holes of sparse files, and `cp` can make them again. `None` if the files do not fit even so.
    fn through_directory(&self, bytes: u64) -> Result<Option<Target>, VolumeError> {
        let (target, whole) = (self.target()?, self.directory.join("whole"));
        self.work.pool.require_room(bytes).map_err(|error| {
            unmet(format!("the backup has sparse files: install restic 0.15 or later, which keeps their holes. Without it, {error}"))
        })?;
        match repository::restore(&self.restic, &self.snapshot, &whole, &|| Ok(()))? {
            Ok(()) => {}
            Err(Fault::Full) => return Ok(None),
            Err(Fault::Unreadable(why)) => return Err(self.report_damage(&why)),
        }
        // Another node has written the backup, and a link would lead out of it.
        if !fs::symlink_metadata(whole.join(DATA)).is_ok_and(|root| root.is_dir()) {
            return Err(unmet("the backup holds no volume: choose another"));
        }
        let mut command = CP.tied_command()?;
        command.args(["--archive", "--sparse=always", "--no-target-directory"]).arg(whole.join(DATA));
        let copied = CP.supervise(command.arg(self.directory.join("target").join(DATA)), Duration::MAX, &mut || {
            self.work.check()
        })?;
        if copied.output.contains("No space left") {
            return Ok(None);
        }
        copied.require(&[0]).map(|_| Some(target))
    }
}
