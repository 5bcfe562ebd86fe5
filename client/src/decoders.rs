//! Decoders that are not generic, so that each is compiled once, here.
//!
//! A generic decoder is compiled again in every crate that calls it, at that crate's optimisation level, and those of the
//! API types are very large. A crate at level 0 or `s` reuses the instances of this crate, also when it calls
//! [`crate::cache::decode`] or [`crate::decode::decode`]; a crate at a higher level has to call these functions.

use apimachinery::stored::StoredObject;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};

macro_rules! decoders {
    ($($function:ident: $kind:ty,)*) => {$(
        #[doc = concat!("[`crate::cache::decode`] for a [`", stringify!($kind), "`].")]
        #[inline(never)]
        pub fn $function(object: &StoredObject) -> Result<$kind, serde_json::Error> {
            crate::cache::decode(object)
        }
    )*};
}

decoders! {
    pod: Pod,
    node: Node,
    service: Service,
    pod_disruption_budget: PodDisruptionBudget,
    persistent_volume_claim: PersistentVolumeClaim,
    persistent_volume: PersistentVolume,
    storage_class: StorageClass,
    csi_driver: CSIDriver,
    csi_node: CSINode,
    csi_storage_capacity: CSIStorageCapacity,
    volume_attachment: VolumeAttachment,
    device_class: DeviceClass,
    device_taint_rule: DeviceTaintRule,
    resource_claim: ResourceClaim,
    resource_slice: ResourceSlice,
}

/// As [`pod`], for an object that may lack its kind, as the items of a list do.
#[inline(never)]
pub fn listed_pod(object: &StoredObject) -> Result<Pod, serde_json::Error> {
    crate::decode::decode_as("v1", "Pod", &object.json_with_revision())
}

/// A pod from a file or a response. It is not repaired, and a failure is not reported.
#[inline(never)]
pub fn pod_from_json(json: &[u8]) -> Result<Pod, serde_json::Error> {
    serde_json::from_slice(json)
}

/// As [`serde_json::from_value`], but with the decoder for bytes, which the kinds above have already.
pub fn from_value<T: serde::de::DeserializeOwned>(value: &serde_json::Value) -> Result<T, serde_json::Error> {
    serde_json::from_slice(&serde_json::to_vec(value)?)
}

/// A YAML document of any form, or what is wrong with it.
#[inline(never)]
pub fn yaml(text: &str) -> Result<serde_json::Value, String> {
    apimachinery::codec::yaml::file::read(text).map_err(|error| error.to_string())
}
