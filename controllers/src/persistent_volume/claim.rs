//! What the binder does for a claim: binds it, has a volume provisioned for it, or says why it waits or is lost.

use std::time::Duration;

use apimachinery::facts::class::{default_among, is_default_storage_class};
use client::event_recorder::Event;
use client::storage::{Claim, NO_PROVISIONER, annotation, size_text};
use client::{Key, csi_translation};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::json;

use super::binding::{ClaimView, VolumeView, bind, reserved_for};
use super::{IN_TREE, patch_claim, patch_volume, recycler, storage_class, waits_for_consumer};
use crate::framework::Context;
use crate::framework::caches::resources::{PERSISTENT_VOLUMES, STORAGE_CLASSES};
use crate::framework::caches::storage::volume_of;
use crate::framework::caches::{Digest, decode};
use crate::framework::plan::{Action, Plan, PlannedRequest, normal, warning};

/// On a claim: the provisioner that is to create its volume. Provisioners read one or the other.
const PROVISIONER: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// A waiting claim's Event is repeated this often, so that it does not expire.
const REPEAT: Duration = Duration::from_secs(60);
/// A volume that suits the claim may go to an older claim.
const RECHECK: Duration = Duration::from_secs(1);
/// The most classes or pods that an Event lists.
const NAMES_MAX: usize = 10;

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Option<Plan> {
    let object: PersistentVolumeClaim = context.caches.typed(key)?;
    let claim = ClaimView { facts: Claim::new(&object), object };
    Some(match (claim.facts.bind_completed, claim.facts.volume.is_empty()) {
        (true, _) => keep_bound(context, &claim),
        (false, false) => bind_named(context, &claim),
        (false, true) => find_volume(context, &claim),
    })
}

fn waiting(event: Event) -> Plan {
    Plan { events: vec![event], wake_after: Some(REPEAT), ..Plan::default() }
}

/// A claim that has been bound stays so, unless its volume is gone or belongs to another.
fn keep_bound(context: &Context<'_>, claim: &ClaimView) -> Plan {
    let (mut plan, name) = (Plan::default(), &*claim.facts.volume);
    let (reason, message) = match VolumeView::named(context, name) {
        Some(volume) if volume.facts.claim.is_none() || volume.facts.is_for(&claim.facts) => {
            return bind_unless_recycling(context, claim, &volume);
        }
        _ if claim.facts.phase == "Lost" => return plan,
        Some(volume) => {
            plan.request(patch_volume(&volume.facts, json!({})));
            ("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly")
        }
        None if name.is_empty() => {
            ("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!")
        }
        None => {
            plan.request(Action::confirm_absent(PERSISTENT_VOLUMES, Key::new("", name), None));
            ("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!")
        }
    };
    let status = json!({"phase": "Lost", "accessModes": null, "capacity": null});
    let lose = patch_claim(&claim.facts, json!({"status": status}));
    plan.request(PlannedRequest::from(lose).say(warning(&claim.reference(), reason, message)));
    plan
}

/// A volume whose recycler has not ended could still be erased.
fn bind_unless_recycling(context: &Context<'_>, claim: &ClaimView, volume: &VolumeView) -> Plan {
    if recycler::pod_of(context, volume).is_some() {
        return Plan::wait(RECHECK);
    }
    bind(context, claim, volume)
}

/// A user has named the claim's volume.
fn bind_named(context: &Context<'_>, claim: &ClaimView) -> Plan {
    let name = &claim.facts.volume;
    let refuse = |reason: &str, message: String| waiting(warning(&claim.reference(), reason, message));
    let Some(volume) = VolumeView::named(context, name) else {
        return refuse(
            "FailedBinding",
            format!("volume {name:?} does not exist. Create it, or create the claim without volumeName"),
        );
    };
    match (&volume.facts.claim, volume.facts.mismatch(&claim.facts)) {
        (Some(_), _) if !volume.facts.is_for(&claim.facts) => {
            let mut message = format!("volume {name:?} already bound to a different claim.");
            if volume.facts.phase == "Released" {
                message += " That claim is gone: to reuse the volume with its data, remove the volume's spec.claimRef";
            }
            refuse("FailedBinding", message)
        }
        (None, Some(why)) => {
            let mut message = format!("Cannot bind to requested volume {name:?}: {why}");
            if volume.facts.offer.class != claim.facts.request.class {
                message += &format!(". Create the claim with storageClassName: {:?}", volume.facts.offer.class);
            }
            refuse("VolumeMismatch", message)
        }
        (None, None) if claim.facts.deleting => Plan::default(),
        _ => bind_unless_recycling(context, claim, &volume),
    }
}

fn find_volume(context: &Context<'_>, claim: &ClaimView) -> Plan {
    let (mut plan, facts) = (Plan::default(), &claim.facts);
    let name = &*facts.request.class;
    let class = storage_class(context, name);
    let delayed = class.as_ref().is_some_and(waits_for_consumer);
    // The pool is read first: a volume that has just left it for this claim is then found among the reserved ones.
    let mut pool = context.caches.available_volumes(name);
    let has_match = !delayed && pool.take(facts).is_some();
    if let Some(volume) = reserved_for(context, facts) {
        return bind_unless_recycling(context, claim, &volume);
    }
    if facts.deleting {
        return plan;
    }
    if has_match {
        plan.wake(RECHECK);
        return plan;
    }
    if let Some(default) = facts.wants_default_class.then(|| default_class(context)).flatten() {
        plan.request(patch_claim(facts, json!({"spec": {"storageClassName": default}})));
        return plan;
    }
    let advice = || match pool.largest().filter(|largest| *largest < facts.request.bytes) {
        Some(largest) => {
            format!("the largest available volume has {}: request less, or create a larger one", size_text(largest))
        }
        None => format!("create a PersistentVolume with storageClassName {name:?} that matches the claim"),
    };
    let about = claim.reference();
    plan = match class {
        Some(_) if delayed && facts.selected_node.is_none() => waiting(waiting_for_pod(context, claim)),
        Some(class) => provision(claim, &class, &advice()),
        None if name.is_empty() => {
            let what = "no persistent volumes available for this claim and no storage class is set";
            waiting(normal(&about, "FailedBinding", format!("{what}. {}, or {}", other_classes(context), advice())))
        }
        None => {
            let what = format!("storageclass.storage.k8s.io {name:?} not found");
            waiting(warning(
                &about,
                "ProvisioningFailed",
                format!("{what}. {}, or {}", other_classes(context), advice()),
            ))
        }
    };
    plan.events.extend(unsuitable_reservations(context, claim));
    plan
}

/// Says why the volumes that are reserved for the claim are not bound to it.
fn unsuitable_reservations(context: &Context<'_>, claim: &ClaimView) -> Vec<Event> {
    let entries = context.caches.volumes_claimed_by(&claim.facts.key);
    let volumes = entries.iter().filter_map(|entry| volume_of(entry)).filter(|volume| volume.is_for(&claim.facts));
    let events = volumes.filter_map(|volume| {
        let message = format!("Cannot bind PersistentVolume {:?}: {}", volume.name, volume.mismatch(&claim.facts)?);
        Some(warning(&claim.reference(), "VolumeMismatch", message))
    });
    events.collect()
}

fn other_classes(context: &Context<'_>) -> String {
    let classes = context.caches.of(&STORAGE_CLASSES).list();
    let names: Vec<&str> = classes.iter().take(NAMES_MAX).map(|class| &*class.object.header().name).collect();
    if names.is_empty() {
        return "Create a StorageClass".to_owned();
    }
    format!("Create the claim again with a class that exists ({})", names.join(", "))
}

/// The newest class that is marked as the default, as the admission plugin chooses it.
fn default_class(context: &Context<'_>) -> Option<String> {
    let entries = context.caches.of(&STORAGE_CLASSES).list();
    let classes = entries.iter().filter_map(|entry| decode::<StorageClass>(entry));
    let marked = classes.filter(|class| is_default_storage_class(|key| annotation(&class.metadata, key)));
    default_among(marked.filter_map(|class| Some((class.metadata.creation_timestamp, class.metadata.name?))))
}

fn waiting_for_pod(context: &Context<'_>, claim: &ClaimView) -> Event {
    let pods = context.caches.pods_using_claim(&claim.facts.key);
    let live = pods.iter().filter_map(|entry| match &entry.projection {
        Digest::Pod(digest) if digest.is_active() => Some((&*entry.object.header().name, digest.node.is_empty())),
        _ => None,
    });
    let (unscheduled, placed): (Vec<_>, Vec<_>) = live.partition(|(_, unscheduled)| *unscheduled);
    let names: Vec<&str> = unscheduled.iter().take(NAMES_MAX).map(|(name, _)| *name).collect();
    let about = claim.reference();
    match (names.as_slice(), placed.first()) {
        ([], None) => normal(&about, "WaitForFirstConsumer", "waiting for first consumer to be created before binding"),
        ([], Some((pod, _))) => {
            let fix =
                "Only the scheduler binds this class: create the pod again, with nodeSelector in place of nodeName";
            warning(&about, "WaitForFirstConsumer", format!("pod {pod} has its node already. {fix}"))
        }
        ([name], _) => normal(&about, "WaitForPodScheduled", format!("waiting for pod {name} to be scheduled")),
        _ => normal(&about, "WaitForPodScheduled", format!("waiting for pods {} to be scheduled", names.join(","))),
    }
}

/// Asks the class's provisioner for a volume. `advice` is for a class that has none.
fn provision(claim: &ClaimView, class: &StorageClass, advice: &str) -> Plan {
    let provisioner = csi_translation::driver_of_provisioner(&class.provisioner).unwrap_or(&class.provisioner);
    let fail = |message: String| waiting(warning(&claim.reference(), "ProvisioningFailed", message));
    if provisioner == NO_PROVISIONER {
        return fail(format!("the class has no provisioner; {advice}"));
    }
    if provisioner.starts_with(IN_TREE) {
        return fail(format!(
            "no volume plugin matched name: {provisioner}. Use a class of the storage system's CSI driver"
        ));
    }
    if PROVISIONER.iter().any(|key| annotation(&claim.object.metadata, key) != Some(provisioner)) {
        let annotations = serde_json::Map::from_iter(PROVISIONER.map(|key| (key.to_owned(), json!(provisioner))));
        return Plan::of([patch_claim(&claim.facts, json!({"metadata": {"annotations": annotations}}))]);
    }
    let message = format!(
        "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the system \
         administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered."
    );
    waiting(normal(&claim.reference(), "ExternalProvisioning", message))
}
