//! The Job controller: runs pods until enough have succeeded or too many have failed.
//!
//! **Every pod is counted exactly once.** It has a finalizer until its result is in the Job's status. Counting takes
//! three writes: the UIDs of finished pods are added to `status.uncountedTerminatedPods`, then their finalizers are
//! removed, then the UIDs are turned into counts. After a crash, the list and the finalizers show which writes are
//! left. The status is written only at the revision that was read.
//!
//! A Job's outcome is announced (`SuccessCriteriaMet`, `FailureTarget`) before its pods are deleted, and becomes final
//! (`Complete`, `Failed`) when the last one is gone and counted. Rules, numbers and messages are upstream's, except
//! that the failure [`backoff`] is stored, and survives a leader change.

use client::Key;
use client::matching::label_selector;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use serde_json::json;

use crate::framework::caches::resources::{JOBS, NAMESPACES, PODS};
use crate::framework::caches::{Cached, decode};
use crate::framework::plan::{Plan, PlannedRequest};
use crate::framework::{Context, Controller, Item, Occurrence, Verb, Waker, Watch, controller_of, itself};
use crate::meta;
use crate::shared::pod_control::{Claim, Owner, patch_metadata, reassign, wake_adopters};
use crate::shared::wall_clock;

mod backoff;
mod conditions;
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

pub(crate) use conditions::finished;
use facts::Facts;
pub use pods::JobPod;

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
        Watch::of(NAMESPACES, of_namespace),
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
    /// Whether its namespace is being deleted, so that no pod can be created.
    pub is_namespace_terminating: bool,
    /// Whether the last write of its status was refused.
    pub is_status_refused: bool,
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let job = view.job;
    let (Some(spec), status) = (job.spec.as_ref(), job.status.clone().unwrap_or_default()) else { return plan };
    if spec.managed_by.as_deref().is_some_and(|manager| manager != MANAGER) {
        return plan;
    }
    if finished(&status).is_some() {
        return Plan::of(view.pods.iter().filter(|pod| controls(job, pod)).map(untrack));
    }

    let (owned, claims) = claim(view, spec);
    if !claims.is_empty() {
        reassign(&mut plan, JOBS, &view.job.metadata, claims);
        return plan;
    }
    advance(view, &Facts::new(view, spec, &status, owned))
}

/// Writes the status, and then creates, deletes and releases pods, each independently of the others.
fn advance(view: &View<'_>, facts: &Facts<'_>) -> Plan {
    let mut outcome = outcome::decide(facts);
    let mut moves = manage::Moves::default();
    if outcome.is_some() {
        moves.abort.clone_from(&facts.active);
    } else {
        if facts.job.metadata.deletion_timestamp.is_none() {
            moves = manage::moves(facts);
        }
        outcome = outcome::completed(facts);
    }

    let mut plan = Plan::default();
    let tracking = tracking::track(facts, outcome.as_ref());
    status::report(&mut plan, facts, &tracking, outcome.as_ref());
    if outcome.is_none() {
        plan.wake_after = moves.wait.into_iter().chain(facts.deadline()).min();
    }

    // A pod's result and the Job's outcome must be stored before the pods that show them go.
    plan.branch(Plan::of(tracking.removals.iter().copied().map(untrack)));
    plan.branch(Plan::of(moves.abort.iter().map(|pod| owner(facts.job).delete(&pod.view))));

    // A conflict of the status shows that the cached counts are outdated, and finished work could run again. A refusal does not.
    let scaling = manage::scale(facts, &moves);
    if view.is_status_refused {
        plan.independent(scaling);
    } else {
        plan.branch(scaling);
    }
    plan
}

fn controls(job: &Job, pod: &JobPod<'_>) -> bool {
    let is_neighbour = job.metadata.namespace.as_deref() == Some(&*pod.view.object.header().namespace);
    is_neighbour && meta::controller_uid(pod.view.object) == job.metadata.uid.as_deref()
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
            // A Job that is being deleted releases no relabelled pod, but must still remove its finalizer.
            Claim::Foreign if controls(view.job, pod) => owned.push(pod),
            Claim::Foreign => {}
        }
    }
    (owned, claims)
}

/// Lets a pod go that is counted, or need not be.
fn untrack(pod: &JobPod<'_>) -> Plan {
    let patch = || patch_metadata(pod.view.object, json!({"finalizers": pod.other_finalizers()}));
    Plan::of(pod.is_tracked().then(patch))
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

    let namespace = caches.get(&NAMESPACES, &Key::new("", item.key.namespace.clone()));
    Some(reconcile(&View {
        job: &job,
        pods: &pods,
        now: context.now,
        seed: context.seed,
        is_namespace_terminating: namespace.is_some_and(|namespace| namespace.object.header().deleting),
        is_status_refused: context.last_failures.of(Verb::UpdateStatus, &JOBS).is_some(),
    }))
}

/// A namespace that is being deleted wakes its Jobs.
fn of_namespace(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.both().any(|namespace| namespace.object.header().deleting) {
        wake.all(JOBS, occurrence.caches.of(&JOBS).in_namespace(&occurrence.key.name));
    }
}

/// A pod wakes its Job; an orphan that is new or was relabelled wakes those that may adopt it.
fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    controller_of(occurrence, KIND, &JOBS, wake);
    wake_adopters(occurrence, &JOBS, &|entry| label_selector(&decode::<Job>(entry)?.spec?.selector?), wake);
}

#[cfg(test)]
mod tests;
