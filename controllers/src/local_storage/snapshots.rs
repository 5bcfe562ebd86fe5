//! Binds the VolumeSnapshots of local volumes to their contents. It does nothing until their CRDs are installed.
//!
//! Names and statuses are those of Kubernetes' snapshot controller, which may run beside this one for other drivers.

use std::time::Duration;

use apimachinery::facts::class::storage_class_of;
use apimachinery::view::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use apimachinery::view::storage::v1::StorageClass;
use apimachinery::view::{self, View as _};
use client::Key;
use client::storage::CsiVolume;
use jiff::Timestamp;
use kontiki_api::local_storage::DRIVER;
use kontiki_api::volume_snapshot::{
    ContentSource, SnapshotStatus, VolumeSnapshot, VolumeSnapshotClass, VolumeSnapshotContent,
};
use serde_json::{Value, json};

use super::snapshot_data::{FINALIZER, FORM, SIZE};
use super::volumes::form_of;
use super::{about, annotation, delete, json_of, patch, report_of, sources};
use crate::framework::Context;
use crate::framework::caches::Caches;
use crate::framework::caches::local_volumes::{SNAPSHOT_NODE, node_of};
use crate::framework::caches::resources::{
    PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES, VOLUME_SNAPSHOT_CLASSES, VOLUME_SNAPSHOT_CONTENTS,
    VOLUME_SNAPSHOTS,
};
use crate::framework::plan::{Action, Plan, PlannedRequest, key_of, normal, warning};
use crate::shared::storage_objects::{capacity, get, is_deleting, let_go};

const IS_DEFAULT: &str = "snapshot.storage.kubernetes.io/is-default-class";
/// How often a snapshot whose claim cannot be used is looked at.
const RETRY: Duration = Duration::from_secs(5);

pub(super) fn content_name(snapshot: &Value) -> String {
    let given = VolumeSnapshot::of(snapshot).spec().source().volume_snapshot_content_name();
    given.map_or_else(|| format!("snapcontent-{}", view::metadata(snapshot).uid()), str::to_owned)
}

/// The content that the snapshot names, if it names the snapshot too.
pub(super) fn bound_content(caches: &Caches, snapshot: &Value) -> Option<Value> {
    get(caches, &VOLUME_SNAPSHOT_CONTENTS, "", &content_name(snapshot)).filter(|content| {
        let reference = VolumeSnapshotContent::of(content).spec().volume_snapshot_ref();
        let metadata = view::metadata(snapshot);
        key_of(reference) == key_of(metadata) && ["", metadata.uid()].contains(&reference.uid())
    })
}

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Plan {
    let (mut plan, caches) = (Plan::default(), context.caches);
    let snapshot = caches.get(&VOLUME_SNAPSHOTS, key).as_ref().map(json_of).filter(|it| !is_deleting(it));
    let Some(snapshot) = snapshot else { return plan };
    let status = match bound_content(caches, &snapshot) {
        Some(content) if VolumeSnapshotContent::of(&content).spec().driver() != DRIVER => return plan,
        Some(content) if VolumeSnapshotContent::of(&content).spec().volume_snapshot_ref().uid().is_empty() => {
            let change = json!({"spec": {"volumeSnapshotRef": {"uid": view::metadata(&snapshot).uid()}}});
            plan.request(patch(VOLUME_SNAPSHOT_CONTENTS, &content, "", change));
            return plan;
        }
        Some(content) => status_from(&content),
        None => match new_content(caches, &snapshot) {
            Ok(body) => {
                let create = body.map(|body| Action::Create { resource: VOLUME_SNAPSHOT_CONTENTS, body });
                let failed = warning(&about(&snapshot), "SnapshotFailed", "cannot create the VolumeSnapshotContent: ");
                plan.together(create.map(|create| PlannedRequest::from(create).complain(failed)));
                return plan;
            }
            Err(why) => {
                plan.wake(RETRY);
                json!({"readyToUse": false, "error": {"message": why}})
            }
        },
    };
    let old = VolumeSnapshot::of(&snapshot).status();
    let new = SnapshotStatus::of(&status);
    let error = new.error().message().unwrap_or_default();
    if old.ready_to_use() != new.ready_to_use()
        || old.bound_volume_snapshot_content_name() != new.bound_volume_snapshot_content_name()
        || old.error().message().unwrap_or_default() != error
    {
        let mut request = patch(VOLUME_SNAPSHOTS, &snapshot, "status", json!({"status": status}));
        request.on_success = match error {
            "" => {
                new.ready_to_use().then(|| normal(&about(&snapshot), "SnapshotReady", "The snapshot is ready to use"))
            }
            error => Some(warning(&about(&snapshot), "SnapshotFailed", error)),
        };
        plan.request(request);
    }
    plan
}

fn status_from(content: &Value) -> Value {
    let status = VolumeSnapshotContent::of(content).status();
    let time = status.creation_time().and_then(|nanoseconds| Timestamp::from_nanosecond(nanoseconds.into()).ok());
    json!({
        "boundVolumeSnapshotContentName": view::metadata(content).name(),
        "readyToUse": status.ready_to_use(),
        "creationTime": time.map(|time| time.strftime("%FT%TZ").to_string()),
        "restoreSize": status.restore_size().map(|bytes| apimachinery::quantity::Quantity::from_bytes(bytes).to_string()),
        "error": status.error().to_json(),
    })
}

/// The provisioner of a claim's class.
fn provisioner(caches: &Caches, namespace: &str, claim: &str) -> Option<String> {
    let claim = get(caches, &PERSISTENT_VOLUME_CLAIMS, namespace, claim)?;
    let spec = Claim::of(&claim).spec();
    if let Some(volume) = get(caches, &PERSISTENT_VOLUMES, "", spec.volume_name()) {
        return Some(PersistentVolume::of(&volume).spec().csi().present()?.driver().to_owned());
    }
    let class = get(caches, &STORAGE_CLASSES, "", storage_class_of(&claim)?)?;
    Some(StorageClass::of(&class).provisioner().to_owned())
}

/// `None` if the snapshot is another driver's, or has had its content.
fn new_content(caches: &Caches, snapshot: &Value) -> Result<Option<Value>, String> {
    let metadata = view::metadata(snapshot);
    let spec = VolumeSnapshot::of(snapshot).spec();
    let namespace = metadata.namespace();
    let claim = spec.source().persistent_volume_claim_name().unwrap_or_default();
    if claim.is_empty() || VolumeSnapshot::of(snapshot).status().bound_volume_snapshot_content_name().is_some() {
        return Ok(None);
    }
    let classes = Vec::from_iter(caches.of(&VOLUME_SNAPSHOT_CLASSES).list().iter().map(json_of));
    let mut classes = classes.iter().map(VolumeSnapshotClass::of);
    let named = spec.volume_snapshot_class_name();
    let class = match named {
        Some(name) => classes.find(|class| class.metadata().name() == name),
        None => classes
            .find(|class| class.driver() == DRIVER && class.metadata().annotations().get(IS_DEFAULT) == Some("true")),
    };
    match (provisioner(caches, namespace, claim).as_deref(), class) {
        (Some(kontiki_api::shared_storage::DRIVER), _) => {
            return Err("a shared claim has no snapshots: use those of its server".to_owned());
        }
        (Some(DRIVER), Some(class)) if class.driver() == DRIVER => {}
        (Some(DRIVER), _) => {
            return Err(format!(
                "set volumeSnapshotClassName to a class of {DRIVER}; `kontiki volume enable-snapshots` creates one"
            ));
        }
        (None, Some(class)) if class.driver() == DRIVER => {}
        (Some(_), Some(class)) if class.driver() == DRIVER && named.is_some() => {}
        _ => return Ok(None),
    }
    let data = sources::of_claim(caches, namespace, claim)?;
    let class = class.unwrap_or_default();
    if !class.parameters().is_empty() {
        return Err(format!("a VolumeSnapshotClass of {DRIVER} has no parameters: remove them"));
    }
    Ok(Some(json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotContent", "metadata": {"name": content_name(snapshot)},
        "spec": {
            "driver": DRIVER, "deletionPolicy": class.deletion_policy(), "volumeSnapshotClassName": class.metadata().name(),
            "source": {"volumeHandle": data.handle},
            "sourceVolumeMode": if data.form == kontiki_api::local_storage::Form::Block { "Block" } else { "Filesystem" },
            "volumeSnapshotRef": {
                "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "namespace": namespace,
                "name": metadata.name(), "uid": metadata.uid(),
            },
        },
    })))
}

/// Finds the node of a new content, and deletes a content whose snapshot has gone.
pub(super) fn reconcile_content(context: &Context<'_>, key: &Key) -> Plan {
    let (mut plan, caches) = (Plan::default(), context.caches);
    let content = caches
        .get(&VOLUME_SNAPSHOT_CONTENTS, key)
        .as_ref()
        .map(json_of)
        .filter(|it| VolumeSnapshotContent::of(it).spec().driver() == DRIVER);
    let Some(content) = content else { return plan };
    let spec = VolumeSnapshotContent::of(&content).spec();
    let reference = spec.volume_snapshot_ref();
    let uid = reference.uid();
    let snapshot = caches.get(&VOLUME_SNAPSHOTS, &key_of(reference));
    let has_lost = !uid.is_empty() && snapshot.is_none_or(|it| *it.object.header().uid != *uid);
    let is_placed = !annotation(&content, SNAPSHOT_NODE).is_empty();
    if is_deleting(&content) {
        plan.together(let_go(VOLUME_SNAPSHOT_CONTENTS, &content, FINALIZER).filter(|_| !is_placed));
    } else if has_lost && spec.deletion_policy() == "Delete" {
        plan.request(Action::confirm_absent(VOLUME_SNAPSHOTS, key_of(reference), Some(uid.to_owned())));
        plan.request(delete(
            VOLUME_SNAPSHOT_CONTENTS,
            &content,
            "its VolumeSnapshot is gone, and its policy is Delete",
        ));
    } else if !is_placed {
        match place(caches, spec.source()) {
            Some(annotations) => {
                let mut finalizers = view::metadata(&content).finalizers().to_vec();
                finalizers.retain(|finalizer| *finalizer != FINALIZER);
                finalizers.push(FINALIZER);
                let change = json!({"metadata": {"annotations": annotations, "finalizers": finalizers}});
                plan.request(patch(VOLUME_SNAPSHOT_CONTENTS, &content, "", change));
            }
            None => {
                let why = "no node has its source: give a local volume's handle, or a snapshot's as `kontiki volume list` shows it";
                plan.warn(&about(&content), "SnapshotFailed", why);
                plan.wake(RETRY * 12);
            }
        }
    }
    plan
}

/// The annotations that say where and what a content's data is.
fn place(caches: &Caches, source: ContentSource<'_>) -> Option<Value> {
    if let Some((handle, node)) = source.snapshot_handle().unwrap_or_default().split_once('@') {
        let form = report_of(caches, node)?.stored.get(handle)?.form;
        return handle
            .starts_with(kontiki_api::local_storage::SNAPSHOT_PREFIX)
            .then(|| json!({SNAPSHOT_NODE: node, FORM: form}));
    }
    let name = CsiVolume { driver: DRIVER.to_owned(), handle: source.volume_handle().unwrap_or_default().to_owned() }
        .unique_name();
    let entry = caches.naming_csi_volume(&PERSISTENT_VOLUMES, &name).pop()?;
    let volume = json_of(&entry);
    Some(json!({SNAPSHOT_NODE: node_of(&entry)?, FORM: form_of(&volume), SIZE: capacity(&volume).to_string()}))
}
