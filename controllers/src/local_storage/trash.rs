//! Decides which deleted volumes wait in their node's trash, and which come back from it (docs/decisions/0162).

use std::collections::BTreeSet;

use apimachinery::facts::class::storage_class_of;
use apimachinery::view::core::v1::PersistentVolume;
use apimachinery::view::storage::v1::StorageClass;
use apimachinery::view::{self, View as _};
use kontiki_api::condition::Time;
use kontiki_api::local_storage::{DeletedVolume, POOL, TRASH, TYPE};
use kontiki_api::node_storage::NodeStorageStatus;
use serde_json::Value;

use super::volumes::{form_of, is_provisioned};
use crate::shared::storage_objects::{attribute, capacity, handle};
use crate::shared::storage_tasks::Deletions;

/// Whether the volume of a new claim is to skip the trash: its class says so, or it is the ephemeral volume of a pod.
pub(super) fn is_skipped_by(claim: &Value, class: &Value) -> bool {
    let mut owners = view::metadata(claim).owner_references().iter();
    let is_ephemeral = owners.any(|owner| owner.kind() == "Pod" && owner.controller() == Some(true));
    is_ephemeral || StorageClass::of(class).parameters().get(TRASH) == Some("false")
}

fn goes_to_trash(volume: &Value) -> bool {
    attribute(volume, TRASH) != Some("false")
}

fn is_in_trash(report: &NodeStorageStatus, volume: &Value) -> bool {
    report.trash.iter().any(|deleted| deleted.handle == handle(volume))
}

/// Whether the node has done with a volume's data what its deletion asks for.
pub(super) fn is_disposed_of(report: &NodeStorageStatus, volume: &Value) -> bool {
    report.deleted.contains(handle(volume)) && (goes_to_trash(volume) || !is_in_trash(report, volume))
}

/// What a node must do, if `deleted` are those of `all` its volumes whose data must go.
///
/// Any other volume whose data is in the trash gets it back. Only an administrator, or a restore of the cluster, can create one.
pub(super) fn deletions(deleted: &[&Value], all: &[Value], report: Option<&NodeStorageStatus>) -> Deletions {
    let delete = BTreeSet::from_iter(deleted.iter().map(|volume| handle(volume).to_owned()));
    let mut trash = Vec::from_iter(deleted.iter().copied().filter(|volume| goes_to_trash(volume)).map(describe));
    trash.sort_by(|one, other| one.handle.cmp(&other.handle));

    let wanted = all.iter().filter(|volume| is_provisioned(volume) && !delete.contains(handle(volume)));
    let missed = wanted.filter(|volume| report.is_some_and(|report| is_in_trash(report, volume)));
    let recover = missed.map(|volume| handle(volume).to_owned()).collect();
    Deletions { delete, trash, recover }
}

fn describe(volume: &Value) -> DeletedVolume {
    let spec = PersistentVolume::of(volume).spec();
    let released = PersistentVolume::of(volume).status().last_phase_transition_time().as_time();
    let attributes = spec.csi().volume_attributes().iter().filter(|(name, _)| ![TYPE, POOL].contains(name));
    DeletedVolume {
        name: view::metadata(volume).name().to_owned(),
        handle: handle(volume).to_owned(),
        form: form_of(volume),
        claim: format!("{}/{}", spec.claim_ref().namespace(), spec.claim_ref().name()),
        time: released.map_or_default(Time),
        capacity: capacity(volume),
        class: storage_class_of(volume).unwrap_or_default().to_owned(),
        access_modes: spec.access_modes().to_strings(),
        mount_options: spec.mount_options().to_strings(),
        attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    }
}
