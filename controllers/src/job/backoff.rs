//! A Job's failure back-off: 10 s, doubled for each failure since the last success, up to 10 minutes.
//!
//! A failed pod may be deleted, so an annotation of the Job records the failures, as in `3/2026-01-01T00:00:00Z`.

use std::fmt;
use std::time::Duration;

use apimachinery::back_off::BackOff;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;

use super::facts::Facts;
use super::pods::JobPod;
use crate::shared::wall_clock;

pub(super) const ANNOTATION: &str = "kontiki.io/recent-failures";
const WAIT: BackOff = BackOff::millis(10_000, 600_000);

/// The pods that have failed since one last succeeded.
#[derive(Clone, Copy)]
pub(super) struct Streak {
    failures: usize,
    /// When the last one ended.
    last: Timestamp,
}

impl Streak {
    /// The recorded failures, and those of pods that ended later. A limit for each index has its back-off in the pods instead.
    pub(super) fn of(facts: &Facts<'_>) -> Option<Self> {
        if facts.has_limit_per_index() {
            return None;
        }

        // A time in the future would hide all that happens until then.
        let is_past = |end: &Timestamp| !wall_clock::is_ahead(*end, facts.now);
        let succeeded = facts.pods.iter().filter(|pod| pod.has_succeeded());
        let last_success = succeeded.map(|pod| pod.finished_at()).filter(is_past).max();
        let is_recent = |end: &Timestamp| is_past(end) && Some(*end) > last_success;

        // A pod that is deleted without its finalizer was one too many, or has been recorded.
        let failed =
            facts.pods.iter().filter(|pod| pod.has_failed(facts.job) && (pod.is_tracked() || !pod.is_leaving()));
        let ends: Vec<Timestamp> = failed.map(|pod| pod.finished_at()).filter(is_recent).collect();
        let last = ends.iter().copied().max();
        let Some(recorded) = Self::recorded(facts.job).filter(|recorded| is_recent(&recorded.last)) else {
            return Some(Self { failures: ends.len(), last: last? });
        };

        let later = ends.iter().filter(|end| **end > recorded.last).count();
        let failures = recorded.failures.saturating_add(later).max(ends.len());
        Some(Self { failures, last: last.map_or(recorded.last, |last| last.max(recorded.last)) })
    }

    fn recorded(job: &Job) -> Option<Self> {
        let (failures, last) = job.annotations().get(ANNOTATION)?.split_once('/')?;
        Some(Self { failures: failures.parse().ok()?, last: last.parse().ok()? })
    }
}

impl fmt::Display for Streak {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.failures, self.last)
    }
}

/// How long no pod is created yet.
pub(super) fn of_job(facts: &Facts<'_>) -> Option<Duration> {
    let Streak { failures, last } = Streak::of(facts)?;
    left(failures, last, facts.now)
}

/// The same for the replacement of the last failed pod of an index.
pub(super) fn of_index(last: &JobPod<'_>, now: Timestamp) -> Option<Duration> {
    let before = last.failures_of_index().saturating_add(last.ignored_failures_of_index());
    let failures = usize::try_from(before).unwrap_or(0).saturating_add(1);
    left(failures, last.finished_at(), now)
}

fn left(failures: usize, last: Timestamp, now: Timestamp) -> Option<Duration> {
    let wait = WAIT.after(u32::try_from(failures.checked_sub(1)?).unwrap_or(u32::MAX));
    let passed = Duration::try_from(wall_clock::age(last, now)).unwrap_or_default();
    wait.checked_sub(passed).filter(|left| !left.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_ten_minutes() {
        let now: Timestamp = "2026-01-01T00:10:00Z".parse().unwrap();
        for (failures, passed, want) in [
            (0, 0, None),
            (1, 0, Some(10)),
            (1, 4, Some(6)),
            (1, 10, None),
            (1, -30, Some(10)),
            (7, -7200, None),
            (2, 0, Some(20)),
            (3, 5, Some(35)),
            (6, 0, Some(320)),
            (7, 0, Some(600)),
            (99, 1, Some(599)),
        ] {
            let last = now - jiff::SignedDuration::from_secs(passed);
            assert_eq!(left(failures, last, now), want.map(Duration::from_secs), "{failures} failures, {passed} s ago");
        }
    }
}
