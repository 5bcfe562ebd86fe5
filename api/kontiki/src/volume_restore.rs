//! An administrator's request to give claims the data of backups, or to move them: the [`VolumeRestore`].
//!
//! It belongs to no namespace, because it may read the backups of any, also of one that was deleted.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::{Condition, Time};

/// Which claims get which data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "VolumeRestore")]
#[kube(status = "VolumeRestoreStatus", derive = "PartialEq", derive = "Default")]
#[kube(doc = "VolumeRestore gives claims of local volumes the data of their backups, or moves them to another node.")]
#[kube(printcolumn(name = "Namespace", type_ = "string", json_path = ".spec.namespace"))]
#[kube(printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"))]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
#[serde(rename_all = "camelCase")]
pub struct VolumeRestoreSpec {
    /// The namespace of the claims.
    pub namespace: String,
    /// The namespace in which the backups were made. The default is that of the claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_namespace: Option<String>,
    /// The claims. With Replace and Move, they all go to one node.
    pub claims: Vec<RestoredClaim>,
    /// Replace, Move or Fill. The default is Replace.
    #[serde(default)]
    pub mode: Mode,
    /// The node for the new data. By default, the scheduler chooses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// What is done with the claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Mode {
    /// Bound claims get the data of a backup, and their former data is retained.
    #[default]
    Replace,
    /// Bound claims take their present data to another node.
    Move,
    /// New claims that name this object in their dataSourceRef start with the data of a backup.
    Fill,
}

/// One claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredClaim {
    /// Its name, which is also that of the claim that was backed up.
    pub name: String,
    /// The backup's ID, or the UID of the claim whose newest backup is meant. The default is this claim's newest, and
    /// with Fill or another sourceNamespace the newest of all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The size that the claim is to have, such as 20Gi, if that is more than it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
}

/// How far it has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRestoreStatus {
    /// Ready is True once all claims have their data, and False after a failure. Only Fill tries again.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// What is being done, or how it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<Step>,
    /// When that step began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_time: Option<Time>,
    /// When this status was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_time: Option<Time>,
    /// The UID of the namespace that Fill serves. A later one with the same name gets nothing.
    #[serde(default, rename = "namespaceUID", skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
    /// The node of the new data, once it is chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The volumes whose data is replaced or moved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<RestoredVolume>,
    /// The UIDs of the pods that have had the former data. It is set once the volumes are held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_pods: Option<Vec<String>>,
    /// Why it is undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The steps of a VolumeRestore. Those before Exchanging can be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "a comment on a variant would turn the schema's enum into a oneOf")]
pub enum Step {
    BackingUp,
    Stopping,
    Placing,
    Restoring,
    Exchanging,
    Undoing,
    Succeeded,
    Failed,
}

/// The volume of one claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoredVolume {
    /// The claim's name.
    pub claim: String,
    /// The claim's PersistentVolume.
    pub name: String,
    /// The PersistentVolume that has the new data until the exchange, and the former data after it.
    pub other: String,
    /// The bytes that the new data may take.
    pub capacity: u64,
    /// The backup's ID, or the UID of the claim whose newest is meant.
    pub backup: String,
    /// The ID and the time of the backup that was restored.
    pub restored_from: String,
    /// The node of the former data.
    pub former_node: String,
    /// Its handle.
    pub former_handle: String,
    /// The ID of its pool.
    pub former_pool: String,
    /// Its capacity in bytes.
    pub former_capacity: u64,
}

impl VolumeRestore {
    /// What is being done, or how it has ended.
    pub fn step(&self) -> Option<Step> {
        self.status.as_ref()?.step
    }

    /// Whether nothing more will be done.
    pub fn has_ended(&self) -> bool {
        matches!(self.step(), Some(Step::Succeeded | Step::Failed))
    }
}
