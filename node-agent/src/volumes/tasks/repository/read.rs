//! Chooses a backup of a repository, and restores it into a directory. All functions block.

use std::path::Path;

use jiff::Timestamp;
use kontiki_api::node_storage::RestoreTask;
use kontiki_api::snapshot::Snapshot;
use kontiki_api::volume_backup::annotation::VERSION;

use super::restic::{Check, Restic};
use crate::volumes::{AtPath as _, VolumeError, unmet};

const NAMED_MAX: usize = 5;

/// Why restic could not restore a backup.
#[derive(Debug)]
pub(in crate::volumes::tasks) enum Fault {
    /// The target is too small.
    Full,
    /// A file of the repository was missing or wrong. A prune at the same time, or a damaged part, can be the cause.
    Unreadable(VolumeError),
}

/// The newest good backup that the task means and may have.
pub(in crate::volumes::tasks) fn choose(
    restic: &Restic<'_>,
    task: &RestoreTask,
    now: Timestamp,
) -> Result<Snapshot, VolumeError> {
    let (mut all, repository) = (restic.snapshots()?, &restic.repository);
    all.retain(Snapshot::is_good);
    let has_any = !all.is_empty();
    all.retain(|it| task.owner.as_ref().is_none_or(|owner| it.belongs_to(owner)));
    // One that is dated after now was made under a wrong clock.
    all.sort_by_key(|it| it.time.as_second() <= now.as_second());
    let mut meant =
        Vec::from_iter(all.iter().filter(|it| it.hostname == task.version || it.id.starts_with(&task.version)));
    // A copy of this cluster has the same claims, and may have written here too.
    if meant.iter().any(|it| it.cluster() == Some(&restic.session.cluster)) {
        meant.retain(|it| it.cluster().is_none_or(|cluster| cluster == restic.session.cluster));
    }
    meant.last().copied().cloned().ok_or_else(|| {
        let named = all.iter().rev().take(NAMED_MAX).map(Snapshot::summary);
        let named = Vec::from_iter(named.map(|it| format!("{} of {:.0}", it.id, it.time))).join(", ");
        unmet(match (all.is_empty(), has_any) {
            (true, false) => format!("the claim {repository} has no backup: check its name, and the masters' --backup-to"),
            (true, true) => format!(
                "the backups of {repository} belong to an earlier namespace of this name: an administrator can restore them \
                 with `kontiki volume restore`"
            ),
            (false, _) => format!(
                "the claim {repository} has no such backup: set spec.id of its VolumeBackup, or else {VERSION}, to one like {named}"
            ),
        })
    })
}

/// Writes `data` in `target`. It then reads every file back and compares it with the backup's digests.
pub(in crate::volumes::tasks) fn restore(
    restic: &Restic<'_>,
    snapshot: &Snapshot,
    target: &Path,
    check: Check<'_>,
) -> Result<Result<(), Fault>, VolumeError> {
    restic.attempt.report.set_activity(&format!("restoring the backup {}", snapshot.summary().id));
    let target = std::path::absolute(target).at_path(target)?;
    // Without a lock, a restore needs no right to write.
    let mut arguments = ["restore", "--no-lock", "--verify", "--include", "/data", &snapshot.id, "--target"]
        .map(std::ffi::OsStr::new)
        .to_vec();
    arguments.push(target.as_os_str());
    arguments.extend(restic.keeps_holes().then_some(std::ffi::OsStr::new("--sparse")));
    let run = restic.run_checked(&arguments, check)?;
    // Some versions succeed although they could not write a file.
    if run.code == Some(0) && !run.output.contains("ignoring error") {
        return Ok(Ok(()));
    }
    if run.output.contains("no space left") {
        return Ok(Err(Fault::Full));
    }
    // A restic that was killed, or has run out of memory, proves nothing about the backup.
    if !matches!(run.code, Some(0 | 1)) && run.seen.missing.is_none() {
        return Err(run.error());
    }
    restic.parts.iter().for_each(|parts| parts.discard());
    Ok(Err(Fault::Unreadable(run.error())))
}

impl Restic<'_> {
    /// Whether it leaves blocks of zeros unwritten.
    pub(in crate::volumes::tasks) fn keeps_holes(&self) -> bool {
        self.version >= (0, 15, 0)
    }

    /// The length of all files of a backup, with their holes.
    pub(in crate::volumes::tasks) fn whole_bytes(&self, snapshot: &Snapshot) -> Result<u64, VolumeError> {
        #[derive(serde::Deserialize)]
        struct Statistics {
            total_size: u64,
        }
        let output = self.run(&["stats", "--no-lock", "--json", &snapshot.id])?.require_success()?.output;
        let total = |line: &str| serde_json::from_str(line).ok().map(|it: Statistics| it.total_size);
        output.lines().find_map(total).ok_or_else(|| unmet("restic does not tell the size of the backup"))
    }
}
