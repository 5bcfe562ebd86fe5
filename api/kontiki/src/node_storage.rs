//! A node's work on volumes, and its report: one [`NodeStorage`] for each node, under the node's name (docs/decisions/0088).
//!
//! The agent creates the object and writes its status. The controllers write its specification, and each changes only its own
//! tasks. The agent repeats a task until that succeeds or is withdrawn, so every task is idempotent. A node can read no other
//! node's object, and cannot give itself a task: a task is what lets it open a repository of backups or read a Secret.

use std::collections::{BTreeMap, BTreeSet};

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::condition::{Condition, Time};
use crate::local_storage::{DeletedVolume, Form, Stored};
use crate::repository::{Backup, Repository};
use crate::shared_storage::Share;
use crate::snapshot::Snapshot;

/// What the controllers ask of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "NodeStorage")]
#[kube(status = "NodeStorageStatus", derive = "PartialEq", derive = "Default")]
#[kube(
    doc = "NodeStorage holds the storage tasks of the node of the same name, and its report. Only Kontiki writes it."
)]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Available", type_ = "integer", json_path = ".status.available"))]
#[kube(printcolumn(
    name = "Message",
    type_ = "string",
    json_path = ".status.conditions[?(@.type==\"Ready\")].message"
))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
pub struct NodeStorageSpec {
    /// The tasks, by a key of the form OWNER.DIGEST.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "known_tasks")]
    pub tasks: BTreeMap<String, Task>,
    /// The handles of the volumes and snapshots whose data the node must delete.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub delete: BTreeSet<String>,
    /// The volumes in delete whose data goes to the node's trash. All other data is erased at once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trash: Vec<DeletedVolume>,
    /// The handles of the volumes that the node must take out of its trash, because a PersistentVolume names them again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub recover: BTreeSet<String>,
}

/// Skips the tasks of a later release, so that they do not hold up the others.
fn known_tasks<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Task>, D::Error> {
    let all = BTreeMap::<String, serde_json::Value>::deserialize(deserializer)?;
    Ok(all.into_iter().filter_map(|(key, task)| Some((key, serde_json::from_value(task).ok()?))).collect())
}

/// The state of the node's local storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStorageStatus {
    /// Ready is False while the node cannot use the directory of its local volumes. The other fields are then out of date.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The random ID of the directory that holds the volumes. A node that has lost its disk reports another one.
    #[serde(default)]
    pub pool: String,
    /// The bytes that new images may take without causing disk pressure.
    #[serde(default)]
    pub available: u64,
    /// Why this node cannot have images, if it cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
    /// The size of each image by its handle. These no longer count as available.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub images: BTreeMap<String, u64>,
    /// The handles in spec.delete whose data is gone, or in the trash.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub deleted: BTreeSet<String>,
    /// The deleted volumes that can still be recovered, oldest first. Their room counts as available.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trash: Vec<DeletedVolume>,
    /// The volumes and snapshots whose data is in the pool, by handle.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub stored: BTreeMap<String, Stored>,
    /// Whether the agent carries out tasks.
    #[serde(default)]
    pub takes_tasks: bool,
    /// Whether the agent honours isDefault and mayReadLive of a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_default_backups: bool,
    /// The engines of shared volumes whose programs the node has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub engines: BTreeSet<String>,
    /// How the last attempt at each task has ended, by the task's key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub outcomes: BTreeMap<String, Outcome>,
    /// What each task is doing or waiting for, and what it has found, by the task's key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub progress: BTreeMap<String, Progress>,
}

/// How far a task has come. It stays beside the outcome once the task has succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Progress {
    /// What the task does or waits for, as the rest of a sentence that begins with "Node NAME is".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub activity: String,
    /// The bytes that the attempt has sent to the repository and received from it.
    pub transferred_bytes: u64,
    /// How long the attempt has worked, without the time in which it waited for its turn.
    pub seconds: u64,
    /// The damage that a backup or a restore has found in the repository, and what was done about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

/// How the last attempt at a task has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Outcome {
    /// Why it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The cause of that error as one word in CamelCase, if it is one that the masters act on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What has gone wrong without harm to the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// After a backup, the claim's newest ones; after a restore, the one that was restored. The newest is last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<Backup>,
}

/// One piece of work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    /// Copy a volume or a snapshot of the pool, as it is at one moment.
    Copy(CopyTask),
    /// Back up a volume of the pool, and delete the backups that have expired.
    Backup(BackupTask),
    /// Create a volume from a backup.
    Restore(RestoreTask),
    /// Create the directory of a shared volume, or change its quota.
    Provide(ProvideTask),
    /// Delete the directory of a shared volume.
    Remove(SharedDirectory),
    /// Restore a backup to scratch space, verify it, and delete it again.
    Rehearse(RestoreTask),
}

impl Task {
    /// The shared directory that it is about.
    pub fn directory(&self) -> Option<&SharedDirectory> {
        match self {
            Self::Provide(ProvideTask { directory, .. }) | Self::Remove(directory) => Some(directory),
            Self::Copy(_) | Self::Backup(_) | Self::Restore(_) | Self::Rehearse(_) => None,
        }
    }

    /// Whether an image that it creates may get a wrapper. One for a rehearsal needs none.
    pub fn may_wrap(&self) -> bool {
        matches!(
            self,
            Self::Copy(CopyTask { unwrapped: false, .. }) | Self::Restore(RestoreTask { unwrapped: false, .. })
        )
    }

    /// The namespace for which it works. Namespaces take turns, and the tasks of shared volumes count as one with an empty name.
    pub fn namespace(&self) -> &str {
        match self {
            Self::Backup(task) => &task.repository.namespace,
            Self::Copy(CopyTask { to, .. }) | Self::Restore(RestoreTask { to, .. }) => {
                to.claim.split_once('/').map_or("", |(namespace, _)| namespace)
            }
            Self::Rehearse(task) => &task.repository.namespace,
            Self::Provide(_) | Self::Remove(_) => "",
        }
    }
}

/// What to copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CopyTask {
    /// The handle to read.
    pub from: String,
    /// What to create.
    pub to: NewVolume,
    /// Whether the new volume's class forbids a wrapper around its image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unwrapped: bool,
    /// The longest that the pods of the source may be paused.
    pub pause_seconds: u32,
}

/// What to back up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupTask {
    /// The volume.
    pub handle: String,
    /// What holds its data.
    pub form: Form,
    /// Where the backup goes.
    pub repository: Repository,
    /// The claim's UID. Only backups of the same claim expire.
    #[serde(rename = "claimUID")]
    pub claim_uid: String,
    /// How many of the newest backups are kept.
    pub keep: u32,
    /// For how many days the last backup is kept.
    pub keep_daily: u32,
    /// The longest that its pods may be paused.
    pub pause_seconds: u32,
    /// Tells this backup from the next.
    pub occasion: String,
    /// The UID of the claim's namespace, which the backup records as its owner.
    #[serde(default, rename = "namespaceUID", skip_serializing_if = "String::is_empty")]
    pub namespace_uid: String,
    /// The volume's capacity in bytes, which the backup records.
    #[serde(default)]
    pub capacity: u64,
    /// Whether every file of the repository is read first, so that any damage is found and repaired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
    /// Whether nobody has asked for it. It then begins no pause that may last too long, and displaces no backup that was asked for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default: bool,
    /// Whether a directory that is too large to copy may be read while pods change it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_read_live: bool,
}

/// What to restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreTask {
    /// Where the backup is.
    pub repository: Repository,
    /// The backup's ID, or the UID of the claim whose newest is meant; empty for the newest of all.
    pub version: String,
    /// What to create.
    pub to: NewVolume,
    /// Whether the new volume's class forbids a wrapper around its image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unwrapped: bool,
    /// Only the backups of this namespace may be chosen. It is left out when an administrator asks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}

/// One namespace, as distinct from earlier ones with the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    /// Its UID.
    pub uid: String,
    /// When it was created. This decides for a backup that records no owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

impl Snapshot {
    /// Whether it was made in this namespace, and not in an earlier one with the same name.
    pub fn belongs_to(&self, owner: &Owner) -> bool {
        match self.namespace_uid() {
            Some(uid) => uid == owner.uid,
            None => owner.since.is_some_and(|since| self.time >= since.0),
        }
    }
}

/// Which directory to provide.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProvideTask {
    /// The directory.
    pub directory: SharedDirectory,
    /// Its quota.
    pub bytes: u64,
    /// False if the directory must exist already.
    pub creates: bool,
}

/// A volume or a snapshot that a task creates in the pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewVolume {
    /// Its handle.
    pub handle: String,
    /// What holds its data.
    pub form: Form,
    /// The size that its claim requests.
    pub capacity: u64,
    /// `NAMESPACE/NAME` of that claim.
    pub claim: String,
}

/// The directory of a shared volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedDirectory {
    /// The file system.
    pub share: Share,
    /// The directory's name.
    pub handle: String,
    /// The Secret with the key for CephFS. The node may read it while it has the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<SecretReference>,
    /// The Ceph key itself, so that a new one changes the key of the task. It is never part of the object.
    #[serde(skip)]
    pub key: Option<String>,
}

/// Names a Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretReference {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}
