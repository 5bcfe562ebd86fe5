//! A trial of the newest backups, once or on a schedule: the [`BackupRehearsal`].
//!
//! A run goes through the claims in the order of their names. Its whole state is in the status, so another leader can go on with it.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::{Condition, Time};
use crate::local_storage::Form;

/// How many results a status lists, and how many claims without a backup.
pub const LISTED_MAX: usize = 100;

/// What is rehearsed, and when. Every change begins a new run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "BackupRehearsal")]
#[kube(status = "BackupRehearsalStatus", derive = "PartialEq", derive = "Default")]
#[kube(doc = "BackupRehearsal restores the newest backups to scratch space, verifies them, and reports the time.")]
#[kube(printcolumn(name = "Every", type_ = "string", json_path = ".spec.every"))]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"))]
#[kube(printcolumn(name = "Last Success", type_ = "date", json_path = ".status.lastSuccessTime"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
#[serde(rename_all = "camelCase")]
pub struct BackupRehearsalSpec {
    /// The time from the end of one run to the next, such as 7d, or "off". By default, there is only one run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40))]
    pub every: Option<String>,
    /// The namespace whose claims are rehearsed. The default is all namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: Option<String>,
    /// Any text. Each new value asks for a run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100))]
    pub request: Option<String>,
}

/// How the rehearsals have gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupRehearsalStatus {
    /// Ready is False from the first backup that cannot be restored until a whole run has succeeded.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// When the last run ended that restored every backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<Time>,
    /// The run that is under way, or else the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<Run>,
}

/// One pass through the claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Run {
    /// The generation of the object for which it began.
    pub generation: i64,
    /// When it began.
    pub start_time: Time,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
    /// NAMESPACE/NAME of the last claim that it has come to.
    pub reached: String,
    /// The backups that are being restored.
    pub running: Vec<Trial>,
    /// Up to 100 results. Failures are listed in preference to successes.
    pub results: Vec<Trial>,
    /// How many backups were restored and verified.
    pub restored: u32,
    /// How many were not.
    pub failed: u32,
    /// The bytes that all restores have transferred.
    pub transferred_bytes: u64,
    /// How many bound claims of local volumes have no backup.
    pub without_backup: u32,
    /// NAMESPACE/NAME of the first 100 of those.
    pub claims_without_backup: Vec<String>,
}

/// The restore of one claim's newest backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Trial {
    /// NAMESPACE/NAME of the claim.
    pub claim: String,
    /// The backup's ID. Until it is restored, this is the claim's UID, which stands for its newest backup.
    pub backup: String,
    /// The moment that the backup shows, once it is restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_time: Option<Time>,
    /// What holds the volume's data.
    pub form: Form,
    /// The volume's capacity in bytes.
    pub capacity: u64,
    /// The node that restores it; empty if none can.
    pub node: String,
    /// How long the node has worked on it.
    pub seconds: u64,
    /// The bytes that the node has transferred.
    pub transferred_bytes: u64,
    /// Why it was not restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
