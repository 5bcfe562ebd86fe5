//! The messages of the device plugin API (v1beta1) and of DRA drivers (v1 and v1beta1), with the fields that the agent uses.
//!
//! Those that serde knows are kept in the records, so their names are a stored format.

use std::collections::BTreeMap;

use prost::Message;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Message)]
pub(super) struct RegisterRequest {
    #[prost(string, tag = "1")]
    pub(super) version: String,
    #[prost(string, tag = "2")]
    pub(super) endpoint: String,
    #[prost(string, tag = "3")]
    pub(super) resource: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PluginOptions {
    #[prost(bool, tag = "1")]
    pub(super) pre_start: bool,
    #[prost(bool, tag = "2")]
    pub(super) has_preferences: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DeviceList {
    #[prost(message, repeated, tag = "1")]
    pub(super) devices: Vec<Device>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Device {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) health: String,
    #[prost(message, optional, tag = "3")]
    pub(super) topology: Option<Topology>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Topology {
    #[prost(message, repeated, tag = "1")]
    pub(super) nodes: Vec<NumaNode>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct NumaNode {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DeviceIds {
    #[prost(string, repeated, tag = "1")]
    pub(super) ids: Vec<String>,
}

/// The request of `Allocate`, and the response of `GetPreferredAllocation`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct IdsByContainer {
    #[prost(message, repeated, tag = "1")]
    pub(super) containers: Vec<DeviceIds>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PreferenceRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) containers: Vec<Candidates>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Candidates {
    #[prost(string, repeated, tag = "1")]
    pub(super) available: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub(super) required: Vec<String>,
    #[prost(int32, tag = "3")]
    pub(super) count: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AllocateResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) containers: Vec<Allocation>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Allocation {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(super) env: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "2")]
    pub(super) mounts: Vec<HostMount>,
    #[prost(message, repeated, tag = "3")]
    pub(super) devices: Vec<DeviceFile>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(super) annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "5")]
    pub(super) cdi_devices: Vec<CdiDevice>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct HostMount {
    #[prost(string, tag = "1")]
    pub(super) container_path: String,
    #[prost(string, tag = "2")]
    pub(super) host_path: String,
    #[prost(bool, tag = "3")]
    pub(super) read_only: bool,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct DeviceFile {
    #[prost(string, tag = "1")]
    pub(super) container_path: String,
    #[prost(string, tag = "2")]
    pub(super) host_path: String,
    #[prost(string, tag = "3")]
    pub(super) permissions: String,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct CdiDevice {
    #[prost(string, tag = "1")]
    pub(super) name: String,
}

/// The request of `NodePrepareResources` and of `NodeUnprepareResources`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ClaimsRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) claims: Vec<ClaimId>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ClaimId {
    #[prost(string, tag = "1")]
    pub(super) namespace: String,
    #[prost(string, tag = "2")]
    pub(super) uid: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PrepareResponse {
    #[prost(btree_map = "string, message", tag = "1")]
    pub(super) claims: BTreeMap<String, Prepared>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Prepared {
    #[prost(message, repeated, tag = "1")]
    pub(super) devices: Vec<ClaimedDevice>,
    #[prost(string, tag = "2")]
    pub(super) error: String,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClaimedDevice {
    #[prost(string, repeated, tag = "1")]
    pub(super) requests: Vec<String>,
    #[prost(string, tag = "2")]
    pub(super) pool: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    #[prost(string, repeated, tag = "4")]
    pub(super) cdi_devices: Vec<String>,
    #[prost(string, optional, tag = "5")]
    pub(super) share: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct UnprepareResponse {
    #[prost(btree_map = "string, message", tag = "1")]
    pub(super) claims: BTreeMap<String, Unprepared>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Unprepared {
    #[prost(string, tag = "1")]
    pub(super) error: String,
}

/// A response of `NodeWatchResources`, in the health API (v1alpha1).
#[derive(Clone, PartialEq, Message)]
pub(super) struct HealthList {
    #[prost(message, repeated, tag = "1")]
    pub(super) devices: Vec<DeviceHealth>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DeviceHealth {
    #[prost(message, optional, tag = "1")]
    pub(super) device: Option<DeviceName>,
    #[prost(int32, tag = "2")]
    pub(super) health: i32,
    #[prost(int64, tag = "4")]
    pub(super) timeout_seconds: i64,
    #[prost(string, tag = "5")]
    pub(super) message: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DeviceName {
    #[prost(string, tag = "1")]
    pub(super) pool: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
}
