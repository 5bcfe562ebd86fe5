//! `Role`: permissions in one namespace.

use apimachinery::schema::types;

use super::rules::{self, Reach};
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "roles",
    columns: rules::ROLE_COLUMNS,
    row: rules::role_row,
    check: |role, errors| rules::check_rules(role, Reach::Namespace, errors),
    ..rules::BASE.for_type(&types::RBAC_V1_ROLE)
};
