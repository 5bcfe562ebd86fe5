//! RBAC escalation prevention: writing a role or binding needs every permission in it, or the verb `escalate` (roles)
//! or `bind` (bindings). An aggregated role can come to allow anything, so writing one needs all permissions.

use api::status::{Grouped, Status};
use apimachinery::{
    Object, Struct,
    view::{
        View as _,
        rbac::v1::{ClusterRole, Role, RoleBinding},
    },
};

use super::{Change, Operation};
use crate::{
    access::authorization::rbac::{Missing, PolicyRule},
    error::Result,
    registry::storage::object_of,
    request::user::MASTERS,
};

const GROUP: &str = "rbac.authorization.k8s.io";

/// The object without what the garbage collector changes, which it does without holding what the role allows.
fn without_collector_fields(object: &Object) -> Struct {
    let mut body = object.body.clone();
    for field in ["finalizers", "managedFields", "ownerReferences", "resourceVersion"] {
        body.remove(&format!("metadata.{field}"));
    }
    body
}

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    if change.kind.group != GROUP || change.operation == Operation::Delete || change.user.in_group(MASTERS) {
        return Ok(());
    }
    if change.old.is_some_and(|old| without_collector_fields(old) == without_collector_fields(object)) {
        return Ok(());
    }
    match change.kind.plural {
        "roles" | "clusterroles" => role(change, object),
        _ => binding(change, object).await,
    }
}

fn role(change: &Change<'_>, object: &Object) -> Result<()> {
    // As for every other verb, a rule with `resourceNames` does not cover a name that only the body has.
    if change.allows("escalate", GROUP, change.kind.plural, change.namespace, change.authorized_name) {
        return Ok(());
    }
    holds(change, object, &PolicyRule::of_role(object))?;
    let selects = |role: &Object| !ClusterRole::like(role).aggregation_rule().cluster_role_selectors().is_empty();
    // Who could take the selectors away could keep a role from being tightened.
    if (selects(object) || change.old.is_some_and(selects)) && missing(change, &PolicyRule::everything()).is_some() {
        return Err(change.forbidden(object.name(), "must have cluster-admin privileges to use the aggregationRule"));
    }
    Ok(())
}

async fn binding(change: &Change<'_>, object: &Object) -> Result<()> {
    let reference = RoleBinding::like(object).role_ref();
    let name = reference.name();
    let (plural, namespace) = match reference.kind() {
        "ClusterRole" => ("clusterroles", ""),
        _ => ("roles", change.namespace),
    };
    if change.allows("bind", GROUP, plural, change.namespace, name) {
        return Ok(());
    }
    // A role that is not there yet could turn out to allow anything.
    let role = change.find(GROUP, plural, namespace, name).await?;
    let role = role.ok_or_else(|| Status::not_found(Grouped::new(GROUP, plural), name))?;
    let ty = if plural == "roles" { Role::TYPE } else { ClusterRole::TYPE };
    holds(change, object, &PolicyRule::of_role(&object_of(&role, ty)?))
}

fn missing(change: &Change<'_>, rules: &[PolicyRule]) -> Option<Missing> {
    change.authorizer.roles.read().missing(change.user, change.namespace, rules)
}

fn holds(change: &Change<'_>, object: &Object, rules: &[PolicyRule]) -> Result<()> {
    let missing = match missing(change, rules) {
        None => return Ok(()),
        Some(Missing::Rule(rule)) => rule,
        Some(Missing::TooWide) => {
            let why = "checking that the user holds these rules takes more than 10 million comparisons: split the role, \
                       or have it written by a user who may escalate or bind it";
            return Err(change.forbidden(object.name(), why));
        }
    };
    let missing = serde_json::to_string(&missing).unwrap_or_default();
    let (user, groups) = (&change.user.name, &change.user.groups);
    let why = format!(
        "user \"{user}\" (groups={groups:?}) is attempting to grant RBAC permissions not currently held:\n{missing}"
    );
    Err(change.forbidden(object.name(), &why))
}
