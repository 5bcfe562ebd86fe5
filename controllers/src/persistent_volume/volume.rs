//! What the binder does for a volume: keeps its phase, and applies its reclaim policy when its claim is gone.

use client::storage::BOUND_BY_CONTROLLER;
use client::{Key, csi_translation};
use serde_json::json;

use super::binding::VolumeView;
use super::{IN_TREE, PROVISIONED_BY, patch_volume, phase, recycler};
use crate::framework::Context;
use crate::framework::caches::resources::PERSISTENT_VOLUME_CLAIMS;
use crate::framework::caches::storage::claim_of;
use crate::framework::plan::{Action, Plan, PlannedRequest, Precondition, warning};

/// On a volume of an in-tree provisioner: the CSI driver that deletes it.
const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";
const NOT_DELETABLE: &str = "no deletable volume plugin matched: no provisioner created this volume, so none can delete it. \
                             Remove its data yourself and delete the PersistentVolume, or set its reclaim policy to Retain";

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Option<Plan> {
    let volume = VolumeView::named(context, &key.name)?;
    let (mut plan, facts) = (Plan::default(), &volume.facts);
    if let Some(plan) = recycler::stop_if_outdated(context, &volume) {
        return Some(plan);
    }
    let driver = volume.annotation(PROVISIONED_BY).and_then(csi_translation::driver_of_provisioner);
    if driver.is_some() && volume.annotation(MIGRATED_TO) != driver {
        plan.request(patch_volume(facts, json!({"metadata": {"annotations": {MIGRATED_TO: driver}}})));
        return Some(plan);
    }
    let Some(reference) = facts.claim.as_ref().filter(|reference| !reference.uid.is_empty()) else {
        if facts.phase != "Available" {
            plan.request(patch_volume(facts, phase(context, "Available", None)));
        }
        return Some(plan);
    };
    let entry = context.caches.get(&PERSISTENT_VOLUME_CLAIMS, &reference.key);
    let Some(entry) = entry.filter(|entry| *entry.object.header().uid == *reference.uid) else {
        // Data is deleted on the strength of this, so the store itself must say that the claim is gone.
        let (key, uid) = (reference.key.clone(), Some(reference.uid.clone()));
        let is_named = !key.namespace.is_empty() && !key.name.is_empty();
        let gone = is_named.then_some(Precondition::Absent { resource: PERSISTENT_VOLUME_CLAIMS, key, uid });
        return Some(release(context, &volume, gone));
    };
    let claim = claim_of(&entry)?;
    if claim.volume.is_empty() || claim.volume == facts.name {
        // The claim's reconcile completes the binding.
        return Some(plan);
    }
    // The claim has got another volume, and has never used this one.
    if volume.annotation(PROVISIONED_BY).is_some() && policy(&volume) == "Delete" {
        return Some(release(context, &volume, None));
    }
    plan.request(unbind(&volume));
    Some(plan)
}

pub(super) fn policy(volume: &VolumeView) -> &str {
    volume.object.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()).unwrap_or("Retain")
}

/// Frees the volume. One that a user has reserved stays reserved for that name.
pub(super) fn unbind(volume: &VolumeView) -> Action {
    let change = match volume.annotation(BOUND_BY_CONTROLLER) {
        Some(_) => json!({"metadata": {"annotations": {BOUND_BY_CONTROLLER: null}}, "spec": {"claimRef": null}}),
        None => json!({"spec": {"claimRef": {"uid": null}}}),
    };
    patch_volume(&volume.facts, change)
}

fn release(context: &Context<'_>, volume: &VolumeView, gone: Option<Precondition>) -> Plan {
    let (mut plan, facts) = (Plan::default(), &volume.facts);
    let is_released = match (&*facts.phase, policy(volume)) {
        ("Released", _) => true,
        ("Failed", "Delete") => !has_deleter(volume),
        ("Failed", policy) => policy == "Recycle",
        _ => false,
    };
    if !is_released {
        if let Some(gone) = gone {
            plan.request(Action::Confirm(gone));
        }
        plan.request(patch_volume(facts, phase(context, "Released", None)));
        return plan;
    }
    match policy(volume) {
        "Delete" if !has_deleter(volume) => fail(context, volume, "VolumeFailedDelete", NOT_DELETABLE),
        "Recycle" => recycler::recycle(context, volume, gone),
        _ => plan,
    }
}

/// Whether a provisioner deletes the volume once it is released.
fn has_deleter(volume: &VolumeView) -> bool {
    volume.annotation(MIGRATED_TO).is_some()
        || volume.annotation(PROVISIONED_BY).is_some_and(|provisioner| !provisioner.starts_with(IN_TREE))
        || volume.object.spec.as_ref().is_some_and(|spec| spec.csi.is_some())
}

/// Gives the volume the phase Failed, once.
pub(super) fn fail(context: &Context<'_>, volume: &VolumeView, reason: &str, message: &str) -> Plan {
    let mut plan = Plan::default();
    let said = volume.object.status.as_ref().and_then(|status| status.message.as_deref());
    if volume.facts.phase != "Failed" || said != Some(message) {
        let action = patch_volume(&volume.facts, phase(context, "Failed", Some(message)));
        plan.request(PlannedRequest::from(action).say(warning(&volume.reference(), reason, message)));
    }
    plan
}
