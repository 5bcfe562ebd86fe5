//! `RoleBinding`: grants a role in one namespace.

use apimachinery::schema::types;

use super::rules;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "rolebindings",
    columns: rules::BINDING_COLUMNS,
    cells: rules::binding_cells,
    defaults: rules::binding_defaults,
    check: |binding, errors| rules::check_binding(binding, &["Role", "ClusterRole"], errors),
    check_update: rules::check_binding_update,
    ..rules::BASE.for_type(&types::RBAC_V1_ROLE_BINDING)
};
