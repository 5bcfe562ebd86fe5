//! `ClusterRoleBinding`: grants a role cluster-wide.

use apimachinery::schema::types;

use super::rules;
use crate::strategy::{Kind, Scope};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "clusterrolebindings",
    scope: Scope::Cluster,
    columns: rules::BINDING_COLUMNS,
    cells: rules::binding_cells,
    defaults: rules::binding_defaults,
    check: |binding, errors| rules::check_binding(binding, &["ClusterRole"], errors),
    check_update: rules::check_binding_update,
    ..rules::BASE.for_type(&types::RBAC_V1_CLUSTER_ROLE_BINDING)
};
