//! Provisions the claims that the scheduler has assigned to a node, and explains those that no node can serve.

use std::time::Duration;

use client::Key;
use client::local_storage::{DIRECTORY, DRIVER, POOL, TYPE, image_size, largest_volume};
use client::storage::SELECTED_NODE;
use serde_json::{Value, json};

use super::volumes::FINALIZER;
use super::{
    NodePlan, about, annotation, bytes, classes, is_block, json_of, patch, report_of, reporting_nodes, size, text,
};
use crate::framework::caches::Caches;
use crate::framework::caches::local_volumes::HOSTNAME;
use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES};
use crate::framework::plan::{Act, Action, Plan, normal, warning};

const FAILED: &str = "ProvisioningFailed";
/// Events expire, so a warning is repeated while it holds.
pub(super) const REPEAT: Duration = Duration::from_secs(60);

/// The class of a claim that has no volume yet, if it is one of this provisioner's.
fn class_of_pending(caches: &Caches, claim: &Value) -> Option<Value> {
    if !text(&claim["spec"]["volumeName"]).is_empty() || !claim["metadata"]["deletionTimestamp"].is_null() {
        return None;
    }
    let old_name = Some(annotation(claim, "volume.beta.kubernetes.io/storage-class")).filter(|name| !name.is_empty());
    let name = old_name.or(claim["spec"]["storageClassName"].as_str())?;
    Some(json_of(&caches.get(&STORAGE_CLASSES, &Key::new("", name))?)).filter(|class| class["provisioner"] == DRIVER)
}

fn requested(claim: &Value) -> u64 {
    bytes(&claim["spec"]["resources"]["requests"]["storage"])
}

/// The type of the claim's volume. The error says why it can have none.
fn volume_type<'a>(claim: &Value, class: &'a Value) -> Result<&'a str, String> {
    let (kind, spec) = (classes::volume_type(class)?, &claim["spec"]);
    let mut modes = spec["accessModes"].as_array().into_iter().flatten().map(text);
    let why = if modes.any(|mode| mode.ends_with("Many")) {
        "a local volume is on one node: use the access mode ReadWriteOnce, which pods on that node can share, or an NFS volume"
    } else if kind == DIRECTORY && is_block(claim) {
        "a directory is not a block device: use the class `local`"
    } else if !spec["selector"].is_null() {
        "a claim with a selector is not provisioned: remove the selector, or create a matching volume"
    } else if !spec["dataSource"].is_null() || !spec["dataSourceRef"].is_null() {
        "local volumes have no snapshots or clones: remove dataSource, and copy the data with a Job"
    } else if !text(&spec["volumeAttributesClassName"]).is_empty() {
        "local volumes have no attributes: remove volumeAttributesClassName"
    } else {
        return Ok(kind);
    };
    Err(why.to_owned())
}

/// Warns of a pending claim that cannot be provisioned, even before it has a pod.
pub(super) fn explain(caches: &Caches, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let claim = caches.get(&PERSISTENT_VOLUME_CLAIMS, key).as_ref().map(json_of).unwrap_or_default();
    let Some(class) = class_of_pending(caches, &claim) else { return plan };
    let why = match volume_type(&claim, &class) {
        Err(why) => Some(why),
        Ok(kind) if kind == DIRECTORY || !annotation(&claim, SELECTED_NODE).is_empty() => None,
        Ok(_) => lack_of_room(caches, &claim),
    };
    if let Some(why) = why {
        plan.notes.push(warning(&about(&claim), FAILED, why));
        plan.wake(REPEAT);
    }
    plan
}

fn lack_of_room(caches: &Caches, claim: &Value) -> Option<String> {
    let needed = image_size(requested(claim), is_block(claim));
    let (mut most, mut unavailable) = (None, None);
    for node in reporting_nodes(caches).map(|node| json_of(&node)) {
        let Some(report) = report_of(&node) else { continue };
        match report.unavailable {
            Some(why) => unavailable = Some(format!("on {}, {why}", text(&node["metadata"]["name"]))),
            None if report.available >= needed => return None,
            None => most = most.max(Some(report.available)),
        }
    }
    let other = format!("or use the class `{}`, which reserves nothing", classes::DIRECTORIES);
    match most {
        Some(most) => {
            let (wanted, most) = (size(requested(claim)), size(largest_volume(most)));
            Some(format!(
                "no node has room for {wanted}, the most is {most}: request less, free some disk space, {other}"
            ))
        }
        None => unavailable.map(|why| format!("no node can have volumes of this class: {why}, {other}")),
    }
}

impl NodePlan<'_> {
    /// Creates the claim's volume, or returns the claim to the scheduler.
    pub(super) fn provision(&mut self, claim: &Value) {
        let Some(class) = class_of_pending(self.caches, claim) else { return };
        let Ok(kind) = volume_type(claim, &class) else { return };
        let name = format!("pvc-{}", text(&claim["metadata"]["uid"]));
        if self.caches.get(&PERSISTENT_VOLUMES, &Key::new("", name.as_str())).is_some() {
            return;
        }
        let act = match self.reserve(claim, kind) {
            Ok(pool) => {
                let body = volume(&name, claim, &class, self.name, &json!({TYPE: kind, POOL: pool}));
                let done =
                    normal(&about(claim), "ProvisioningSucceeded", format!("Successfully provisioned volume {name}"));
                let failed = warning(&about(claim), FAILED, "cannot create the PersistentVolume: ");
                Act::from(Action::Create { resource: PERSISTENT_VOLUMES, body }).say(done).complain(failed)
            }
            Err(why) => {
                let change = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
                let message = format!("node {} cannot have the volume: {why}; the pod is scheduled again", self.name);
                patch(PERSISTENT_VOLUME_CLAIMS, claim, "", change).say(warning(&about(claim), FAILED, message))
            }
        };
        self.acts.push(act);
    }

    /// Takes the claim's share of the node's room, and returns the pool's ID.
    fn reserve(&mut self, claim: &Value, kind: &str) -> Result<String, String> {
        let pool = self.report.as_ref().map(|report| report.pool.clone()).ok_or("it reports no local storage")?;
        if kind == DIRECTORY {
            return Ok(pool);
        }
        if let Some(why) = self.refusal_of_images() {
            return Err(why);
        }
        let left = self.room.checked_sub(image_size(requested(claim), is_block(claim)));
        self.room = left.ok_or_else(|| format!("it has room for {}", size(largest_volume(self.room))))?;
        self.images += 1;
        Ok(pool)
    }
}

fn volume(name: &str, claim: &Value, class: &Value, node: &str, attributes: &Value) -> Value {
    let (metadata, spec) = (&claim["metadata"], &claim["spec"]);
    let on_node = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}, "finalizers": [FINALIZER]},
        "spec": {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "accessModes": spec["accessModes"],
            "volumeMode": spec["volumeMode"],
            "storageClassName": class["metadata"]["name"],
            "persistentVolumeReclaimPolicy": class["reclaimPolicy"].as_str().unwrap_or("Delete"),
            "mountOptions": class["mountOptions"],
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": metadata["namespace"],
                "name": metadata["name"], "uid": metadata["uid"],
            },
            "csi": {"driver": DRIVER, "volumeHandle": name, "volumeAttributes": attributes},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        },
    })
}
