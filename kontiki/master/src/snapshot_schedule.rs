//! Scheduled snapshots, with a retention count.
//!
//! Each master saves its own state, without needing a quorum. The interval is measured from the newest existing
//! snapshot, so that a crash-looping master does not replace days of snapshots with minutes. A failure is logged and
//! retried at the next interval, and older snapshots are kept.
//!
//! The directory may be shared. A file counts, and is ever deleted, only if its name is a time and its header names this cluster.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Result;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use kontiki_host::files::{self, PathContext as _};
use store::{Store, env::RealDisk};
use tokio_util::sync::CancellationToken;

use crate::join::JoinService;

/// Backups are called after their time, in UTC; other files of the directory are somebody else's.
const NAME: &str = "%Y-%m-%dT%H-%M-%SZ.snapshot";
/// Until there is something to save, it is looked for this often.
const SOON: Duration = Duration::from_secs(1);

/// When, where and how many.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    pub(crate) every: Duration,
    pub(crate) keep: usize,
    pub(crate) dir: PathBuf,
}

/// Says whether a file is a snapshot of this cluster.
type IsOwn<'a> = &'a dyn Fn(&Path) -> bool;

/// Whether the file's header names one of these clusters.
fn is_of(clusters: &[u64], file: &Path) -> bool {
    clusters.iter().any(|id| store::snapshot::peek(&RealDisk, file, *id).is_ok())
}

/// Saves until told to end. The snapshots of the cluster's predecessors count as its own.
pub(crate) async fn run(service: Arc<JoinService>, schedule: Schedule, stop: CancellationToken) -> Result<()> {
    files::private_folder(&schedule.dir)?;
    let JoinService { store, settings, .. } = &*service;
    let clusters = [&[settings.cluster_id][..], &settings.predecessors].concat();
    let wait = due_in(&schedule, apimachinery::clock::now(), &|file| is_of(&clusters, file));
    let first = tokio::time::Instant::now() + wait;
    let mut ticks = tokio::time::interval_at(first, schedule.every);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            _ = ticks.tick() => {}
        }
        // The cluster is being joined, or after a restart no quorum has confirmed yet what the log holds.
        if store.view().keys() == 0 {
            ticks.reset_after(SOON);
            continue;
        }
        let (store, schedule, clusters) = (store.clone(), schedule.clone(), clusters.clone());
        match tokio::task::spawn_blocking(move || save(&store, &schedule, &clusters)).await? {
            Ok(file) => tracing::info!(file = %file.display(), "saved a backup"),
            Err(error) => {
                tracing::error!(error = format!("{error:#}"), "a backup failed; retrying at the next interval")
            }
        }
    }
}

/// How long the newest backup is still new enough. Where the directory cannot be read, the first turn says so.
fn due_in(schedule: &Schedule, now: Timestamp, is_own: IsOwn<'_>) -> Duration {
    let [past, _] = newest_first(&schedule.dir, now, is_own).unwrap_or_default();
    let age = past.first().map(|newest| now.duration_since(newest.made).unsigned_abs());
    age.map_or(Duration::ZERO, |age| schedule.every.saturating_sub(age))
}

fn save(store: &Store, schedule: &Schedule, clusters: &[u64]) -> Result<PathBuf> {
    rotate(schedule, apimachinery::clock::now(), &|file| is_of(clusters, file), |file| {
        store.save_snapshot(file).map(drop)
    })
}

/// Writes the next backup, and removes those that are too many. Where the disk is full, one makes room: only one at a turn,
/// because what fills the disk may be something else.
fn rotate(
    schedule: &Schedule,
    now: Timestamp,
    is_own: IsOwn<'_>,
    mut write: impl FnMut(&Path) -> io::Result<()>,
) -> Result<PathBuf> {
    let Schedule { dir, keep, every } = schedule;
    if let Err(error) = remove_unfinished(dir) {
        tracing::warn!(error = format!("{error:#}"), "cannot remove an unfinished backup");
    }
    let file = dir.join(now.strftime(NAME).to_string());
    let mut written = write(&file);
    if written.as_ref().is_err_and(is_full)
        && let Some(spare) =
            newest_first(dir, now, is_own)?.iter_mut().find_map(|group| take_least_needed(group, *every))
    {
        tracing::warn!(file = %spare.display(), "no disk space for a backup: removing an old one");
        remove(&spare)?;
        written = write(&file);
    }
    written.cannot("write", &file)?;
    for mut backups in newest_first(dir, now, is_own)? {
        while backups.len() > *keep
            && let Some(spare) = take_least_needed(&mut backups, *every)
        {
            remove(&spare)?;
            tracing::info!(file = %spare.display(), keep, "deleted an expired snapshot");
        }
    }
    Ok(file)
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

struct Backup {
    file: PathBuf,
    made: Timestamp,
}

fn time_in_name(file: &Path) -> Option<Timestamp> {
    let time = DateTime::strptime(NAME, file.file_name()?.to_str()?).ok()?;
    Some(time.to_zoned(TimeZone::UTC).ok()?.timestamp())
}

/// The backups up to `now`, and those after it. They are counted apart: if it is `now` that is wrong, the later ones are the newest.
fn newest_first(dir: &Path, now: Timestamp, is_own: IsOwn<'_>) -> Result<[Vec<Backup>; 2]> {
    let files = files_ending(dir, ".snapshot")?.into_iter();
    let mut backups: Vec<_> = files.filter_map(|file| Some(Backup { made: time_in_name(&file)?, file })).collect();
    backups.retain(|backup| is_own(&backup.file));
    backups.sort_by_key(|backup| std::cmp::Reverse(backup.made));
    let (past, future) = backups.into_iter().partition(|backup| backup.made <= now);
    Ok([past, future])
}

/// The one that is missed least: one that was made much sooner after another than the schedule has it now, or else the oldest.
/// Never the newest.
fn take_least_needed(backups: &mut Vec<Backup>, every: Duration) -> Option<PathBuf> {
    let is_close = |pair: &[Backup]| {
        let between = pair[0].made.duration_since(pair[1].made);
        Duration::try_from(between).is_ok_and(|between| between < every / 2)
    };
    let close = backups.windows(2).skip(1).position(is_close).map(|at| at + 1);
    let at = close.or(backups.len().checked_sub(1)).filter(|at| *at > 0)?;
    Some(backups.remove(at).file)
}

/// Removes what a crash left behind.
fn remove_unfinished(dir: &Path) -> Result<()> {
    let is_scheduled = |file: &&PathBuf| time_in_name(&file.with_extension("snapshot")).is_some();
    files_ending(dir, ".unfinished")?.iter().filter(is_scheduled).try_for_each(|file| remove(file))
}

fn files_ending(dir: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).cannot("read", dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with(suffix) {
            found.push(entry.path());
        }
    }
    Ok(found)
}

fn remove(file: &Path) -> Result<()> {
    fs::remove_file(file).cannot("remove", file)
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    const ROOMY: usize = usize::MAX;
    /// The snapshot of another cluster.
    const FOREIGN: &str = "1970-01-01T01-00-00Z.snapshot";

    fn is_own(file: &Path) -> bool {
        !file.ends_with(FOREIGN)
    }

    fn hour(hour: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour)
    }

    fn each_ten_hours(dir: &Path, keep: usize) -> Schedule {
        Schedule { every: Duration::from_secs(10 * 3600), keep, dir: dir.to_path_buf() }
    }

    /// Makes backups at these hours on a disk with room for so many, and says which are there at the end.
    fn after(hours: &[i64], keep: usize, room: usize) -> Vec<i64> {
        let dir = tempfile::tempdir().unwrap();
        let schedule = each_ten_hours(dir.path(), keep);
        let others = ["notes.txt", "before-upgrade.snapshot", "download.unfinished", FOREIGN];
        for name in others.iter().chain(&["1970-01-06T00-00-00Z.unfinished"]) {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let there = |now| Vec::from_iter(newest_first(dir.path(), now, &is_own).unwrap().into_iter().flatten());
        for now in hours.iter().copied().map(hour) {
            let write = |file: &Path| match there(now).len() {
                there if there < room => fs::write(file, ""),
                _ => Err(io::ErrorKind::StorageFull.into()),
            };
            drop(rotate(&schedule, now, &is_own, write));
        }
        let mut left: Vec<_> = there(Timestamp::MAX).iter().map(|left| left.made.as_duration().as_hours()).collect();
        left.reverse();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), left.len() + others.len());
        left
    }

    #[test]
    fn the_newest_are_kept_and_nobody_elses_files_are_touched() {
        assert_eq!(after(&[10, 20, 30, 40, 50], 2, ROOMY), [40, 50]);
    }

    #[test]
    fn the_header_says_whose_a_snapshot_is() {
        let dir = tempfile::tempdir().unwrap();
        testing::fixtures::unpack_master(dir.path());
        let file = dir.path().join("backup");
        let own = store::restore::inspect(&file).unwrap().1.owner.cluster_id;
        assert!(is_of(&[own ^ 1, own], &file) && !is_of(&[own ^ 1], &file));
        assert!(!is_of(&[own], &dir.path().join("token")));
    }

    #[test]
    fn those_made_in_a_hurry_go_before_older_ones() {
        assert_eq!(after(&[10, 20, 21, 22, 23, 33, 43], 4, ROOMY), [10, 20, 33, 43]);
    }

    #[test]
    fn a_clock_that_is_set_back_expires_none_of_the_newest() {
        assert_eq!(after(&[300, 310, 10, 20, 30], 2, ROOMY), [20, 30, 300, 310]);
        assert_eq!(after(&[300, 310, 10, 20, 320], 2, ROOMY), [310, 320]);
        assert_eq!(after(&[290, 300, 310, 10, 20, 30], 8, 3), [20, 30, 310]);
    }

    #[test]
    fn on_a_full_disk_the_oldest_makes_room_and_the_last_one_stays() {
        assert_eq!(after(&[10, 20, 30, 40], 8, 2), [30, 40]);
        assert_eq!(after(&[10, 20, 30, 40], 8, 1), [10]);
    }

    #[test]
    fn a_start_goes_on_with_the_schedule() {
        let dir = tempfile::tempdir().unwrap();
        let schedule = each_ten_hours(dir.path(), 8);
        assert_eq!(due_in(&schedule, hour(100), &is_own), Duration::ZERO, "there is none yet");
        rotate(&schedule, hour(100), &is_own, |file| fs::write(file, "")).unwrap();
        assert_eq!(due_in(&schedule, hour(103), &is_own), Duration::from_secs(7 * 3600));
        assert_eq!(due_in(&schedule, hour(120), &is_own), Duration::ZERO);
        // The clock was ahead when that one was made: how old it is nobody knows.
        assert_eq!(due_in(&schedule, hour(99), &is_own), Duration::ZERO);
    }
}
