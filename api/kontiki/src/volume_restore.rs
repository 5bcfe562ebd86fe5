//! An administrator's request to give claims the data of backups, or to move them: the [`VolumeRestore`].
//!
//! It belongs to no namespace, because it may read the backups of any, also of one that was deleted.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::Condition;

/// Which claims get which data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "VolumeRestore")]
#[kube(category = "kontiki", status = "VolumeRestoreStatus", derive = "PartialEq", derive = "Default")]
#[kube(doc = "VolumeRestore gives claims of local volumes the data of their backups, or moves them to another node.")]
#[kube(printcolumn(name = "Namespace", type_ = "string", json_path = ".spec.namespace"))]
#[kube(printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"))]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct VolumeRestoreSpec {
    /// The namespace of the claims.
    pub namespace: String,
    /// The namespace in which the backups were made. The default is that of the claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_namespace: Option<String>,
    /// The claims.
    pub claims: Vec<RestoredClaim>,
    /// Replace, Move or Fill. The default is Replace.
    #[serde(default)]
    pub mode: Mode,
    /// The node for the new data. By default, the scheduler chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// What is done with the claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct RestoredClaim {
    /// Its name, which is also that of the claim that was backed up.
    pub name: String,
    /// The backup's ID, or the UID of the claim whose newest backup is meant. The default is this claim's newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The size that the claim is to have, such as 20Gi, if that is more than it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
}

/// How far it has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct VolumeRestoreStatus {
    /// Ready is True once all claims have their data, and False while attempts fail.
    #[serde(default)]
    pub conditions: Vec<Condition>,
}
