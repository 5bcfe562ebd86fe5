//! How the built-in provisioners read claims, volumes and nodes, which they keep as JSON, and what they have in common.

use apimachinery::facts::class::storage_class_of;
use apimachinery::quantity::Quantity;
use apimachinery::view::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use apimachinery::view::storage::v1::StorageClass;
use apimachinery::view::{self, Any, Entries, Unstructured, View as _};
use client::Key;
use k8s_openapi::api::core::v1::ObjectReference;
use serde_json::{Value, json};

use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Deletion, PlannedRequest, key_of, normal, warning};
use crate::meta::at_revision;

pub(crate) const PROVISIONING_FAILED: &str = "ProvisioningFailed";

pub(crate) fn json_of(entry: &Cached) -> Value {
    entry.decode().unwrap_or_default()
}

pub(crate) fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    view::metadata(object).annotations().get(name).unwrap_or_default()
}

/// The quantity `storage` of a list of resources, which is null if there is none.
pub(crate) fn storage<'a>(resources: Entries<'a, Any<'a>>) -> &'a Value {
    resources.get("storage").and_then(Any::as_json).unwrap_or(&Value::Null)
}

pub(crate) fn bytes<'a>(quantity: impl Into<Any<'a>>) -> u64 {
    quantity.into().as_quantity().map_or(0, |quantity| quantity.value().unsigned_abs())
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
    Claim::like(object).spec().volume_mode() == Some("Block")
}

/// Events about an object refer to this.
pub(crate) fn about(object: &Value) -> ObjectReference {
    let field = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let metadata = view::metadata(object);
    ObjectReference {
        api_version: field(Unstructured::of(object).api_version()),
        kind: field(Unstructured::of(object).kind()),
        name: field(metadata.name()),
        namespace: field(metadata.namespace()),
        uid: field(metadata.uid()),
        ..ObjectReference::default()
    }
}

/// Changes an object if it is still as it was read.
pub(crate) fn patch(
    resource: client::Resource,
    object: &Value,
    subresource: &'static str,
    patch: Value,
) -> PlannedRequest {
    let metadata = view::metadata(object);
    let patch = at_revision(patch, Some(metadata.resource_version()).filter(|version| !version.is_empty()));
    Action::Patch { resource, key: key_of(metadata), subresource, patch }.into()
}

/// A merge patch of an object's annotations, on the same condition as [`patch`].
pub(crate) fn annotate(resource: client::Resource, object: &Value, annotations: &Value) -> PlannedRequest {
    patch(resource, object, "", json!({"metadata": {"annotations": annotations}}))
}

/// Deletes an object if it is still as it was read.
pub(crate) fn delete(resource: client::Resource, object: &Value, reason: &'static str) -> PlannedRequest {
    Deletion::new(resource, object, reason).into()
}

pub(crate) fn get(caches: &Caches, resource: &client::Resource, namespace: &str, name: &str) -> Option<Value> {
    caches.get(resource, &Key::new(namespace, name)).as_ref().map(json_of)
}

pub(crate) fn is_deleting(object: &Value) -> bool {
    view::metadata(object).deletion_timestamp().is_set()
}

pub(crate) fn requested(claim: &Value) -> u64 {
    bytes(storage(Claim::of(claim).spec().resources().requests()))
}

pub(crate) fn capacity(volume: &Value) -> u64 {
    bytes(storage(PersistentVolume::of(volume).spec().capacity()))
}

pub(crate) fn handle(volume: &Value) -> &str {
    PersistentVolume::of(volume).spec().csi().volume_handle()
}

pub(crate) fn attribute<'a>(volume: &'a Value, name: &str) -> Option<&'a str> {
    PersistentVolume::of(volume).spec().csi().volume_attributes().get(name)
}

pub(crate) fn reclaim_policy(volume: &Value) -> &str {
    PersistentVolume::of(volume).spec().persistent_volume_reclaim_policy()
}

/// The name and the handle of the volume that is provisioned for a claim.
pub(crate) fn handle_for(claim: &Value) -> String {
    format!("pvc-{}", view::metadata(claim).uid())
}

/// The class of a claim that has no volume yet, if it has this provisioner.
pub(crate) fn class_of_pending(caches: &Caches, claim: &Value, provisioner: &str) -> Option<Value> {
    if !Claim::of(claim).spec().volume_name().is_empty() || is_deleting(claim) {
        return None;
    }
    let name = storage_class_of(claim)?;
    get(caches, &STORAGE_CLASSES, "", name).filter(|class| StorageClass::of(class).provisioner() == provisioner)
}

/// The claim that a volume belongs to, if it exists.
pub(crate) fn claim_of(caches: &Caches, volume: &Value) -> Option<Value> {
    let reference = PersistentVolume::of(volume).spec().claim_ref();
    let claim = caches.get(&PERSISTENT_VOLUME_CLAIMS, &key_of(reference))?;
    (*claim.object.header().uid == *reference.uid()).then(|| json_of(&claim))
}

/// The PersistentVolume for a claim, with these volume attributes.
pub(crate) fn new_volume(claim: &Value, class: &Value, finalizer: &str, attributes: &Value) -> Value {
    let name = handle_for(claim);
    let metadata = view::metadata(claim);
    let spec = Claim::of(claim).spec();
    let class = StorageClass::of(class);
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": class.provisioner()}, "finalizers": [finalizer]},
        "spec": {
            "capacity": {"storage": storage(spec.resources().requests())},
            "accessModes": spec.access_modes().to_json(),
            "volumeMode": spec.volume_mode(),
            "storageClassName": class.metadata().name(),
            "persistentVolumeReclaimPolicy": class.reclaim_policy().unwrap_or("Delete"),
            "mountOptions": class.mount_options().to_json(),
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": metadata.namespace(),
                "name": metadata.name(), "uid": metadata.uid(),
            },
            "csi": {"driver": class.provisioner(), "volumeHandle": name, "volumeAttributes": attributes},
        },
    })
}

pub(crate) fn create_volume(claim: &Value, body: Value) -> PlannedRequest {
    let done = format!("Successfully provisioned volume {}", handle_for(claim));
    let failed = warning(&about(claim), PROVISIONING_FAILED, "cannot create the PersistentVolume: ");
    let create = PlannedRequest::from(Action::Create { resource: PERSISTENT_VOLUMES, body });
    create.say(normal(&about(claim), "ProvisioningSucceeded", done)).complain(failed)
}

/// Removes a finalizer of an object that is being deleted.
pub(crate) fn let_go(resource: client::Resource, object: &Value, finalizer: &str) -> Option<PlannedRequest> {
    let finalizers = view::metadata(object).finalizers().iter();
    let (own, others): (Vec<&str>, Vec<&str>) = finalizers.partition(|it| *it == finalizer);
    (is_deleting(object) && !own.is_empty())
        .then(|| patch(resource, object, "", json!({"metadata": {"finalizers": others}})))
}
