//! Backups of local volumes: the annotations by which users ask for them, and their state (docs/reference/volume-backups.md).

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The API group of a claim's `dataSourceRef` that names the backups of a claim.
pub const GROUP: &str = "backup.kontiki.io";
/// The kind of such a reference.
pub const KIND: &str = "VolumeBackup";

/// On a claim or its class: the interval, or `off`.
pub const EVERY: &str = "backup.kontiki.io/every";
/// On a claim or its class: how many of the newest backups are kept.
pub const KEEP: &str = "backup.kontiki.io/keep";
/// On a claim or its class: for how many days the last backup is kept.
pub const KEEP_DAILY: &str = "backup.kontiki.io/keep-daily";
/// On a claim or its class: the longest that a backup, a snapshot or a clone may pause its pods.
pub const MAX_PAUSE: &str = "backup.kontiki.io/max-pause";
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
/// On a PersistentVolume: its [`State`], as JSON.
pub const STATE: &str = "backup.kontiki.io/state";
/// On a PersistentVolume: the time of the backup that it was created from.
pub const RESTORED_FROM: &str = "backup.kontiki.io/restored-from";

/// The masters' route to the repositories, followed by `NAMESPACE/CLAIM/` and a path of restic's REST protocol or [`ACCESS`].
pub const ROUTE: &str = "/kontiki-volumes/v1/";
/// The path in a repository that gives its [`Access`].
pub const ACCESS: &str = "access";
/// How many backups a [`State`] lists.
pub const LISTED_MAX: usize = 40;

/// The restic repository of a claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

/// What a node needs to open a repository.
#[derive(Clone, Serialize, Deserialize)]
pub struct Access {
    /// Its password.
    pub password: String,
    /// Whether it has been created.
    pub exists: bool,
}

/// One backup, which restic calls a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// restic's short ID.
    pub id: String,
    /// The moment that it shows.
    pub time: Timestamp,
}

/// The backups of one volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// When the last one ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<Timestamp>,
    /// The last [`REQUEST`] that was carried out.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request: String,
    /// Why the one that is due has not been made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The [`REQUEST`] at the time of that error.
    #[serde(rename = "failedRequest", skip_serializing_if = "String::is_empty")]
    pub failed_request: String,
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
