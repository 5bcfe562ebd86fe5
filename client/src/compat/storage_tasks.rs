//! The Secret in which agents up to 0.2.0 get their tasks: one entry for each, which only that node may read.
//!
//! Every agent uses it until the upgrade is committed. Afterwards, a [`typed::NodeStorageSpec`] has the same content.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
pub use apimachinery::storage_tasks::{NAMESPACE, secret_name};
use k8s_openapi::api::core::v1::Secret;
pub use kontiki_api::node_storage::{NewVolume, Outcome};
use kontiki_api::{build, local_storage::Form, node_storage as typed, repository::Repository, shared_storage::Share};
use serde::{Deserialize, Serialize};

/// The Node annotation that changes whenever its Secret does.
pub const REVISION: &str = "storage.kontiki.io/tasks";
/// The type of the Secrets.
pub const SECRET_TYPE: &str = "kontiki.io/storage-tasks";

/// One piece of work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "task")]
pub enum Task {
    /// Copy a volume or a snapshot of the pool, as it is at one moment.
    Copy {
        /// The handle to read.
        from: String,
        /// What to create.
        to: NewVolume,
        /// The longest that the pods of the source may be paused.
        pause_seconds: u32,
    },
    /// Back up a volume of the pool, and delete the backups that have expired.
    Backup {
        /// The volume.
        handle: String,
        /// What holds its data.
        form: Form,
        /// Where the backup goes.
        repository: Repository,
        /// The claim's UID. Only backups of the same claim expire.
        claim_uid: String,
        /// How many of the newest backups are kept.
        keep: u32,
        /// For how many days the last backup is kept.
        keep_daily: u32,
        /// The longest that its pods may be paused.
        pause_seconds: u32,
        /// Tells this backup from the next.
        occasion: String,
    },
    /// Create a volume from a backup.
    Restore {
        /// Where the backup is.
        repository: Repository,
        /// The backup's ID, or the UID of the claim whose newest is meant; empty for the newest of all.
        version: String,
        /// What to create.
        to: NewVolume,
    },
    /// Create the directory of a shared volume, or change its quota.
    Provide {
        /// The directory.
        directory: SharedDirectory,
        /// Its quota.
        bytes: u64,
        /// False if the directory must exist already.
        creates: bool,
    },
    /// Delete the directory of a shared volume.
    Remove {
        /// The directory.
        directory: SharedDirectory,
    },
}

/// The directory of a shared volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedDirectory {
    /// The file system.
    pub share: Share,
    /// The key for CephFS.
    pub key: Option<String>,
    /// The directory's name.
    pub handle: String,
}

/// The tasks in a node's Secret, by key. One that cannot be read is left out.
pub fn tasks_in(secret: Secret) -> BTreeMap<String, typed::Task> {
    let entries = secret.data.unwrap_or_default().into_iter();
    entries.filter_map(|(key, json)| Some((key, serde_json::from_slice::<Task>(&json.0).ok()?.into()))).collect_map()
}

impl From<Task> for typed::Task {
    fn from(task: Task) -> Self {
        let directory_of =
            |SharedDirectory { share, key, handle }| build!(typed::SharedDirectory { share, key, handle });
        match task {
            Task::Copy { from, to, pause_seconds } => Self::Copy(build!(typed::CopyTask { from, to, pause_seconds })),
            Task::Backup { handle, form, repository, claim_uid, keep, keep_daily, pause_seconds, occasion } => {
                let task = build!(typed::BackupTask {
                    handle,
                    form,
                    repository,
                    claim_uid,
                    keep,
                    keep_daily,
                    pause_seconds,
                    occasion,
                });
                Self::Backup(task)
            }
            Task::Restore { repository, version, to } => {
                Self::Restore(build!(typed::RestoreTask { repository, version, to }))
            }
            Task::Provide { directory, bytes, creates } => {
                Self::Provide(build!(typed::ProvideTask { directory: directory_of(directory), bytes, creates }))
            }
            Task::Remove { directory } => Self::Remove(directory_of(directory)),
        }
    }
}

impl Task {
    /// The same task for an agent of 0.2.0, if that knows such work.
    pub fn of(task: typed::Task) -> Option<Self> {
        let directory_of = |typed::SharedDirectory { share, key, handle, .. }| SharedDirectory { share, key, handle };
        Some(match task {
            typed::Task::Copy(typed::CopyTask { from, to, pause_seconds, .. }) => {
                Self::Copy { from, to, pause_seconds }
            }
            typed::Task::Backup(typed::BackupTask {
                handle,
                form,
                repository,
                claim_uid,
                keep,
                keep_daily,
                pause_seconds,
                occasion,
                ..
            }) => Self::Backup { handle, form, repository, claim_uid, keep, keep_daily, pause_seconds, occasion },
            typed::Task::Restore(typed::RestoreTask { repository, version, to, .. }) => {
                Self::Restore { repository, version, to }
            }
            typed::Task::Provide(typed::ProvideTask { directory, bytes, creates, .. }) => {
                Self::Provide { directory: directory_of(directory), bytes, creates }
            }
            typed::Task::Remove(directory) => Self::Remove { directory: directory_of(directory) },
            _ => return None,
        })
    }
}
