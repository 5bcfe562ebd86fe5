//! Removes the tracking finalizer from pods that no Job controls.

use apimachinery::stored::OwnerReference;
use client::Key;

use super::{KIND, labels, pods, untrack};
use crate::framework::caches::resources::{JOBS, PODS};
use crate::framework::caches::{Cached, Caches, mentions};
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Item, Occurrence, Waker};

fn controller(pod: &Cached) -> Option<&OwnerReference> {
    pod.object.header().owner_references.iter().find(|owner| owner.controller)
}

fn job_key(pod: &Cached, job: &OwnerReference) -> Key {
    Key::new(&*pod.object.header().namespace, &*job.name)
}

/// Whether the pod has no controller, or a Job that the cache lacks. Another kind of controller may use the finalizer itself.
fn is_orphan(caches: &Caches, pod: &Cached) -> bool {
    let Some(owner) = controller(pod) else { return mentions(pod, labels::TRACKING) };
    let is_job = &*owner.kind == KIND && owner.api_version.starts_with("batch/");
    is_job && caches.get(&JOBS, &job_key(pod, owner)).is_none_or(|job| job.object.header().uid != owner.uid)
}

/// Removes an orphan's finalizer. A Job that adopts the pod adds it again.
pub(super) fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let entry = context.caches.get(&PODS, &item.key).filter(|pod| is_orphan(context.caches, pod))?;
    let pod = pods::decode(std::slice::from_ref(&entry)).pop().filter(|pod| pod.is_tracked())?;

    let mut plan = Plan::default();
    if let Some(job) = controller(&entry) {
        // The cache of Jobs may lag behind that of pods.
        plan.request(Action::confirm_absent(JOBS, job_key(&entry, job), Some(job.uid.to_string())));
    }
    plan.branch(untrack(&pod));
    Some(plan)
}

/// An orphan wakes itself.
pub(super) fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.after.is_some_and(|pod| is_orphan(occurrence.caches, pod)) {
        wake.key(PODS, occurrence.key.clone());
    }
}

/// A Job that goes wakes the pods that it leaves.
pub(super) fn of_gone_job(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let Some(before) = occurrence.before else { return };
    let uid = &before.object.header().uid;
    if occurrence.after.is_some_and(|after| after.object.header().uid == *uid) {
        return;
    }
    wake.all(PODS, occurrence.caches.of(&PODS).owned_by(uid));
}
