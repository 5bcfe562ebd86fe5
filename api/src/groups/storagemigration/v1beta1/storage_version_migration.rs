//! `StorageVersionMigration` v1beta1: a view of `storagemigration.k8s.io/v1`.

use crate::groups::storagemigration::v1::storage_version_migration as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::preview(&present::KIND, "v1beta1");
