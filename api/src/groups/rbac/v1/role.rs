//! `Role`: permissions in one namespace.

use apimachinery::schema::types;

use super::rules::{self, Reach};
use crate::strategy::Kind;
use crate::table::NAME_AND_CREATION;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "roles",
    columns: NAME_AND_CREATION,
    check: |role, errors| rules::check_rules(role, Reach::Namespace, errors),
    ..rules::BASE.for_type(&types::RBAC_V1_ROLE)
};
