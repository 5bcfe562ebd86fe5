//! Which volumes the attach controller looks at when an object changes.

use client::Key;
use client::storage::{CsiVolume, annotation};
use k8s_openapi::api::storage::v1::VolumeAttachment;

use super::view::{NodeState, node_of};
use crate::framework::caches::resources::{PERSISTENT_VOLUMES, VOLUME_ATTACHMENTS};
use crate::framework::caches::storage::{ATTACHED_VOLUME, claims_of, inline_disks_of, pod_with_storage, volume_of};
use crate::framework::caches::{Cached, Caches, decode};
use crate::framework::{Occurrence, Waker};

fn wake_volume(volume: &Cached, wake: &mut Waker<'_>) {
    if let Some(csi) = volume_of(volume).and_then(|volume| volume.attached_as) {
        wake.named(VOLUME_ATTACHMENTS, csi.unique_name());
    }
}

fn wake_claim(caches: &Caches, claim: &Key, wake: &mut Waker<'_>) {
    for volume in caches.volumes_claimed_by(claim) {
        wake_volume(&volume, wake);
    }
}

fn wake_pod(caches: &Caches, entry: &Cached, wake: &mut Waker<'_>) {
    let Some(pod) = pod_with_storage(entry) else { return };
    for claim in claims_of(&pod) {
        wake_claim(caches, &claim, wake);
    }
    for csi in inline_disks_of(&pod).filter_map(|disk| CsiVolume::of(&disk)) {
        wake.named(VOLUME_ATTACHMENTS, csi.unique_name());
    }
}

fn wake_attachment(caches: &Caches, entry: &Cached, wake: &mut Waker<'_>) {
    let Some(attachment) = decode::<VolumeAttachment>(entry) else { return };
    if let Some(volume) = annotation(&attachment.metadata, ATTACHED_VOLUME) {
        wake.named(VOLUME_ATTACHMENTS, volume);
    } else if let Some(name) = attachment.spec.source.persistent_volume_name
        && let Some(volume) = caches.named(&PERSISTENT_VOLUMES, name)
    {
        wake_volume(&volume, wake);
    }
}

/// The identity and the node of a pod that needs its volumes.
fn placement(pod: Option<&Cached>) -> Option<(&str, &str)> {
    let pod = pod?;
    Some((&*pod.object.header().uid, node_of(pod)?))
}

pub(super) fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if placement(occurrence.before) != placement(occurrence.after) {
        for pod in occurrence.both().filter(|pod| node_of(pod).is_some()) {
            wake_pod(occurrence.caches, pod, wake);
        }
    }
}

pub(super) fn of_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake_claim(occurrence.caches, occurrence.key, wake);
}

pub(super) fn of_volume(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for volume in occurrence.both() {
        wake_volume(volume, wake);
    }
}

pub(super) fn of_attachment(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for attachment in occurrence.both() {
        wake_attachment(occurrence.caches, attachment, wake);
    }
}

pub(super) fn of_driver(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for volume in occurrence.caches.csi_volumes_of(&occurrence.key.name) {
        wake.named(VOLUME_ATTACHMENTS, volume);
    }
}

pub(super) fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let (caches, name) = (occurrence.caches, &occurrence.key.name);
    let [before, after] = [occurrence.before, occurrence.after]
        .map(|entry| NodeState::of(entry?).map(|node| NodeState { revision: 0, ..node }));
    if before == after {
        return;
    }
    let [was, is] = [&before, &after]
        .map(|node| node.as_ref().map(|node| (node.managed, node.ready, node.unreachable, node.out_of_service)));
    if was != is {
        caches.pods_on(name).iter().for_each(|pod| wake_pod(caches, pod, wake));
        caches.attachments_on(name).iter().for_each(|attachment| wake_attachment(caches, attachment, wake));
    }
    for (one, other) in [(&before, &after), (&after, &before)] {
        let Some(one) = one else { continue };
        let in_use =
            one.in_use.iter().filter(|volume| !other.as_ref().is_some_and(|other| other.in_use.contains(volume)));
        let attached = one.attached.iter().map(|volume| &volume.name);
        let attached = attached.filter(|volume| !other.as_ref().is_some_and(|other| other.lists(volume)));
        in_use.chain(attached).for_each(|volume| wake.named(VOLUME_ATTACHMENTS, volume.as_str()));
    }
}
