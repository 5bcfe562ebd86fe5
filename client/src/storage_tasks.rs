//! Work on volumes that controllers give to a node (docs/decisions/0088).
//!
//! A node's tasks are the entries of one Secret, which only that node may read. It repeats a task until that succeeds or is
//! withdrawn, so each is idempotent, and tells the [`Outcome`] in its [report](crate::local_storage::Report).

use serde::{Deserialize, Serialize};

use crate::local_storage::Form;
pub use crate::local_storage::Outcome;
use crate::shared_storage::Share;
use crate::volume_backup::Repository;

pub use apimachinery::storage_tasks::{NAMESPACE, secret_name};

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

/// A volume or a snapshot that a task creates in the pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedDirectory {
    /// The file system.
    pub share: Share,
    /// The key for CephFS.
    pub key: Option<String>,
    /// The directory's name.
    pub handle: String,
}
