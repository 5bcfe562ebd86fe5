//! How the built-in provisioners read claims, volumes and nodes, which they keep as JSON, and what they have in common.

use apimachinery::quantity::Quantity;
use client::Key;
use k8s_openapi::api::core::v1::ObjectReference;
use serde_json::{Value, json};

use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Act, Action, key_of, normal, warning};
use crate::meta::at_revision;

pub(crate) const PROVISIONING_FAILED: &str = "ProvisioningFailed";

pub(crate) fn json_of(entry: &Cached) -> Value {
    entry.decode().unwrap_or_default()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    text(&object["metadata"]["annotations"][name])
}

pub(crate) fn bytes(quantity: &Value) -> u64 {
    text(quantity).parse::<Quantity>().map_or(0, |quantity| quantity.value().unsigned_abs())
}

/// The capacity of a volume or a claim of this size.
pub(crate) fn storage_of_size(bytes: u64) -> Value {
    json!({"storage": Quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string()})
}

/// A size for a message.
pub(crate) fn size(bytes: u64) -> String {
    client::storage::size_text(i64::try_from(bytes).unwrap_or(i64::MAX))
}

pub(crate) fn is_block(object: &Value) -> bool {
    object["spec"]["volumeMode"] == "Block"
}

/// Events about an object refer to this.
pub(crate) fn about(object: &Value) -> ObjectReference {
    let field = |value: &Value| value.as_str().map(str::to_owned);
    let metadata = &object["metadata"];
    ObjectReference {
        api_version: field(&object["apiVersion"]),
        kind: field(&object["kind"]),
        name: field(&metadata["name"]),
        namespace: field(&metadata["namespace"]),
        uid: field(&metadata["uid"]),
        ..ObjectReference::default()
    }
}

/// Changes an object if it is still as it was read.
pub(crate) fn patch(resource: client::Resource, object: &Value, subresource: &'static str, patch: Value) -> Act {
    let metadata = &object["metadata"];
    let patch = at_revision(patch, metadata["resourceVersion"].as_str());
    Action::Patch { resource, key: key_of(metadata), subresource, patch }.into()
}

pub(crate) fn delete(resource: client::Resource, object: &Value) -> Act {
    let metadata = &object["metadata"];
    let (key, uid) = (key_of(metadata), text(&metadata["uid"]).to_owned());
    Action::Delete { resource, key, uid, grace_seconds: None, foreground: false }.into()
}

pub(crate) fn get(caches: &Caches, resource: &client::Resource, namespace: &str, name: &str) -> Option<Value> {
    caches.get(resource, &Key::new(namespace, name)).as_ref().map(json_of)
}

pub(crate) fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

pub(crate) fn requested(claim: &Value) -> u64 {
    bytes(&claim["spec"]["resources"]["requests"]["storage"])
}

pub(crate) fn capacity(volume: &Value) -> u64 {
    bytes(&volume["spec"]["capacity"]["storage"])
}

pub(crate) fn handle(volume: &Value) -> &str {
    text(&volume["spec"]["csi"]["volumeHandle"])
}

/// The name and the handle of the volume that is provisioned for a claim.
pub(crate) fn handle_for(claim: &Value) -> String {
    format!("pvc-{}", text(&claim["metadata"]["uid"]))
}

/// The class of a claim that has no volume yet, if it has this provisioner.
pub(crate) fn class_of_pending(caches: &Caches, claim: &Value, provisioner: &str) -> Option<Value> {
    if !text(&claim["spec"]["volumeName"]).is_empty() || is_deleting(claim) {
        return None;
    }
    let old_name = Some(annotation(claim, "volume.beta.kubernetes.io/storage-class")).filter(|name| !name.is_empty());
    let name = old_name.or(claim["spec"]["storageClassName"].as_str())?;
    get(caches, &STORAGE_CLASSES, "", name).filter(|class| class["provisioner"] == provisioner)
}

/// The claim that a volume belongs to, if it exists.
pub(crate) fn claim_of(caches: &Caches, volume: &Value) -> Option<Value> {
    let reference = &volume["spec"]["claimRef"];
    let claim = caches.get(&PERSISTENT_VOLUME_CLAIMS, &key_of(reference))?;
    (*claim.object.header().uid == *text(&reference["uid"])).then(|| json_of(&claim))
}

/// The PersistentVolume for a claim, with these volume attributes.
pub(crate) fn new_volume(claim: &Value, class: &Value, finalizer: &str, attributes: &Value) -> Value {
    let (name, metadata, spec) = (handle_for(claim), &claim["metadata"], &claim["spec"]);
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": class["provisioner"]}, "finalizers": [finalizer]},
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
            "csi": {"driver": class["provisioner"], "volumeHandle": name, "volumeAttributes": attributes},
        },
    })
}

pub(crate) fn create_volume(claim: &Value, body: Value) -> Act {
    let done = format!("Successfully provisioned volume {}", handle_for(claim));
    let failed = warning(&about(claim), PROVISIONING_FAILED, "cannot create the PersistentVolume: ");
    let create = Act::from(Action::Create { resource: PERSISTENT_VOLUMES, body });
    create.say(normal(&about(claim), "ProvisioningSucceeded", done)).complain(failed)
}

/// Removes a finalizer of an object that is being deleted.
pub(crate) fn let_go(resource: client::Resource, object: &Value, finalizer: &str) -> Option<Act> {
    let finalizers = object["metadata"]["finalizers"].as_array().into_iter().flatten();
    let (own, others): (Vec<&Value>, Vec<&Value>) = finalizers.partition(|it| **it == finalizer);
    (is_deleting(object) && !own.is_empty())
        .then(|| patch(resource, object, "", json!({"metadata": {"finalizers": others}})))
}
