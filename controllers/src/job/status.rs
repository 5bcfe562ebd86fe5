//! Computes a Job's status.

use client::event_recorder::Event;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{JobCondition, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde_json::json;

use super::backoff::{ANNOTATION, Streak};
use super::conditions::{COMPLETE, FAILED, FAILURE_TARGET, SUCCESS_CRITERIA_MET};
use super::facts::Facts;
use super::outcome::Outcome;
use super::owner;
use super::tracking::Tracking;
use crate::framework::plan::merge_diff::between;
use crate::framework::plan::{Action, Plan, PlannedRequest, normal, warning};
use crate::meta::size;

const SUSPENDED: &str = "Suspended";

/// Adds the patch of the status when something differs. It holds at the revision that was read only, since numbers are
/// added to those that are there.
pub(super) fn report(plan: &mut Plan, facts: &Facts<'_>, tracking: &Tracking<'_>, outcome: Option<&Outcome>) {
    let mut after = counts(facts, tracking);
    let event = conclude(&mut after, facts, tracking, outcome);
    let status = between(facts.status, &after);

    let streak = Streak::of(facts).filter(|_| outcome.is_none()).map(|streak| streak.to_string());
    let patch = if facts.job.annotations().get(ANNOTATION) == streak.as_ref() {
        let Some(status) = status else { return };
        json!({"status": status})
    } else {
        json!({"metadata": {"annotations": {ANNOTATION: streak}}, "status": status.unwrap_or_else(|| json!({}))})
    };

    let mut request = PlannedRequest::from(Action::update_status(facts.job, patch));
    request.on_success = event;
    plan.request(request);
}

fn counts(facts: &Facts<'_>, tracking: &Tracking<'_>) -> JobStatus {
    let some = |count: i32| (count > 0).then_some(count);
    let ready = facts.active.iter().filter(|pod| pod.view.digest.ready_since.is_some()).count();
    let mut after = JobStatus {
        active: some(size(facts.active.len())),
        ready: Some(size(ready)),
        terminating: Some(size(facts.terminating())),
        succeeded: some(tracking.succeeded),
        failed: some(tracking.failed),
        uncounted_terminated_pods: Some(tracking.uncounted.clone()),
        start_time: facts.started().map(Time),
        ..facts.status.clone()
    };
    if let Some(indexed) = &facts.indexed {
        let completed = indexed.before.with(tracking.indexes.iter().copied());
        // The server lets the number fall only while the Job can be scaled down.
        let is_elastic = facts.spec.completions == facts.spec.parallelism;
        let least = if is_elastic { 0 } else { facts.status.succeeded.unwrap_or(0) };
        after.succeeded = some(completed.count().max(least));
        after.completed_indexes = Some(completed.to_string()).filter(|text| !text.is_empty());
        after.failed_indexes = indexed.failed.as_ref().map(ToString::to_string);
    }
    after
}

/// Sets the conditions. Returns what to say about a change that matters.
fn conclude(
    after: &mut JobStatus,
    facts: &Facts<'_>,
    tracking: &Tracking<'_>,
    outcome: Option<&Outcome>,
) -> Option<Event> {
    let about = owner(facts.job).about();
    let Some(outcome) = outcome else {
        if facts.job.metadata.deletion_timestamp.is_some() {
            return None;
        }
        // Suspending a Job that needs no more successes stops its last pods, and so completes it.
        if facts.is_suspended() && facts.has_enough_successes() {
            return None;
        }
        return if facts.is_suspended() {
            // The deadline will count from when it is resumed, but the start time can only be changed until then.
            after.start_time = None;
            let changed = set(after, SUSPENDED, "True", ("JobSuspended", "Job suspended"), facts.now);
            changed.then(|| normal(&about, "Suspended", "Job suspended"))
        } else {
            let changed = set(after, SUSPENDED, "False", ("JobResumed", "Job resumed"), facts.now);
            changed.then(|| normal(&about, "Resumed", "Job resumed"))
        };
    };
    let (announcement, declaration) =
        if outcome.succeeded { (SUCCESS_CRITERIA_MET, COMPLETE) } else { (FAILURE_TARGET, FAILED) };
    let why = (outcome.reason.as_str(), outcome.message.as_str());
    set(after, announcement, "True", why, facts.now);
    let quiet = facts.active.is_empty() && facts.terminating() == 0;
    if !quiet || !tracking.is_done() {
        return None;
    }
    set(after, declaration, "True", why, facts.now);
    // A suspended Job may end too, by a policy that is met; whoever ended has begun.
    let start = after.start_time.get_or_insert(Time(facts.now)).0;
    if outcome.succeeded {
        after.completion_time = Some(Time(facts.now.max(start)));
        Some(normal(&about, "Completed", "Job completed"))
    } else {
        Some(warning(&about, why.0, why.1))
    }
}

/// Sets a condition; returns whether that changed anything. One that is absent need not be said to be false.
fn set(status: &mut JobStatus, kind: &str, value: &str, (reason, message): (&str, &str), now: Timestamp) -> bool {
    let present = status.conditions.iter().flatten().find(|condition| condition.type_ == kind);
    let same = present.map_or(value == "False", |present| {
        present.status == value
            && present.reason.as_deref() == Some(reason)
            && present.message.as_deref() == Some(message)
    });
    if same {
        return false;
    }
    let fresh = JobCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_probe_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    };
    let conditions = status.conditions.get_or_insert_default();
    match conditions.iter_mut().find(|condition| condition.type_ == kind) {
        Some(present) => *present = fresh,
        None => conditions.push(fresh),
    }
    true
}
