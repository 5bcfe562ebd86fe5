//! The binder: pairs PersistentVolumeClaims with PersistentVolumes, asks provisioners for new volumes, and reclaims released ones.
//!
//! A binding has two halves, written in this order: the volume's `claimRef`, then the claim's `volumeName`. Every write is
//! conditional on the version that was read, so the store lets only one claim have a volume, however stale the caches are.
//!
//! There are three kinds of keys. A storage class hands out its available volumes to all its waiting claims at once, so that
//! workers never compete for a volume. A claim completes its binding or says why it waits. A volume follows its claim's life.

use apimachinery::view::{Unstructured, View as _};
use client::storage::{Claim, Volume, WAIT_FOR_FIRST_CONSUMER};
use client::{Key, Resource};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use crate::framework::caches::decode;
use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, STORAGE_CLASSES};
use crate::framework::caches::storage::{claim_of, volume_of};
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Controller, Occurrence, Waker, Watch, itself};
use crate::meta::at_revision;

mod binding;
mod claim;
mod recycler;
mod volume;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "persistent_volume",
    component: "persistentvolume-controller",
    workers: 16,
    watches: &[
        Watch::of(PERSISTENT_VOLUME_CLAIMS, of_claim),
        Watch::of(PERSISTENT_VOLUMES, of_volume),
        Watch::of(STORAGE_CLASSES, of_class),
        Watch::of(PODS, recycler::of_pod),
    ],
    reconcile: |context, item| match &item.resource {
        resource if *resource == PERSISTENT_VOLUME_CLAIMS => claim::reconcile(context, &item.key),
        resource if *resource == PERSISTENT_VOLUMES => volume::reconcile(context, &item.key),
        _ => Some(hand_out(context, &item.key.name)),
    },
};

/// On a volume: the provisioner that created it, and deletes it.
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// What the names of Kubernetes' former built-in provisioners begin with.
const IN_TREE: &str = "kubernetes.io/";

/// Reserves a volume for each waiting claim of a class, the oldest claim first.
fn hand_out(context: &Context<'_>, class: &str) -> Plan {
    let (mut plan, mut pool) = (Plan::default(), context.caches.available_volumes(class));
    if pool.is_empty() || storage_class(context, class).as_ref().is_some_and(waits_for_consumer) {
        return plan;
    }
    let pending = context.caches.pending_claims(class);
    let pending = pending.iter().filter_map(|entry| decode::<PersistentVolumeClaim>(entry));
    let mut claims: Vec<_> =
        pending.map(|object| (Claim::new(&object), object.metadata.creation_timestamp.map(|time| time.0))).collect();
    claims.sort_by_key(|(claim, created)| (*created, claim.revision));
    let mut requests = Vec::new();
    for (claim, _) in claims {
        if binding::reserved_for(context, &claim).is_none()
            && let Some(volume) = pool.take(&claim)
        {
            requests.push(binding::reserve(context, &volume.object.header().name, volume.object.revision(), &claim));
        }
    }
    plan.together(requests);
    plan
}

fn storage_class(context: &Context<'_>, name: &str) -> Option<StorageClass> {
    context.caches.typed(&Key::new("", name))
}

fn waits_for_consumer(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some(WAIT_FOR_FIRST_CONSUMER)
}

/// A patch of an object, or of its status, if it is still at that revision.
fn patch(resource: Resource, key: Key, revision: i64, patch: Value) -> Action {
    let subresource = if Unstructured::of(&patch).status().is_set() { "status" } else { "" };
    Action::Patch { resource, key, subresource, patch: at_revision(patch, Some(&revision.to_string())) }
}

fn patch_claim(claim: &Claim, change: Value) -> Action {
    patch(PERSISTENT_VOLUME_CLAIMS, claim.key.clone(), claim.revision, change)
}

fn patch_volume(volume: &Volume, change: Value) -> Action {
    patch(PERSISTENT_VOLUMES, Key::new("", &*volume.name), volume.revision, change)
}

/// The status of a volume that enters a phase.
fn phase(context: &Context<'_>, phase: &str, message: Option<&str>) -> Value {
    json!({"status": {"phase": phase, "message": message, "lastPhaseTransitionTime": Time(context.now)}})
}

fn of_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    itself(occurrence, wake);
    wake.all(PERSISTENT_VOLUMES, occurrence.caches.volumes_claimed_by(occurrence.key));
    if let Some(claim) = occurrence.after.and_then(|entry| claim_of(entry)).filter(|claim| claim.volume.is_empty()) {
        wake.named(STORAGE_CLASSES, claim.request.class.as_str());
    }
}

fn of_volume(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    itself(occurrence, wake);
    wake.all(
        PERSISTENT_VOLUME_CLAIMS,
        occurrence.caches.naming_volume(&PERSISTENT_VOLUME_CLAIMS, &occurrence.key.name),
    );
    let [before, after] = [occurrence.before, occurrence.after].map(|entry| volume_of(entry?));
    if let Some(volume) = after.as_ref().filter(|volume| volume.is_available()) {
        wake.named(STORAGE_CLASSES, volume.offer.class.as_str());
    }
    let kept = after.as_ref().filter(|volume| !volume.deleting).and_then(|volume| volume.claim.as_ref());
    if let Some(lost) = before.as_ref().and_then(|volume| volume.claim.as_ref()).filter(|lost| Some(*lost) != kept) {
        // A claim that has lost its reservation looks for another volume.
        let claim = occurrence.caches.get(&PERSISTENT_VOLUME_CLAIMS, &lost.key).and_then(|entry| claim_of(&entry));
        if let Some(claim) = claim {
            wake.named(STORAGE_CLASSES, claim.request.class.as_str());
        }
    }
    for claim in [before, after].into_iter().filter_map(|volume| volume?.claim) {
        wake.key(PERSISTENT_VOLUME_CLAIMS, claim.key);
    }
}

/// Claims without a class are woken too: this one may be the new default.
fn of_class(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    itself(occurrence, wake);
    wake.all(
        PERSISTENT_VOLUME_CLAIMS,
        [&*occurrence.key.name, ""].into_iter().flat_map(|class| occurrence.caches.pending_claims(class)),
    );
}

#[cfg(test)]
mod tests;
