//! The repository that holds a claim's backups, how nodes reach it, and what a volume records of it.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::Time;
use crate::snapshot::Snapshot;

/// On a PersistentVolume: its [`State`], as JSON.
pub const STATE: &str = "backup.kontiki.io/state";
/// The masters' route to the repositories, followed by `NAMESPACE/CLAIM/` and a path of restic's REST protocol or [`SESSION`].
pub const ROUTE: &str = "/kontiki-volumes/v1/";
/// The path in a repository that gives a [`Session`]: by GET for reading, and by POST for a backup, which creates the repository.
pub const SESSION: &str = "session";
/// The masters' route that gives administrators the [`Catalog`]. The parameters `namespace` and `claim` narrow it.
pub const CATALOG: &str = "/kontiki-volume-backups/v1";
/// How many backups a [`State`] lists.
pub const LISTED_MAX: usize = 40;
const SHORT_ID_CHARS: usize = 8;

/// The restic repository of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Repository {
    /// The claim's namespace.
    pub namespace: String,
    /// Its name.
    pub claim: String,
}

impl Repository {
    /// Whether both are names of API objects, and so safe in a path.
    pub fn is_valid(&self) -> bool {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        let is_name =
            |name: &&String| (1..=253).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_allowed);
        [&self.namespace, &self.claim].iter().all(is_name)
    }
}

impl std::fmt::Display for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.claim)
    }
}

/// What a node needs for one task on a repository.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Session {
    /// The repository's password.
    pub password: String,
    /// Whether the repository has been created.
    pub exists: bool,
    /// The ID of the key that restic should try first, since it opens quickly; empty if there is none.
    pub key_hint: String,
    /// This cluster's ID, as 16 hexadecimal digits.
    pub cluster: String,
    /// The IDs of the clusters that this one has succeeded. Their backups count as its own.
    pub predecessors: Vec<String>,
    /// Whether some node is restoring from the repository, so that nothing in it may be deleted.
    pub is_being_read: bool,
}

/// What the masters' `--backup-to` holds of volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The repositories, by namespace and claim.
    pub items: Vec<Listed>,
}

/// One repository of a [`Catalog`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// Whose it is.
    pub repository: Repository,
    /// Its good backups. The newest is last.
    pub backups: Vec<Snapshot>,
    /// Why it cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// One backup, which restic calls a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// restic's short ID.
    pub id: String,
    /// The moment that it shows.
    #[schemars(with = "Time")]
    pub time: Timestamp,
}

impl Snapshot {
    /// Its short ID, and its time in whole seconds.
    pub fn summary(&self) -> Backup {
        Backup { id: self.id.chars().take(SHORT_ID_CHARS).collect(), time: Time::in_seconds(self.time).0 }
    }
}

/// The record of one volume's backups, from which their schedule follows.
///
/// It is on the PersistentVolume, because one write must record a backup, and because no quota, webhook or deletion in the claim's
/// namespace may stop or reset the schedule. The kinds of [`crate::volume_backup`] show it to that namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// When the last one ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<Timestamp>,
    /// The last request by annotation that was carried out.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request: String,
    /// Why the one that is due has not been made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The [reason](crate::reason) for that error.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The request by annotation at the time of that error.
    #[serde(rename = "failedRequest", skip_serializing_if = "String::is_empty")]
    pub failed_request: String,
    /// When that error ended a default backup, which is not attempted again for a while.
    #[serde(rename = "defaultFailed", skip_serializing_if = "Option::is_none")]
    pub default_failed: Option<Timestamp>,
    /// The newest is last.
    pub backups: Vec<Backup>,
}

impl State {
    /// The state in an annotation; that of a volume without backups if there is none.
    pub fn parse(annotation: &str) -> Self {
        serde_json::from_str(annotation).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_cannot_name_another_directory() {
        let is_valid = |claim: &str| Repository { namespace: "a".into(), claim: claim.into() }.is_valid();
        assert!(is_valid("data-db-0.x"));
        assert!(!["", "..", "a/b", "A", "a%2f"].into_iter().any(is_valid));
    }
}
