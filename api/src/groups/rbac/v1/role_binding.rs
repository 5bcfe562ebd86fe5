//! `RoleBinding`: grants a role in one namespace.

use apimachinery::schema::types;

use super::rules;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "rolebindings",
    check: |binding, errors| rules::check_binding(binding, &["Role", "ClusterRole"], errors),
    ..rules::BINDING.for_type(&types::RBAC_V1_ROLE_BINDING)
};
