//! The rows through which masters report on their backups, and are asked for one.

use kontiki_host::files::Format;
use serde::{Deserialize, Serialize};

/// The prefix of all these rows.
pub const ROWS: &str = "/kontiki/backups/";
/// A [`Record`] for each master, by member ID.
pub const MASTERS: &str = "/kontiki/backups/masters/";
/// An empty row, by member ID, asks that master for a backup. The master deletes it as it reports the result.
pub const REQUESTS: &str = "/kontiki/backups/requests/";
/// An empty row that exists once somebody has had the recovery key.
pub const KEY_EXPORTED: &str = "/kontiki/backups/key-exported";

/// The key of a master's row under one of the prefixes.
pub fn row(prefix: &str, member_id: u64) -> String {
    format!("{prefix}{member_id:016x}")
}

/// What one master knows about backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The format version.
    pub format: Format,
    /// `None` if it has no schedule.
    pub every_seconds: Option<u64>,
    /// Whether it encrypts to `--backup-recipient` instead of the cluster's recovery key.
    pub has_recipients: bool,
    /// Its own directory.
    pub local: Place,
    /// Its `--backup-to`.
    pub remote: Option<Place>,
}

/// One location, as a master last found it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The directory or URL.
    pub location: String,
    /// This cluster's newest backup there.
    pub last_good: Option<Saved>,
    /// Why the last attempt failed: the cause, a semicolon and the fix.
    pub error: Option<String>,
    /// What is wrong although backups arrive, in the same form.
    pub warning: Option<String>,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The file's path or URL.
    pub file: String,
    /// When it was made, in Unix seconds.
    pub time: i64,
    /// Its size.
    pub bytes: u64,
}
