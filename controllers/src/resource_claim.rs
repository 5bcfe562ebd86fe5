//! ResourceClaims: makes them from templates, reserves them for pods that came to their node without the scheduler, and takes back
//! what pods that have ended held.

use std::time::Duration;

use client::Key;
use client::resource_claims::{FINALIZER, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS};
use k8s_openapi::api::resource::v1::ResourceClaim;
use serde_json::{Value, json};

use crate::framework::caches::devices::{consumers, is_allocated, may_have_claims};
use crate::framework::caches::resources::PODS;
use crate::framework::caches::{Cached, Caches, Digest, decode};
use crate::framework::plan::{Action, Deletion, Plan};
use crate::framework::{Context, Controller, Occurrence, Waker, Watch, itself};
use crate::meta::at_revision;

mod pods;

/// The scheduler adds the finalizer a moment before the allocation.
const FINALIZER_GRACE: Duration = Duration::from_secs(2);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "resource_claim",
    component: "resource_claim",
    workers: 2,
    watches: &[
        Watch::of(PODS, of_pod),
        Watch::of(RESOURCE_CLAIMS, of_claim),
        Watch::of(RESOURCE_CLAIM_TEMPLATES, of_template),
    ],
    reconcile: |context, item| {
        if item.resource == PODS { pods::reconcile(context, &item.key) } else { reconcile(context, &item.key) }
    },
};

/// Whether the pod will never use a device again.
fn is_done(pod: &Cached) -> bool {
    let Digest::Pod(digest) = &pod.projection else { return false };
    digest.is_finished() || (digest.deletion.is_some() && digest.node.is_empty())
}

fn pod_with_uid(caches: &Caches, key: &Key, uid: &str) -> Option<Cached> {
    caches.get(&PODS, key).filter(|pod| *pod.object.header().uid == *uid)
}

/// A patch of a claim that holds for this revision of it only.
fn patch(claim: &Cached, subresource: &'static str, patch: Value) -> Action {
    let patch = at_revision(patch, Some(&claim.object.revision().to_string()));
    Action::Patch { resource: RESOURCE_CLAIMS, key: Key::of(&claim.object), subresource, patch }
}

/// One write at a time: each wakes the claim again.
fn reconcile(context: &Context<'_>, key: &Key) -> Option<Plan> {
    let entry = context.caches.get(&RESOURCE_CLAIMS, key)?;
    let claim: ResourceClaim = decode(&entry)?;
    let (header, mut plan) = (entry.object.header(), Plan::default());
    let (mut remaining, mut unknown) = (Vec::new(), Vec::new());
    for consumer in consumers(&claim) {
        let is_pod = consumer.resource == "pods" && consumer.api_group.as_deref().is_none_or(str::is_empty);
        let pod = Key::new(key.namespace.clone(), consumer.name.as_str());
        match pod_with_uid(context.caches, &pod, &consumer.uid) {
            _ if !is_pod => remaining.push(consumer),
            Some(known) if is_done(&known) => {}
            Some(_) => remaining.push(consumer),
            // The cache may not show a new pod yet.
            None => unknown.push(Action::confirm_absent(PODS, pod, Some(consumer.uid.clone()))),
        }
    }
    plan.together(unknown);
    let mut finalizers = claim.metadata.finalizers.clone().unwrap_or_default();
    let is_protected = finalizers.iter().any(|finalizer| finalizer == FINALIZER);
    let has_lost_some = remaining.len() < consumers(&claim).len();
    if remaining.is_empty() && is_protected && is_allocated(&claim) && (has_lost_some || header.deleting) {
        plan.request(patch(
            &entry,
            "status",
            json!({"status": {"allocation": null, "devices": null, "reservedFor": null}}),
        ));
    } else if has_lost_some {
        plan.request(patch(&entry, "status", json!({"status": {"reservedFor": remaining}})));
    } else if remaining.is_empty() && !header.deleting && has_done_owner(context.caches, &entry) {
        plan.request(Deletion::new(RESOURCE_CLAIMS, &*entry.object, "its pod has ended"));
    } else if is_protected && !is_allocated(&claim) {
        let left = FINALIZER_GRACE.saturating_sub(context.elapsed_since(entry.received));
        if header.deleting || left.is_zero() {
            finalizers.retain(|finalizer| finalizer != FINALIZER);
            plan.request(patch(&entry, "", json!({"metadata": {"finalizers": finalizers}})));
        } else {
            plan.wake(left);
        }
    }
    Some(plan)
}

/// The claims of a pod that is gone are left to the garbage collector.
fn has_done_owner(caches: &Caches, claim: &Cached) -> bool {
    let header = claim.object.header();
    header.owner_references.iter().filter(|owner| owner.controller).any(|owner| {
        pod_with_uid(caches, &Key::new(&*header.namespace, &*owner.name), &owner.uid).is_some_and(|pod| is_done(&pod))
    })
}

fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.after.is_some_and(|pod| may_have_claims(pod)) {
        itself(occurrence, wake);
    }
    // A pod's extended resources can have a claim too, which its spec does not show.
    let Some(before) = occurrence.before else { return };
    let uid = &before.object.header().uid;
    if occurrence.after.is_none_or(|after| is_done(after) || after.object.header().uid != *uid) {
        let owned = occurrence.caches.of(&RESOURCE_CLAIMS).owned_by(uid);
        wake.all(RESOURCE_CLAIMS, occurrence.caches.resource_claims_reserved_for(uid).iter().chain(&owned));
    }
}

/// The pods that share a claim are not woken for each other's reservations.
fn of_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    itself(occurrence, wake);
    let [before, after] = [occurrence.before, occurrence.after].map(|entry| {
        let claim: ResourceClaim = decode(entry?)?;
        Some((is_allocated(&claim), claim.metadata.uid))
    });
    if before != after {
        wake.all(PODS, occurrence.caches.pods_naming_resource_claim(occurrence.key));
    }
}

fn of_template(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.all(PODS, occurrence.caches.pods_naming_claim_template(occurrence.key));
}

#[cfg(test)]
mod tests;
