//! The paths of a master's routes for operator commands.

/// The state of all members of the store, as a `StoreReport`.
pub const STATUS_PATH: &str = "/kontiki/v1/store/status";
/// A snapshot; the header `store::SNAPSHOT_UP_TO_DATE` says whether a quorum confirmed it.
pub const SNAPSHOT_PATH: &str = "/kontiki/v1/store/snapshot";
/// `POST` makes a backup, and returns the encrypted file.
pub const BACKUP_PATH: &str = "/kontiki/v1/store/backup";

/// The query that asks a master for its own state only. An older one ignores it, and reports on all.
pub const OWN_QUERY: &str = "own";
