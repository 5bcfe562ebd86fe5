//! `ClusterRoleBinding`: grants a role cluster-wide.

use apimachinery::schema::types;

use super::rules;
use crate::strategy::{Kind, Scope};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "clusterrolebindings",
    scope: Scope::Cluster,
    check: |binding, errors| rules::check_binding(binding, &["ClusterRole"], errors),
    ..rules::BINDING.for_type(&types::RBAC_V1_CLUSTER_ROLE_BINDING)
};
