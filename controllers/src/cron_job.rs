//! The CronJob controller: creates a Job at each scheduled time.
//!
//! **A scheduled time starts at most one Job, even across leader changes,** because the Job is named after its minute.
//! That holds for a clock that is set back too, since [`runs`] remembers the times whose Jobs are gone.
//! Each reconcile takes one step: it updates the status from the Jobs, or starts the Job that is due. It then sleeps
//! until the next scheduled time. Rules and messages are upstream's. Time zones come from the database built into the
//! binary, so that all masters agree; the default is UTC.

use std::time::Duration;

use client::Key;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::framework::caches::decode;
use crate::framework::caches::resources::{CRON_JOBS, JOBS};
use crate::framework::plan::{Action, Plan, PlannedRequest, normal, warning};
use crate::framework::{Context, Controller, Item, Verb, Watch, controller_of, itself};
use crate::meta;

mod children;
mod due;
mod history;
mod runs;
mod timetable;

use children::Children;
use timetable::Timetable;

const KIND: &str = "CronJob";
/// Annotation of a Job: the time of the schedule that it is for.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "cron_job",
    component: "cronjob-controller",
    workers: 2,
    watches: &[
        Watch::of(CRON_JOBS, itself),
        Watch::of(JOBS, |occurrence, wake| controller_of(occurrence, KIND, &CRON_JOBS, wake)),
    ],
    reconcile: gather,
};

/// All that is looked at.
pub struct View<'a> {
    /// The object.
    pub cron_job: &'a CronJob,
    /// The Jobs that are its own.
    pub jobs: &'a [Job],
    /// The names of all Jobs in its namespace that might be in its way.
    pub taken: &'a [String],
    /// The time of day.
    pub now: Timestamp,
    /// Whether the last write of its status was refused.
    pub is_status_refused: bool,
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let children = Children::new(&mut plan, view);
    if let Some(patch) = children.news(view) {
        plan.independent(status(view, patch, children.last_schedule));
        // The next move follows when this is seen, but a status that is refused must not stop the schedule.
        if !view.is_status_refused {
            return plan;
        }
    }
    plan.independent(history::clean_up(view, children.last_schedule));

    let spec = &view.cron_job.spec;
    if view.cron_job.metadata.deletion_timestamp.is_some() || spec.suspend == Some(true) {
        return plan;
    }
    let about = meta::reference(view.cron_job);
    match Timetable::new(&spec.schedule, spec.time_zone.as_deref()) {
        Ok(timetable) => begin(&mut plan, view, &children, &timetable),
        Err(problem) => plan.warn(&about, problem.reason, problem.message),
    }
    plan
}

/// Begins the Job that is due, and sleeps until the next one is.
fn begin(plan: &mut Plan, view: &View<'_>, children: &Children<'_>, timetable: &Timetable) {
    let due = due::due(plan, view, children.last_schedule, timetable);
    if let Some(next) = due.next {
        plan.wake(Duration::try_from(next.duration_since(view.now)).unwrap_or_default());
    }
    let Some(time) = due.time else { return };
    let spec = &view.cron_job.spec;
    let about = meta::reference(view.cron_job);
    let job = job(view.cron_job, time, timetable);
    let name = job.metadata.name.clone().unwrap_or_default();
    if view.taken.contains(&name) || children.last_schedule == Some(time) {
        return;
    }
    if runs::has_run(view.cron_job, time) {
        let message = format!("Not starting job because {} has run already: a clock was set back", seconds(time));
        return plan.warn(&about, "AlreadyRan", message);
    }
    match spec.concurrency_policy.as_deref() {
        Some("Forbid") if !children.active.is_empty() => {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            return plan.events.push(normal(&about, "JobAlreadyActive", message));
        }
        Some("Replace") => {
            let reason = "its CronJob replaces it with the next run";
            plan.together(children.active.iter().map(|job| history::delete(view, job, reason)));
        }
        _ => {}
    }
    plan.request(
        PlannedRequest::from(Action::create(&job))
            .say(normal(&about, "SuccessfulCreate", format!("Created job {name}")))
            .complain(warning(&about, "FailedCreate", "Error creating job: ")),
    );
    plan.request(status(view, json!({"lastScheduleTime": seconds(time)}), Some(time)));
}

/// Changes the status, if the object still is as it was seen. `last_schedule` is the last scheduled time afterwards.
fn status(view: &View<'_>, status: serde_json::Value, last_schedule: Option<Timestamp>) -> Action {
    let patch = match last_schedule.and_then(|time| runs::annotation_after(view.cron_job, time)) {
        Some(spans) => json!({"metadata": {"annotations": {runs::ANNOTATION: spans}}, "status": status}),
        None => json!({"status": status}),
    };
    Action::update_status(view.cron_job, patch)
}

fn seconds(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// The Job of a time of the schedule.
fn job(cron_job: &CronJob, time: Timestamp, timetable: &Timetable) -> Job {
    let template = &cron_job.spec.job_template;
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.clone().unwrap_or_default();
    annotations.get_or_insert_default().insert(SCHEDULED.to_owned(), timetable.local(time));
    let metadata = ObjectMeta {
        name: Some(job_name(cron_job, time)),
        namespace: cron_job.metadata.namespace.clone(),
        labels,
        annotations,
        owner_references: Some(vec![meta::controller_reference(cron_job)]),
        ..ObjectMeta::default()
    };
    Job { metadata, spec: template.spec.clone(), status: None }
}

fn job_name(cron_job: &CronJob, time: Timestamp) -> String {
    let name = meta::name(cron_job);
    format!("{name}-{}", time.as_second().div_euclid(60))
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let cron_job: CronJob = caches.typed(&item.key)?;
    let uid = cron_job.metadata.uid.as_deref()?;
    let mut jobs: Vec<Job> = caches.of(&JOBS).owned_by(uid).iter().filter_map(|entry| decode(entry)).collect();
    // Who has another owner beside is still another's, if that one controls it.
    jobs.retain(|job| {
        let owners = job.metadata.owner_references.iter().flatten();
        owners.into_iter().any(|owner| owner.controller == Some(true) && owner.uid == uid)
    });
    let prefix = format!("{}-", item.key.name);
    let others = caches.of(&JOBS).in_namespace(&item.key.namespace).into_iter();
    let names = others.map(|entry| Key::of(&entry.object).name.to_string());
    let taken: Vec<String> = names.filter(|name| name.starts_with(&prefix)).collect();
    let is_status_refused = context.last_failures.of(Verb::UpdateStatus, &CRON_JOBS).is_some();
    Some(reconcile(&View { cron_job: &cron_job, jobs: &jobs, taken: &taken, now: context.now, is_status_refused }))
}

#[cfg(test)]
mod tests;
