//! The former place of what volume backups have in common, and the first way to name one in a claim.

pub use kontiki_api::repository::{ACCESS, Access, Backup, LISTED_MAX, ROUTE, Repository, STATE, State};
pub use kontiki_api::volume_backup::annotation::*;

/// The API group of a claim's `dataSourceRef` that names the backups of a claim.
pub const GROUP: &str = "backup.kontiki.io";
/// The kind of such a reference.
pub const KIND: &str = "VolumeBackup";
