//! Deletes finished Jobs beyond the history limits.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;

use super::{View, job_name, runs};
use crate::framework::plan::{Deletion, Plan, PlannedRequest, normal, warning};
use crate::job::finished;
use crate::meta;
use crate::shared::wall_clock;

/// Deletes the oldest Jobs beyond the limits.
pub(super) fn clean_up(view: &View<'_>, last_schedule: Option<Timestamp>) -> Plan {
    // Until the status has the last scheduled time, only its Job keeps that time from running again.
    let unrecorded = last_schedule.filter(|time| runs::last_schedule(view.cron_job) != Some(*time));
    let kept = unrecorded.map(|time| job_name(view.cron_job, time));

    let mut deletions = Vec::new();
    let spec = &view.cron_job.spec;
    for (end, limit) in [("Complete", spec.successful_jobs_history_limit), ("Failed", spec.failed_jobs_history_limit)] {
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { continue };
        let ended = view.jobs.iter().filter(|job| {
            let how = job.status.as_ref().and_then(finished).map(|condition| condition.type_.as_str());
            how == Some(end) && job.metadata.deletion_timestamp.is_none()
        });
        let mut ended: Vec<&Job> = ended.collect();
        ended.sort_by_key(|job| {
            let start = job.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
            let is_ahead = start.is_some_and(|start| wall_clock::is_ahead(start, view.now));
            (start.is_none(), !is_ahead, start, job.metadata.name.clone())
        });
        let surplus = ended.len().saturating_sub(limit);
        deletions.extend(ended.into_iter().take(surplus).filter(|job| job.metadata.name != kept));
    }
    Plan::of(deletions.into_iter().map(|job| delete(view, job, "it is beyond its CronJob's history limit")))
}

/// Deletes a Job, and says so.
pub(super) fn delete(view: &View<'_>, job: &Job, reason: &'static str) -> PlannedRequest {
    let about = meta::reference(view.cron_job);
    let name = job.metadata.name.clone().unwrap_or_default();
    PlannedRequest::from(Deletion::of(job, reason).while_owned_as_observed())
        .say(normal(&about, "SuccessfulDelete", format!("Deleted job {name}")))
        .complain(warning(&about, "FailedDelete", "Deleted job: "))
}
