//! The messages of CSI's node service, with the fields that the agent uses.

use std::collections::BTreeMap;

use prost::Message;

/// What a driver's node service can do.
pub(super) mod capability {
    pub(crate) const STAGE: i32 = 1;
    pub(crate) const STATISTICS: i32 = 2;
    pub(crate) const EXPAND: i32 = 3;
    pub(crate) const SINGLE_NODE_MULTI_WRITER: i32 = 5;
    pub(crate) const MOUNT_GROUP: i32 = 6;
}

/// Who may use a volume at once.
pub(super) mod access {
    pub(crate) const SINGLE_NODE_WRITER: i32 = 1;
    pub(crate) const MULTI_NODE_READER_ONLY: i32 = 3;
    pub(crate) const MULTI_NODE_MULTI_WRITER: i32 = 5;
    pub(crate) const SINGLE_NODE_SINGLE_WRITER: i32 = 6;
    pub(crate) const SINGLE_NODE_MULTI_WRITER: i32 = 7;
}

/// The units of [`Usage`].
pub(super) const BYTES: i32 = 1;
pub(super) const INODES: i32 = 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Empty {}

#[derive(Clone, PartialEq, Message)]
pub(super) struct NodeInfo {
    #[prost(string, tag = "1")]
    pub(super) node_id: String,
    #[prost(int64, tag = "2")]
    pub(super) max_volumes: i64,
    #[prost(message, optional, tag = "3")]
    pub(super) topology: Option<Topology>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Topology {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(super) segments: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Capabilities {
    #[prost(message, repeated, tag = "1")]
    pub(super) all: Vec<Capability>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Capability {
    #[prost(message, optional, tag = "1")]
    pub(super) rpc: Option<Enumerated>,
}

/// A message whose only field is a [`capability`] or an [`access`] mode.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Enumerated {
    #[prost(int32, tag = "1")]
    pub(super) value: i32,
}

/// Exactly one of `block` and `mount` is set.
#[derive(Clone, PartialEq, Message)]
pub(super) struct VolumeCapability {
    #[prost(message, optional, tag = "1")]
    pub(super) block: Option<Empty>,
    #[prost(message, optional, tag = "2")]
    pub(super) mount: Option<MountVolume>,
    #[prost(message, optional, tag = "3")]
    pub(super) access: Option<Enumerated>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct MountVolume {
    #[prost(string, tag = "1")]
    pub(super) fs_type: String,
    #[prost(string, repeated, tag = "2")]
    pub(super) flags: Vec<String>,
    #[prost(string, tag = "3")]
    pub(super) group: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Stage {
    #[prost(string, tag = "1")]
    pub(super) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) publish_context: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    pub(super) staging_path: String,
    #[prost(message, optional, tag = "4")]
    pub(super) capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub(super) secrets: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(super) volume_context: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Publish {
    #[prost(string, tag = "1")]
    pub(super) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) publish_context: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    pub(super) staging_path: String,
    #[prost(string, tag = "4")]
    pub(super) target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(super) capability: Option<VolumeCapability>,
    #[prost(bool, tag = "6")]
    pub(super) read_only: bool,
    #[prost(btree_map = "string, string", tag = "7")]
    pub(super) secrets: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "8")]
    pub(super) volume_context: BTreeMap<String, String>,
}

/// The request of NodeUnpublishVolume and of NodeUnstageVolume.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Undo {
    #[prost(string, tag = "1")]
    pub(super) volume_id: String,
    #[prost(string, tag = "2")]
    pub(super) path: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Expand {
    #[prost(string, tag = "1")]
    pub(super) volume_id: String,
    #[prost(string, tag = "2")]
    pub(super) volume_path: String,
    #[prost(message, optional, tag = "3")]
    pub(super) range: Option<CapacityRange>,
    #[prost(string, tag = "4")]
    pub(super) staging_path: String,
    #[prost(message, optional, tag = "5")]
    pub(super) capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(super) secrets: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct CapacityRange {
    #[prost(int64, tag = "1")]
    pub(super) required_bytes: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StatisticsRequest {
    #[prost(string, tag = "1")]
    pub(super) volume_id: String,
    #[prost(string, tag = "2")]
    pub(super) volume_path: String,
    #[prost(string, tag = "3")]
    pub(super) staging_path: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StatisticsResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) usage: Vec<Usage>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Usage {
    #[prost(int64, tag = "1")]
    pub(super) available: i64,
    #[prost(int64, tag = "2")]
    pub(super) total: i64,
    #[prost(int64, tag = "3")]
    pub(super) used: i64,
    #[prost(int32, tag = "4")]
    pub(super) unit: i32,
}
