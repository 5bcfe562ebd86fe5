//! Backups of local volumes: a [`VolumeBackupPolicy`] for each claim, and a [`VolumeBackup`] for each backup.
//!
//! The repository holds the data, and decides which backups exist. After each backup, the node lists what the repository has
//! kept, and a controller creates and deletes VolumeBackups to match. They outlive their claim, as the data does. A VolumeBackup
//! without an ID is a request for a new backup.

use std::time::Duration;

use apimachinery::duration;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::{Condition, Time};

/// The `apiGroup` of a claim's `dataSourceRef` that names all backups of a claim, where `kontiki.io` names a single one.
pub const CLAIM_BACKUPS_GROUP: &str = "backup.kontiki.io";

/// The annotations that are shorthand for these kinds, and those for pods and volumes.
pub mod annotation {
    /// On a claim or its class: the interval, or `off`.
    pub const EVERY: &str = "backup.kontiki.io/every";
    /// On a claim or its class: how many of the newest backups are kept.
    pub const KEEP: &str = "backup.kontiki.io/keep";
    /// On a claim or its class: for how many days the last backup is kept.
    pub const KEEP_DAILY: &str = "backup.kontiki.io/keep-daily";
    /// On a claim or its class: the longest that a backup, a snapshot or a clone may pause its pods.
    pub const MAX_PAUSE: &str = "backup.kontiki.io/max-pause";
    /// On a claim or its class: "true" if a directory that is too large to copy may be read while pods change it.
    pub const READ_LIVE: &str = "backup.kontiki.io/read-live";
    /// On a claim: each new value asks for one backup.
    pub const REQUEST: &str = "backup.kontiki.io/request";
    /// On a claim that is to be restored: which backup.
    pub const VERSION: &str = "backup.kontiki.io/version";
    /// On a pod: the command to run before its volume is copied.
    pub const BEFORE: &str = "backup.kontiki.io/before";
    /// On a pod: the command to run afterwards.
    pub const AFTER: &str = "backup.kontiki.io/after";
    /// On a pod: the container in which these run.
    pub const CONTAINER: &str = "backup.kontiki.io/container";
    /// On a PersistentVolume: the time of the backup that it was created from.
    pub const RESTORED_FROM: &str = "backup.kontiki.io/restored-from";
    /// On a PersistentVolume: the time at which damage was found in its repository, a space, and what was done about it.
    pub const DAMAGE: &str = "backup.kontiki.io/damage";
}

/// What an interval must be.
pub const EVERY_RULE: &str = "off, or at least a minute, like 30m, 6h or 1d";
/// What the longest pause must be.
pub const MAX_PAUSE_RULE: &str = "a time from 1s to 1h";

/// The time between two backups, which is `None` for `off`. The error is [`EVERY_RULE`].
pub fn parse_every(text: &str) -> Result<Option<Duration>, &'static str> {
    let every = duration::parse(text).ok().filter(|every| *every >= Duration::from_secs(60));
    if every.is_some() || text == "off" { Ok(every) } else { Err(EVERY_RULE) }
}

/// The longest pause, in seconds. The error is [`MAX_PAUSE_RULE`].
pub fn parse_max_pause(text: &str) -> Result<u32, &'static str> {
    let pause =
        duration::parse(text).ok().filter(|pause| (Duration::from_secs(1)..=Duration::from_secs(3600)).contains(pause));
    pause.and_then(|pause| pause.as_secs().try_into().ok()).ok_or(MAX_PAUSE_RULE)
}

/// The settings of the backups. One that is left out comes from the annotations of the claim, or else of its StorageClass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "VolumeBackupPolicy", plural = "volumebackuppolicies", namespaced)]
#[kube(category = "kontiki", status = "VolumeBackupPolicyStatus", derive = "PartialEq", derive = "Default")]
#[kube(
    doc = "VolumeBackupPolicy schedules the backups of the PersistentVolumeClaim of the same name, and reports on them."
)]
#[kube(printcolumn(name = "Every", type_ = "string", json_path = ".status.every"))]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"))]
#[kube(printcolumn(name = "Last Backup", type_ = "date", json_path = ".status.lastBackupTime"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
#[serde(rename_all = "camelCase")]
pub struct VolumeBackupPolicySpec {
    /// The time from the end of one backup to the next, such as 30m, 6h or 1d, or "off". It is at least a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40))]
    pub every: Option<String>,
    /// How many of the newest backups are kept. The default is 24.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10000))]
    pub keep: Option<u32>,
    /// For how many days the last backup of the day is kept too. The default is 14.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10000))]
    pub keep_daily: Option<u32>,
    /// The longest time for which a backup, a snapshot or a clone may pause the pods, from 1s to 1h. The default is 30s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40))]
    pub max_pause: Option<String>,
}

/// How the backups of the claim are going.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeBackupPolicyStatus {
    /// Ready is False while the backup that is due cannot be made, and from damage in the repository until a day after its repair.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The interval that is in effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// The moment that the newest backup shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup_time: Option<Time>,
    /// How far the backup has come that is under way. It changes at most every ten seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<BackupProgress>,
}

/// How far a backup has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupProgress {
    /// The key of its task in the node's NodeStorage.
    pub task: String,
    /// What the node does or waits for.
    pub activity: String,
    /// The bytes that the attempt has transferred, in whole MiB.
    pub transferred_bytes: u64,
    /// When this was written.
    pub update_time: Time,
    /// When it last moved data, or else when it became due.
    pub last_movement_time: Time,
}

/// Which backup is meant. It cannot be changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "VolumeBackup", namespaced)]
#[kube(category = "kontiki", status = "VolumeBackupStatus", derive = "PartialEq", derive = "Default")]
#[kube(
    doc = "VolumeBackup is one backup of a local volume. Creating one asks for a backup; a claim's dataSourceRef restores it."
)]
#[kube(selectable = ".spec.claimName")]
#[kube(printcolumn(name = "Claim", type_ = "string", json_path = ".spec.claimName"))]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"))]
#[kube(printcolumn(name = "ID", type_ = "string", json_path = ".status.id"))]
#[kube(printcolumn(name = "Time", type_ = "string", json_path = ".status.time"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
#[serde(rename_all = "camelCase")]
pub struct VolumeBackupSpec {
    /// The name of a PersistentVolumeClaim in the same namespace.
    pub claim_name: String,
    /// The ID of a backup that the claim's repository has already. Leave it out to ask for a new backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9a-f]{8}$"))]
    pub id: Option<String>,
    /// Read every file of the claim's repository before the new backup, so that any damage is found and repaired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
}

/// The state of the backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeBackupStatus {
    /// Ready is True once the backup is saved, False while attempts fail, and Unknown while its repository may be damaged.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The backup's ID in the repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The moment that the backup shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// The UID of the claim that was backed up. Only a later backup of that very claim makes this one expire.
    #[serde(default, rename = "claimUID", skip_serializing_if = "Option::is_none")]
    pub claim_uid: Option<String>,
    /// Requests with the same value are served by one backup, which begins after all of them were created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<String>,
}

impl VolumeBackup {
    /// Its ID in the repository, or `None` while it is a request.
    pub fn id(&self) -> Option<&str> {
        self.spec.id.as_deref().or_else(|| self.status.as_ref()?.id.as_deref())
    }
}
