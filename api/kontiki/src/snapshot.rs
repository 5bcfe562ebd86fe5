//! What a restic snapshot records of a volume's backup: format 16, which adds tags to format 5.
//!
//! | field | holds |
//! |---|---|
//! | host | the claim's UID |
//! | tag `files` or `block` | the volume's mode. Only a complete backup has it |
//! | tag `cluster=ID` | the cluster that made it |
//! | tag `namespace=UID` | the namespace that owns it |
//! | tag `capacity=BYTES` | the volume's size |
//! | tag `default` | says that nobody has asked for it (format 31) |
//! | tag `damaged` | says that data of it is missing from the repository |

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::local_storage::Form;

/// The tag of a backup that has lost data.
pub const DAMAGED: &str = "damaged";
/// The tag of a backup that the default schedule has made.
pub const DEFAULT: &str = "default";
const BLOCK: &str = "block";
const FILES: &str = "files";

/// One of restic's snapshots, as `restic snapshots --json` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

/// The tags of a new backup. What is not known, and so empty or 0, is left out.
pub fn tags(form: Form, cluster: &str, namespace_uid: &str, capacity: u64) -> Vec<String> {
    let capacity = if capacity == 0 { String::new() } else { capacity.to_string() };
    let values = [("cluster", cluster), ("namespace", namespace_uid), ("capacity", &capacity)];
    let known =
        values.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name}={value}"));
    std::iter::once(if form == Form::Block { BLOCK } else { FILES }.to_owned()).chain(known).collect()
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
}
