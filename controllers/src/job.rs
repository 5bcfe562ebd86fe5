//! The Job controller: runs pods until enough have succeeded or too many have failed.
//!
//! **Every pod is counted exactly once.** It has a finalizer until its result is in the Job's status. Counting takes
//! three writes: the UIDs of finished pods are added to `status.uncountedTerminatedPods`, then their finalizers are
//! removed, then the UIDs are turned into counts. After a crash, the list and the finalizers show which writes are
//! left. The status is written only at the revision that was read.
//!
//! A Job's outcome is announced (`SuccessCriteriaMet`, `FailureTarget`) before its pods are deleted, and becomes final
//! (`Complete`, `Failed`) when the last one is gone and counted. Rules, numbers and messages are upstream's, except
//! that the failure [`backoff`] is derived from the pods and survives a leader change.

use client::matching::label_selector;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use serde_json::json;

use crate::framework::caches::resources::{JOBS, PODS};
use crate::framework::caches::{Cached, decode};
use crate::framework::plan::{Plan, PlannedRequest};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, controller_of, itself};
use crate::shared::pod_control::{Claim, Owner, patch_metadata, reassign, wake_adopters};
use crate::shared::wall_clock;

mod backoff;
mod facts;
mod failure_policy;
mod indexes;
pub(crate) mod labels;
mod manage;
mod orphans;
mod outcome;
mod pods;
mod status;
mod tracking;

use facts::Facts;
pub use pods::JobPod;
pub(crate) use status::finished;

const API_VERSION: &str = "batch/v1";
const KIND: &str = "Job";
/// Who looks after Jobs that name nobody else.
const MANAGER: &str = "kubernetes.io/job-controller";

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "job",
    component: "job-controller",
    workers: 4,
    watches: &[
        Watch::of(JOBS, itself),
        Watch::of(JOBS, orphans::of_gone_job),
        Watch::of(PODS, of_pod),
        Watch::of(PODS, orphans::of_pod),
    ],
    reconcile: |context, item| {
        if item.resource == PODS { orphans::gather(context, item) } else { gather(context, item) }
    },
};

/// All that is looked at.
pub struct View<'a> {
    /// The object.
    pub job: &'a Job,
    /// Every pod that is its own, or might become so.
    pub pods: &'a [JobPod<'a>],
    /// The time of day.
    pub now: Timestamp,
    /// For pod names.
    pub seed: u64,
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let job = view.job;
    let (Some(spec), status) = (job.spec.as_ref(), job.status.clone().unwrap_or_default()) else { return plan };
    if spec.managed_by.as_deref().is_some_and(|manager| manager != MANAGER) || status::is_finished(&status) {
        return plan;
    }
    let (owned, claims) = claim(view, spec);
    if !claims.is_empty() {
        reassign(&mut plan, JOBS, &view.job.metadata, claims);
        return plan;
    }
    advance(&mut plan, &Facts::new(view, spec, &status, owned));
    plan
}

/// One move. The status goes first: what follows relies on it being written.
fn advance(plan: &mut Plan, facts: &Facts<'_>) {
    let leaving = facts.job.metadata.deletion_timestamp.is_some();
    let mut outcome = outcome::decide(facts);
    let mut moves = manage::Moves::default();
    if outcome.is_some() {
        moves.abort.clone_from(&facts.active);
    } else {
        if !leaving {
            moves = manage::moves(facts);
        }
        outcome = outcome::completed(facts);
    }
    let tracking = tracking::track(facts, outcome.as_ref());
    status::report(plan, facts, &tracking, outcome.as_ref());
    if outcome.is_none() {
        plan.wake_after = moves.wait.into_iter().chain(facts.deadline()).min();
    }
    let untrack = tracking.removals.iter().chain(&moves.delete).map(|pod| untrack(pod));
    plan.together(untrack);
    let owner = owner(facts.job);
    let deletions = moves.abort.iter().chain(&moves.delete).map(|pod| owner.delete(&pod.view));
    plan.together(deletions);
    plan.slow_start(manage::creations(facts, &moves));
}

fn owner(job: &Job) -> Owner<'_> {
    Owner { api_version: API_VERSION, kind: KIND, metadata: &job.metadata }
}

/// The pods that are its own, and the patches that make or unmake others so.
fn claim<'a>(view: &View<'a>, spec: &JobSpec) -> (Vec<&'a JobPod<'a>>, Vec<PlannedRequest>) {
    let (mut owned, mut claims) = (Vec::new(), Vec::new());
    let Some(selector) = spec.selector.as_ref().and_then(label_selector) else { return (owned, claims) };
    let owner = owner(view.job);
    for pod in view.pods {
        let object = pod.view.object;
        match owner.claim(&selector, object) {
            Claim::Owned => owned.push(pod),
            Claim::Adopt => {
                let mut finalizers = pod.other_finalizers();
                finalizers.push(labels::TRACKING);
                let metadata = json!({"ownerReferences": owner.with_us(object), "finalizers": finalizers});
                claims.push(patch_metadata(object, metadata).into());
            }
            Claim::Release => {
                let finalizers = pod.other_finalizers();
                let metadata = json!({"ownerReferences": owner.without_us(object), "finalizers": finalizers});
                claims.push(patch_metadata(object, metadata).into());
            }
            Claim::Foreign => {}
        }
    }
    (owned, claims)
}

/// Lets a pod go that is counted, or need not be.
fn untrack(pod: &JobPod<'_>) -> PlannedRequest {
    patch_metadata(pod.view.object, json!({"finalizers": pod.other_finalizers()})).into()
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let mut job: Job = caches.typed(&item.key)?;
    let uid = job.metadata.uid.as_deref()?;
    let mut entries = caches.of(&PODS).owned_by(uid);
    // Who did not choose its selector itself knows its pods by its own identity.
    let chosen = job.spec.as_ref().and_then(|spec| spec.manual_selector) == Some(true);
    let may_fit = |pod: &Cached| chosen || pod.object.header().label(labels::CONTROLLER_UID) == Some(uid);
    entries.extend(caches.orphan_pods(&item.key.namespace).into_iter().filter(may_fit));
    let pods = pods::decode(&entries);
    // The API lets nobody correct a start time, so the deadline makes up for one in the future.
    if let Some(start) = job.status.as_ref().and_then(|status| status.start_time.as_ref())
        && let Some(seconds) = job.spec.as_mut().and_then(|spec| spec.active_deadline_seconds.as_mut())
    {
        *seconds = seconds.saturating_sub(wall_clock::skew(context, item, start.0).as_secs());
    }
    Some(reconcile(&View { job: &job, pods: &pods, now: context.now, seed: context.seed }))
}

/// A pod wakes its Job; an orphan that is new or was relabelled wakes those that may adopt it.
fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    controller_of(occurrence, KIND, &JOBS, wake);
    wake_adopters(occurrence, &JOBS, &|entry| label_selector(&decode::<Job>(entry)?.spec?.selector?), wake);
}

#[cfg(test)]
mod tests;
