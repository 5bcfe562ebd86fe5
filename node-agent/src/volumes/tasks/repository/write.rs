//! Adds a backup to a repository, and deletes those that have expired. All functions block.

use std::fs;
use std::path::PathBuf;

use jiff::Timestamp;
use kontiki_api::build;
use kontiki_api::node_storage::{BackupTask, Outcome};
use kontiki_api::repository::LISTED_MAX;
use kontiki_api::snapshot::{self, DAMAGED, DEFAULT, Snapshot};
use serde::{Deserialize, Serialize};

use super::repair::{self, Cursor, Finding};
use super::restic::{Check, Restic, ResticContext, Run};
use super::{DATA, retention};
use crate::volumes::{VolumeError, unmet};

/// restic's exit code for a snapshot that lacks files.
const INCOMPLETE: i32 = 3;
const NAMED_MAX: usize = 5;

/// What a node remembers of a repository. Losing it only costs time.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Notes {
    /// Whether an attempt may have uploaded packs that no index lists.
    is_unfinished: bool,
    /// Whether the data of deleted snapshots is still there.
    needs_pruning: bool,
    read: Cursor,
    parent: Option<Parent>,
}

/// This node's last backup. The next one of the same epoch skips the files whose timestamps have not changed since.
#[derive(Serialize, Deserialize)]
struct Parent {
    id: String,
    epoch: String,
}

/// The data in restic's working directory.
pub(in crate::volumes::tasks) struct Source<'a> {
    /// The moment that it shows.
    pub(in crate::volumes::tasks) time: Timestamp,
    /// The timestamps of its files can be compared with those of a backup of the same epoch, and of no other.
    pub(in crate::volumes::tasks) epoch: Option<&'a str>,
    /// Whether files may vanish meanwhile.
    pub(in crate::volumes::tasks) is_live: bool,
    pub(in crate::volumes::tasks) check: Check<'a>,
}

/// One backup, in three steps. Only the second needs the data.
pub(in crate::volumes::tasks) struct Writer<'a> {
    restic: Restic<'a>,
    task: &'a BackupTask,
    /// For the notes, and for corrupt files.
    directory: PathBuf,
    notes: Notes,
    /// The snapshots from before this backup.
    earlier: Vec<Snapshot>,
    /// What was wrong with the repository, if it had to be cleared up. It is empty if that is not known to be new.
    damage: Option<String>,
}

impl<'a> Writer<'a> {
    /// Opens the repository, checks it, and takes up what an earlier attempt has uploaded.
    pub(in crate::volumes::tasks) fn prepare(
        restic_context: ResticContext<'a>,
        task: &'a BackupTask,
        now: Timestamp,
    ) -> Result<Self, VolumeError> {
        if !task.repository.is_valid() {
            return Err(unmet("the task names no repository"));
        }
        let directory = restic_context.memory_of(&task.repository);
        let notes = fs::read(directory.join("notes.json")).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let restic = Restic::open_to_write(restic_context, &task.repository)?;
        let mut writer =
            Self { restic, task, directory, notes: notes.unwrap_or_default(), earlier: Vec::new(), damage: None };
        writer.check(now)?;
        Ok(writer)
    }

    fn check(&mut self, now: Timestamp) -> Result<(), VolumeError> {
        let (restic, aside) = (&self.restic, self.directory.join("corrupt"));
        restic.attempt.report.set_activity("checking the repository");
        if restic.own_locks.clear(restic)? {
            // Somebody's prune would look like damage. This command takes a shared lock.
            restic.run_when_unlocked(&["list", "keys"], &|| Ok(()))?.require_success()?;
        }
        let corrupt = repair::read_files(restic, &mut self.notes.read, (now, self.task.verify), &aside)?;
        let is_known = |all: Vec<Snapshot>| corrupt.is_none() && all.iter().any(|it| it.has(DAMAGED));
        self.damage = match repair::check(restic)? {
            _ if corrupt > Some(0) => Some("a file had changed".to_owned()),
            Finding::Sound => None,
            Finding::Damaged(what) => Some(what),
            Finding::Doubtful if restic.snapshots().is_ok_and(is_known) => None,
            Finding::Doubtful => Some(String::new()),
        };
        if let Some(damage) = &mut self.damage {
            restic.attempt.report.set_activity("repairing the repository");
            if repair::clear_up(restic, &aside)? > 0 {
                "a file had changed".clone_into(damage);
            }
            if !damage.is_empty() {
                restic.attempt.report.set_damage(format!("the repository was damaged ({damage})"));
            }
        } else if self.notes.is_unfinished {
            // Without this, they are only uploaded again.
            restic.run_unless_locked(repair::rebuild_index(restic), &|| Ok(()))?;
        }
        self.earlier = restic.snapshots()?;
        Ok(())
    }

    fn save_notes(&self) {
        let json = serde_json::to_vec(&self.notes).unwrap_or_default();
        if let Err(error) =
            fs::create_dir_all(&self.directory).and_then(|()| fs::write(self.directory.join("notes.json"), json))
        {
            tracing::warn!(%error, path = %self.directory.display(), "cannot note the state of a repository");
        }
    }

    /// Returns the new snapshot, which is complete and in the repository.
    pub(in crate::volumes::tasks) fn upload(&mut self, source: &Source<'_>) -> Result<Snapshot, VolumeError> {
        let epoch = source.epoch.filter(|_| self.damage.is_none() && !self.task.verify);
        self.notes.parent.take_if(|parent| Some(parent.epoch.as_str()) != epoch);
        self.notes.is_unfinished = true;
        self.save_notes();
        let (restic, task) = (&self.restic, self.task);
        restic.attempt.report.set_activity("uploading");
        let mut tags = snapshot::tags(task.form, &restic.session.cluster, &task.namespace_uid, task.capacity);
        tags.extend(task.is_default.then(|| DEFAULT.to_owned()));
        // The fraction orders the backups of one second.
        let time = source.time.strftime("%F %T%.f").to_string();
        let mut arguments = vec!["backup", "--host", &task.claim_uid, "--time", &time, DATA];
        arguments.extend(tags.iter().flat_map(|tag| ["--tag", tag]));
        let parent = self.notes.parent.as_ref();
        match parent.filter(|parent| self.earlier.iter().any(|it| it.id == parent.id && it.is_good())) {
            Some(parent) => arguments.extend(["--parent", &parent.id]),
            None => arguments.push("--force"),
        }
        let mut run = restic.run_when_unlocked(&arguments, source.check)?;
        let saved = match (run.seen.snapshot.take(), is_complete(&run, source)) {
            (Some((id, file)), true) => (source.check)()
                .and_then(|()| restic.ask(restic.link.put(&format!("snapshots/{id}"), file)))
                .map(|()| id),
            _ => Err(run.error()),
        };
        // One that stays is cleared by the next backup.
        run.seen.locks.iter().try_for_each(|lock| restic.ask(restic.link.delete(lock))).ok();
        let new = build!(Snapshot { id: saved?, time: source.time, hostname: task.claim_uid.clone(), tags });
        self.notes.parent = source.epoch.map(|epoch| Parent { id: new.id.clone(), epoch: epoch.to_owned() });
        self.notes.is_unfinished = false;
        self.save_notes();
        Ok(new)
    }

    /// Finds out which earlier backups are still good, and deletes those that have expired.
    pub(in crate::volumes::tasks) fn finish(mut self, new: Snapshot) -> Result<Outcome, VolumeError> {
        // A repository that is sound again may still have tags.
        if self.damage.is_some()
            || self.earlier.iter().any(|it| it.has(DAMAGED)) && matches!(repair::check(&self.restic)?, Finding::Sound)
        {
            self.judge_earlier(&new)?;
        }
        let (restic, task) = (&self.restic, self.task);
        let mut own = self.earlier.clone();
        own.retain(|it| retention::is_own(it, task, &restic.session));
        let clock = own
            .iter()
            .any(|it| it.time > new.time)
            .then(|| "earlier backups are dated later: set the nodes' clocks".to_owned());
        let (mut kept, expired) = retention::split(own, new, task);
        let warning = self.delete(&expired).err().map(|error| format!("cannot delete the expired backups: {error}"));
        kept.drain(..kept.len().saturating_sub(LISTED_MAX));
        let backups = kept.iter().map(Snapshot::summary).collect();
        Ok(Outcome { warning: warning.or(clock), backups, ..Outcome::default() })
    }

    fn judge_earlier(&mut self, new: &Snapshot) -> Result<(), VolumeError> {
        let restic = &self.restic;
        restic.attempt.report.set_activity("checking the earlier backups");
        let lost = repair::tag_damaged(restic, &self.earlier)?;
        self.earlier = restic.snapshots()?;
        self.earlier.retain(|it| it.id != new.id);
        let cause = self.damage.as_deref().filter(|it| !it.is_empty());
        let times = Vec::from_iter(lost.iter().rev().take(NAMED_MAX).map(|it| format!("{:.0}", it.time))).join(", ");
        let result = match lost.len() {
            0 if cause.is_none() => return Ok(()),
            0 => "no further backup is lost".to_owned(),
            count => format!("{count} earlier backups are lost, among them those of {times}"),
        };
        restic.attempt.report.set_damage(format!(
            "the repository was damaged ({}). The volume was uploaded again, and {result}. Find out what changes files at the \
             backups' location, such as a lifecycle rule",
            cause.unwrap_or("data was missing")
        ));
        Ok(())
    }

    /// Deleting a snapshot needs no lock. Freeing its data does, and waits for a later backup if another restic has one.
    fn delete(&mut self, expired: &[Snapshot]) -> Result<(), VolumeError> {
        if (expired.is_empty() && !self.notes.needs_pruning) || self.restic.is_being_read()? {
            return Ok(());
        }
        self.notes.needs_pruning = true;
        self.save_notes();
        let restic = &self.restic;
        restic.attempt.report.set_activity("deleting the expired backups");
        for snapshot in expired {
            restic.ask(restic.link.delete(&format!("snapshots/{}", snapshot.id)))?;
            let BackupTask { repository, keep, keep_daily, .. } = self.task;
            let Snapshot { id, time, .. } = snapshot;
            let is_good = snapshot.is_good();
            tracing::info!(%repository, id, %time, is_good, keep, keep_daily, "deleted an expired backup");
        }
        // restic frees nothing while a snapshot lacks data.
        if self.earlier.iter().any(|it| it.has(DAMAGED) && !expired.contains(it)) {
            return Ok(());
        }
        let run = restic.run_unless_locked(&["prune"], &|| Ok(()))?;
        if !run.is_locked_out() {
            run.require_success()?;
            self.notes.needs_pruning = false;
            self.save_notes();
        }
        Ok(())
    }
}

fn is_complete(run: &Run, source: &Source<'_>) -> bool {
    let has_vanished =
        |line: &str| line.ends_with("no such file or directory") || line.starts_with("Warning: at least one");
    let only_vanished = || source.is_live && run.output.lines().filter(|line| !line.is_empty()).all(has_vanished);
    run.code == Some(0) || (run.code == Some(INCOMPLETE) && only_vanished())
}
