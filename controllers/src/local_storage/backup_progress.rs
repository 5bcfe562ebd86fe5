//! Notes in a claim's policy how far its backup has come, and decides whether it is late.
//!
//! A node rides out outages and locks for hours without reporting a failure. So a backup fails here when it has stopped moving
//! data for too long. The time of its last movement is in the policy, where another leader finds it.

use std::time::Duration;

use client::Key;
use jiff::Timestamp;
use kontiki_api::activity::Activity;
use kontiki_api::build;
use kontiki_api::condition::Time;
use kontiki_api::volume_backup::{BackupProgress, VolumeBackupPolicy, annotation::EVERY};
use serde_json::json;

use super::{NodePlan, size};
use crate::framework::caches::resources::VOLUME_BACKUP_POLICIES;
use crate::framework::plan::Action;

const WRITE_PERIOD: Duration = Duration::from_secs(10);
/// A backup is overdue after two intervals, and after this time at the earliest.
const OVERDUE_AFTER: Duration = Duration::from_secs(1800);
/// One that is overdue fails when it has not moved for this long.
const STALL: Duration = Duration::from_secs(600);
/// Any backup fails when it has been blocked for this long. Reading a large volume that has not changed may take longer.
const BLOCKED_MAX: Duration = Duration::from_secs(1800);
/// Less than this is no movement, since asking for a lock transfers some bytes too.
const STEP_BYTES: u64 = 1 << 20;
const ACTIVITY_CHARS_MAX: usize = 400;

/// A wrong clock may have dated the moment ahead.
pub(super) fn age(now: Timestamp, since: Timestamp) -> Duration {
    now.duration_since(since).unsigned_abs()
}

/// What the node does, as a sentence.
pub(super) fn describe(progress: &BackupProgress) -> String {
    match progress.transferred_bytes {
        0 => progress.activity.clone(),
        bytes => format!("{} ({} transferred)", progress.activity, size(bytes)),
    }
}

/// Whether the node waits for something other than its own work, such as the repository or a lock.
fn is_blocked(activity: &str) -> bool {
    matches!(Activity::from_backup_status(activity), Some(Activity::Blocked(_)))
}

/// The interval of a claim's backups, and when the last one ended.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    pub(super) every: Duration,
    pub(super) ended: Option<Timestamp>,
}

/// How a backup is getting on that has not ended.
pub(super) enum Progress {
    /// It has moved data, and not long ago.
    Moving,
    /// It has not moved any yet, or that is not known.
    Unknown,
    /// With the error.
    Late(String),
}

impl NodePlan<'_> {
    /// A backup that was asked for has no schedule.
    pub(super) fn follow_backup(&mut self, claim: &Key, task: &str, schedule: Option<Schedule>) -> Progress {
        let now = self.now;
        let overdue_in = |every: Duration, since| (2 * every).max(OVERDUE_AFTER).saturating_sub(age(now, since));
        let (left, why, verdict) = match self.caches.typed::<VolumeBackupPolicy>(claim) {
            None => {
                let why = format!(": node {} is still at it, or at others; lengthen {EVERY}", self.name);
                (schedule.and_then(|it| Some(overdue_in(it.every, it.ended?))), why, Progress::Unknown)
            }
            Some(policy) => {
                let noted = policy.status.and_then(|status| status.progress).filter(|noted| noted.task == task);
                let progress = self.note_progress(claim, task, noted);
                let moved = progress.last_movement_time.0;
                let still_for = |limit: Duration| limit.saturating_sub(age(now, moved));
                let if_overdue =
                    schedule.map(|it| overdue_in(it.every, it.ended.unwrap_or(moved)).max(still_for(STALL)));
                let if_blocked = is_blocked(&progress.activity).then(|| still_for(BLOCKED_MAX));
                let why = format!(", and has moved no data since {moved}: {}", progress.activity);
                let verdict = if progress.transferred_bytes > 0 { Progress::Moving } else { Progress::Unknown };
                (if_overdue.into_iter().chain(if_blocked).min(), why, verdict)
            }
        };
        if left == Some(Duration::ZERO) {
            return Progress::Late(format!("the backup is late{why}"));
        }
        left.into_iter().for_each(|left| self.plan.wake(left));
        verdict
    }

    /// Returns the progress that the policy has, or is about to get.
    fn note_progress(&mut self, claim: &Key, task: &str, noted: Option<BackupProgress>) -> BackupProgress {
        let reported = self.report.as_ref().and_then(|report| report.progress.get(task)).cloned().unwrap_or_default();
        let activity = match reported.activity.as_str() {
            "" if !self.turns.has_place(task) => "busy with other backups",
            "" => "about to begin",
            activity => activity,
        };
        let activity = Activity::from_report(&format!("{activity:.ACTIVITY_CHARS_MAX$}")).to_backup_status(self.name);
        let (now, transferred_bytes) =
            (Time::in_seconds(self.now), reported.transferred_bytes / STEP_BYTES * STEP_BYTES);
        let mut last_movement_time = now;
        if let Some(noted) = noted {
            if (&noted.activity, noted.transferred_bytes) == (&activity, transferred_bytes) {
                return noted;
            }
            let pause = WRITE_PERIOD.saturating_sub(age(self.now, noted.update_time.0));
            if !pause.is_zero() {
                self.plan.wake(pause);
                return noted;
            }
            if is_blocked(&activity) || transferred_bytes <= noted.transferred_bytes {
                last_movement_time = noted.last_movement_time;
            }
        }
        let progress = build!(BackupProgress {
            task: task.to_owned(),
            activity,
            transferred_bytes,
            update_time: now,
            last_movement_time
        });
        self.write_progress(claim, Some(&progress));
        progress
    }

    /// Removes the progress of a backup that has ended.
    pub(super) fn forget_progress(&mut self, claim: &Key) {
        let policy = self.caches.typed::<VolumeBackupPolicy>(claim);
        if policy.and_then(|policy| policy.status?.progress).is_some() {
            self.write_progress(claim, None);
        }
    }

    fn write_progress(&mut self, claim: &Key, progress: Option<&BackupProgress>) {
        let (resource, patch) = (VOLUME_BACKUP_POLICIES, json!({"status": {"progress": progress}}));
        self.requests.push(Action::patch_status(resource, claim.clone(), patch).into());
    }
}
