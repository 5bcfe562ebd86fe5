//! `ClusterRole`: permissions in all namespaces, on cluster-scoped resources and on non-resource URLs.

use apimachinery::{
    schema::types,
    selector,
    validation::{Path, Value},
    view::{View as _, rbac::v1::ClusterRole},
};

use super::rules::{self, Reach};
use crate::strategy::{Kind, Scope};
use crate::table::NAME_AND_CREATION;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "clusterroles",
    scope: Scope::Cluster,
    columns: NAME_AND_CREATION,
    check: |role, errors| {
        rules::check_rules(role, Reach::Cluster, errors);
        let path = Path::Root.field("aggregationRule");
        let path = path.field("clusterRoleSelectors");
        let rule = ClusterRole::of(role).aggregation_rule();
        let selectors = rule.cluster_role_selectors();
        if rule.is_set() && selectors.is_empty() {
            errors.required(&path, "at least one clusterRoleSelector required if aggregationRule is non-nil");
        }
        for (path, selector) in path.items(selectors) {
            let known = errors.len();
            selector::check_object(selector.as_node(), &path, errors);
            if errors.len() > known {
                errors.invalid(&path, Value::text("null"), "invalid label selector.");
            }
        }
    },
    ..rules::BASE.for_type(&types::RBAC_V1_CLUSTER_ROLE)
};
