//! A trial of the newest backups, once or on a schedule: the [`BackupRehearsal`].

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::Condition;

/// What is rehearsed, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "BackupRehearsal")]
#[kube(category = "kontiki", status = "BackupRehearsalStatus", derive = "PartialEq", derive = "Default")]
#[kube(doc = "BackupRehearsal restores the newest backups to scratch space, verifies them, and reports the time.")]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupRehearsalSpec {
    /// The time from the end of one rehearsal to the next, such as 7d. By default, there is only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
}

/// How the rehearsals have gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupRehearsalStatus {
    /// Ready is False if the last rehearsal has failed.
    #[serde(default)]
    pub conditions: Vec<Condition>,
}
