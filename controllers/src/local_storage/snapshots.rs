//! Binds the VolumeSnapshots of local volumes to their contents. It does nothing until their CRDs are installed.
//!
//! Names and statuses are those of Kubernetes' snapshot controller, which may run beside this one for other drivers.

use std::time::Duration;

use client::Key;
use client::storage::CsiVolume;
use jiff::Timestamp;
use kontiki_api::local_storage::DRIVER;
use serde_json::{Value, json};

use super::snapshot_data::{FINALIZER, FORM, SIZE};
use super::volumes::form_of;
use super::{about, annotation, delete, json_of, patch, report_of, sources, text};
use crate::framework::Context;
use crate::framework::caches::Caches;
use crate::framework::caches::local_volumes::{SNAPSHOT_NODE, node_of};
use crate::framework::caches::resources::{
    PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES, VOLUME_SNAPSHOT_CLASSES, VOLUME_SNAPSHOT_CONTENTS,
    VOLUME_SNAPSHOTS,
};
use crate::framework::plan::{Action, Confirm, Plan, key_of, normal, warning};
use crate::shared::storage_objects::{capacity, get, is_deleting, let_go};

const IS_DEFAULT: &str = "snapshot.storage.kubernetes.io/is-default-class";
/// How often a snapshot whose claim cannot be used is looked at.
const RETRY: Duration = Duration::from_secs(5);

pub(super) fn content_name(snapshot: &Value) -> String {
    let given = snapshot["spec"]["source"]["volumeSnapshotContentName"].as_str();
    given.map_or_else(|| format!("snapcontent-{}", text(&snapshot["metadata"]["uid"])), str::to_owned)
}

/// The content that the snapshot names, if it names the snapshot too.
pub(super) fn bound_content(caches: &Caches, snapshot: &Value) -> Option<Value> {
    get(caches, &VOLUME_SNAPSHOT_CONTENTS, "", &content_name(snapshot)).filter(|content| {
        let (reference, metadata) = (&content["spec"]["volumeSnapshotRef"], &snapshot["metadata"]);
        key_of(reference) == key_of(metadata) && ["", text(&metadata["uid"])].contains(&text(&reference["uid"]))
    })
}

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Plan {
    let (mut plan, caches) = (Plan::default(), context.caches);
    let snapshot = caches.get(&VOLUME_SNAPSHOTS, key).as_ref().map(json_of).filter(|it| !is_deleting(it));
    let Some(snapshot) = snapshot else { return plan };
    let status = match bound_content(caches, &snapshot) {
        Some(content) if content["spec"]["driver"] != DRIVER => return plan,
        Some(content) if content["spec"]["volumeSnapshotRef"]["uid"].is_null() => {
            let change = json!({"spec": {"volumeSnapshotRef": {"uid": snapshot["metadata"]["uid"]}}});
            plan.act(patch(VOLUME_SNAPSHOT_CONTENTS, &content, "", change));
            return plan;
        }
        Some(content) => status_from(&content),
        None => match new_content(caches, &snapshot) {
            Ok(body) => {
                body.into_iter().for_each(|body| plan.act(Action::Create { resource: VOLUME_SNAPSHOT_CONTENTS, body }));
                return plan;
            }
            Err(why) => {
                plan.wake(RETRY);
                json!({"readyToUse": false, "error": {"message": why}})
            }
        },
    };
    let (old, error) = (&snapshot["status"], text(&status["error"]["message"]));
    let is_same = |field: &&str| old[*field] == status[*field];
    if !["readyToUse", "boundVolumeSnapshotContentName"].iter().all(is_same) || text(&old["error"]["message"]) != error
    {
        let mut act = patch(VOLUME_SNAPSHOTS, &snapshot, "status", json!({"status": status}));
        act.on_success = match error {
            "" => (status["readyToUse"] == true)
                .then(|| normal(&about(&snapshot), "SnapshotReady", "The snapshot is ready to use")),
            error => Some(warning(&about(&snapshot), "SnapshotFailed", error)),
        };
        plan.act(act);
    }
    plan
}

fn status_from(content: &Value) -> Value {
    let status = &content["status"];
    let time =
        status["creationTime"].as_i64().and_then(|nanoseconds| Timestamp::from_nanosecond(nanoseconds.into()).ok());
    json!({
        "boundVolumeSnapshotContentName": content["metadata"]["name"],
        "readyToUse": status["readyToUse"] == true,
        "creationTime": time.map(|time| time.strftime("%FT%TZ").to_string()),
        "restoreSize": status["restoreSize"].as_i64().map(|bytes| apimachinery::quantity::Quantity::from_bytes(bytes).to_string()),
        "error": status["error"],
    })
}

/// The provisioner of a claim's class.
fn provisioner(caches: &Caches, namespace: &str, claim: &str) -> Option<String> {
    let claim = get(caches, &PERSISTENT_VOLUME_CLAIMS, namespace, claim)?;
    let volume = get(caches, &PERSISTENT_VOLUMES, "", text(&claim["spec"]["volumeName"]));
    let of_class =
        || Some(get(caches, &STORAGE_CLASSES, "", text(&claim["spec"]["storageClassName"]))?["provisioner"].take());
    volume.map(|mut volume| volume["spec"]["csi"]["driver"].take()).or_else(of_class)?.as_str().map(str::to_owned)
}

/// `None` if the snapshot is another driver's, or has had its content.
fn new_content(caches: &Caches, snapshot: &Value) -> Result<Option<Value>, String> {
    let (metadata, spec) = (&snapshot["metadata"], &snapshot["spec"]);
    let (namespace, claim) = (text(&metadata["namespace"]), text(&spec["source"]["persistentVolumeClaimName"]));
    if claim.is_empty() || !snapshot["status"]["boundVolumeSnapshotContentName"].is_null() {
        return Ok(None);
    }
    let classes = Vec::from_iter(caches.of(&VOLUME_SNAPSHOT_CLASSES).list().iter().map(json_of));
    let named = spec["volumeSnapshotClassName"].as_str();
    let class = match named {
        Some(name) => classes.iter().find(|class| class["metadata"]["name"] == name),
        None => classes.iter().find(|class| class["driver"] == DRIVER && annotation(class, IS_DEFAULT) == "true"),
    };
    match (provisioner(caches, namespace, claim).as_deref(), class) {
        (Some(kontiki_api::shared_storage::DRIVER), _) => {
            return Err("a shared claim has no snapshots: use those of its server".to_owned());
        }
        (Some(DRIVER), Some(class)) if class["driver"] == DRIVER => {}
        (Some(DRIVER), _) => {
            return Err(format!(
                "set volumeSnapshotClassName to a class of {DRIVER}; `kontiki volume enable-snapshots` creates one"
            ));
        }
        (None, Some(class)) if class["driver"] == DRIVER => {}
        (Some(_), Some(class)) if class["driver"] == DRIVER && named.is_some() => {}
        _ => return Ok(None),
    }
    let (data, class) = (sources::of_claim(caches, namespace, claim)?, class.unwrap_or(&Value::Null));
    if class["parameters"].as_object().is_some_and(|parameters| !parameters.is_empty()) {
        return Err(format!("a VolumeSnapshotClass of {DRIVER} has no parameters: remove them"));
    }
    Ok(Some(json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotContent", "metadata": {"name": content_name(snapshot)},
        "spec": {
            "driver": DRIVER, "deletionPolicy": class["deletionPolicy"], "volumeSnapshotClassName": class["metadata"]["name"],
            "source": {"volumeHandle": data.handle},
            "sourceVolumeMode": if data.form == kontiki_api::local_storage::Form::Block { "Block" } else { "Filesystem" },
            "volumeSnapshotRef": {
                "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "namespace": namespace,
                "name": metadata["name"], "uid": metadata["uid"],
            },
        },
    })))
}

/// Finds the node of a new content, and deletes a content whose snapshot has gone.
pub(super) fn reconcile_content(context: &Context<'_>, key: &Key) -> Plan {
    let (mut plan, caches) = (Plan::default(), context.caches);
    let content =
        caches.get(&VOLUME_SNAPSHOT_CONTENTS, key).as_ref().map(json_of).filter(|it| it["spec"]["driver"] == DRIVER);
    let Some(content) = content else { return plan };
    let reference = &content["spec"]["volumeSnapshotRef"];
    let snapshot = caches.get(&VOLUME_SNAPSHOTS, &key_of(reference));
    let has_lost = |uid: &&str| snapshot.as_ref().is_none_or(|it| *it.object.header().uid != **uid);
    let is_placed = !annotation(&content, SNAPSHOT_NODE).is_empty();
    if is_deleting(&content) {
        let_go(VOLUME_SNAPSHOT_CONTENTS, &content, FINALIZER)
            .into_iter()
            .filter(|_| !is_placed)
            .for_each(|act| plan.act(act));
    } else if let Some(uid) =
        reference["uid"].as_str().filter(has_lost).filter(|_| content["spec"]["deletionPolicy"] == "Delete")
    {
        plan.act(Action::Confirm(Confirm::Absent {
            resource: VOLUME_SNAPSHOTS,
            key: key_of(reference),
            uid: Some(uid.to_owned()),
        }));
        plan.act(delete(VOLUME_SNAPSHOT_CONTENTS, &content));
    } else if !is_placed {
        match place(caches, &content["spec"]["source"]) {
            Some(annotations) => {
                let mut finalizers = content["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
                finalizers.retain(|finalizer| *finalizer != FINALIZER);
                finalizers.push(FINALIZER.into());
                let change = json!({"metadata": {"annotations": annotations, "finalizers": finalizers}});
                plan.act(patch(VOLUME_SNAPSHOT_CONTENTS, &content, "", change));
            }
            None => {
                let why = "no node has its source: give a local volume's handle, or a snapshot's as `kontiki volume list` shows it";
                plan.notes.push(warning(&about(&content), "SnapshotFailed", why));
                plan.wake(RETRY * 12);
            }
        }
    }
    plan
}

/// The annotations that say where and what a content's data is.
fn place(caches: &Caches, source: &Value) -> Option<Value> {
    if let Some((handle, node)) = text(&source["snapshotHandle"]).split_once('@') {
        let form = report_of(caches, node)?.stored.get(handle)?.form;
        return handle
            .starts_with(kontiki_api::local_storage::SNAPSHOT_PREFIX)
            .then(|| json!({SNAPSHOT_NODE: node, FORM: form}));
    }
    let name = CsiVolume { driver: DRIVER.to_owned(), handle: text(&source["volumeHandle"]).to_owned() }.unique_name();
    let entry = caches.naming_csi_volume(&PERSISTENT_VOLUMES, &name).pop()?;
    let volume = json_of(&entry);
    Some(json!({SNAPSHOT_NODE: node_of(&entry)?, FORM: form_of(&volume), SIZE: capacity(&volume).to_string()}))
}
