//! The state of the cluster's machines, backups and upgrades, as one [`ClusterStatus`] that the leader keeps up to date.
//!
//! The object is only a report. Masters act on rows of the store, which work without the API and which older releases can read, so
//! changing or deleting the object has no effect, and the leader soon writes it again.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::{Condition, Time};

/// The name of the only object.
pub const NAME: &str = "cluster";
/// The type of the condition about the cluster's backups.
pub const BACKED_UP: &str = "BackedUp";
/// The type of the condition about the latest upgrade.
pub const UPGRADED: &str = "Upgraded";

/// There is nothing to set: backups follow the masters' flags, and upgrades follow `kontiki upgrade`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "ClusterStatus", plural = "clusterstatuses")]
#[kube(status = "ClusterState", derive = "PartialEq", derive = "Default")]
#[kube(
    doc = "ClusterStatus reports on the cluster's machines, backups and upgrades. The leader writes it, under the name cluster."
)]
#[kube(validation = Rule::new("self.metadata.name == 'cluster'").message("the only ClusterStatus is named cluster"))]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(
    name = "Backups",
    type_ = "string",
    json_path = ".status.conditions[?(@.type==\"BackedUp\")].reason"
))]
#[kube(printcolumn(name = "Last Backup", type_ = "date", json_path = ".status.lastBackupTime"))]
#[kube(printcolumn(
    name = "Upgrade",
    type_ = "string",
    json_path = ".status.conditions[?(@.type==\"Upgraded\")].reason"
))]
#[kube(printcolumn(name = "Level", type_ = "integer", json_path = ".status.featureLevel"))]
pub struct ClusterStatusSpec {}

/// The state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterState {
    /// BackedUp is False while the cluster's backups fail or are overdue. Upgraded is Unknown while an upgrade is open, and False
    /// once it has stopped. Operational is False while a master or a node has a problem. Ready is False if any of them is.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The feature level, which decides what the masters may store. It rises when an upgrade is committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
    /// When the newest good backup was made. If a master has --backup-to, only those that arrived there count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup_time: Option<Time>,
    /// When the upgrade that is on trial commits itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade_commit_time: Option<Time>,
}
