//! The paths of a master's routes for operator commands.

/// The state of all members of the store, as a `GroupReport`.
pub const STATUS_PATH: &str = "/kontiki/v1/store/status";
/// `POST` to `ID/remove`, `ID/promote` or `ID/lead` below this changes a member's role.
pub const MEMBERS_PATH: &str = "/kontiki/v1/store/members";
/// A snapshot; the header `store::SNAPSHOT_UP_TO_DATE` says whether a quorum confirmed it.
pub const SNAPSHOT_PATH: &str = "/kontiki/v1/store/snapshot";
/// `POST` makes a backup, and returns the encrypted file.
pub const BACKUP_PATH: &str = "/kontiki/v1/store/backup";
/// `POST` lists the backups at the master's `--backup-to`, or else its own.
pub const BACKUP_LIST_PATH: &str = "/kontiki/v1/backups/list";
/// `POST` returns the cluster's recovery key.
pub const BACKUP_KEY_PATH: &str = "/kontiki/v1/backups/key";
/// `POST` below this carries out an `Operation`.
pub const OPERATIONS_PATH: &str = "/kontiki/v1/admin/";
/// `POST` makes a restored copy the successor of its original.
pub const TAKE_OVER_PATH: &str = "/kontiki/v1/backups/take-over";
/// `POST` adds another cluster's recovery key, for its backups of volumes. `DELETE` removes all such keys.
pub const RECOVERY_KEYS_PATH: &str = "/kontiki/v1/backups/recovery-keys";
/// The master's settings that `kontiki doctor` compares with the hardened configuration, by the names of their flags.
pub const SETTINGS_PATH: &str = "/kontiki/v1/settings";
/// What the routes for the backups of volumes say on a master without `--backup-to`.
pub const NO_BACKUP_PLACE: &str = "volume backups need a place: give every master --backup-to";

/// The query that asks a master for its own state only.
pub const OWN_QUERY: &str = "own";
