//! What a restic snapshot records of a volume's backup: format 16, which adds tags to format 5.
//!
//! | field | holds |
//! |---|---|
//! | host | the claim's UID |
//! | tag `files` or `block` | the volume's mode. Only a complete backup has it |
//! | tag `cluster=ID` | the cluster that made it |
//! | tag `namespace=UID` | the namespace that owns it |
//! | tag `capacity=BYTES` | the volume's size |
//! | tag `damaged` | says that data of it is missing from the repository |

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::local_storage::Form;
use crate::node_storage::{BackupTask, Owner};
use crate::repository::Backup;

/// The tag of a backup that has lost data.
pub const DAMAGED: &str = "damaged";
const BLOCK: &str = "block";
const FILES: &str = "files";
const SHORT_ID_CHARS: usize = 8;

/// One of restic's snapshots, as `restic snapshots --json` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Snapshot {
    /// Its whole ID. A snapshot's file does not hold it, since it is the file's name.
    #[serde(default)]
    pub id: String,
    /// The moment that it shows.
    pub time: Timestamp,
    /// The claim's UID.
    #[serde(default)]
    pub hostname: String,
    /// Its tags.
    #[serde(default)]
    pub tags: Vec<String>,
}

/// The tag for the mode of a volume of this form.
pub fn mode_tag(form: Form) -> &'static str {
    if form == Form::Block { BLOCK } else { FILES }
}

/// The tags of the backup that a task makes in this cluster. What is not known is left out.
pub fn tags_for(task: &BackupTask, cluster: &str) -> Vec<String> {
    let capacity = if task.capacity == 0 { String::new() } else { task.capacity.to_string() };
    let values = [("cluster", cluster), ("namespace", &task.namespace_uid), ("capacity", &capacity)];
    let known =
        values.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name}={value}"));
    std::iter::once(mode_tag(task.form).to_owned()).chain(known).collect()
}

impl Snapshot {
    /// Whether it has this tag.
    pub fn has(&self, tag: &str) -> bool {
        self.tags.iter().any(|it| it == tag)
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
    }

    /// Whether it is a complete backup in which no damage was found.
    pub fn is_good(&self) -> bool {
        (self.has(FILES) || self.is_block()) && !self.has(DAMAGED)
    }

    /// Whether it is of a volume with the mode Block.
    pub fn is_block(&self) -> bool {
        self.has(BLOCK)
    }

    /// The ID of the cluster that made it, unless that was 0.2.0.
    pub fn cluster(&self) -> Option<&str> {
        self.value("cluster")
    }

    /// The UID of the namespace in which it was made, unless 0.2.0 made it.
    pub fn namespace_uid(&self) -> Option<&str> {
        self.value("namespace")
    }

    /// The volume's capacity in bytes, unless 0.2.0 made it.
    pub fn capacity(&self) -> Option<u64> {
        self.value("capacity")?.parse().ok()
    }

    /// Whether it was made in this namespace, and not in an earlier one with the same name.
    pub fn belongs_to(&self, owner: &Owner) -> bool {
        match self.namespace_uid() {
            Some(uid) => uid == owner.uid,
            None => owner.since.is_some_and(|since| self.time >= since.0),
        }
    }

    /// Its short ID and its time.
    pub fn summary(&self) -> Backup {
        Backup { id: self.id.chars().take(SHORT_ID_CHARS).collect(), time: self.time }
    }
}
