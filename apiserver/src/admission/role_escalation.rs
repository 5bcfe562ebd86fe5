//! RBAC escalation prevention: writing a role or binding needs every permission in it, or the verb `escalate` (roles)
//! or `bind` (bindings). An aggregated role can come to allow anything, so writing one needs all permissions.

use api::{
    Object,
    status::{Grouped, Status},
};
use serde::Deserialize;

use super::{Change, Operation};
use crate::{
    authorization::{
        Attributes,
        rbac::{Missing, PolicyRule},
    },
    error::{Error, Result},
    request::user::MASTERS,
};

const GROUP: &str = "rbac.authorization.k8s.io";
/// What of a role or binding can give something to somebody. A label can, since roles are selected by it; finalizers and
/// owners cannot, and the garbage collector changes them without holding what the role allows.
const GIVING: [&str; 6] =
    ["metadata.annotations", "metadata.labels", "aggregationRule", "rules", "roleRef", "subjects"];

#[derive(Deserialize)]
struct Rules {
    #[serde(default)]
    rules: Option<Vec<PolicyRule>>,
}

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    if change.kind.group != GROUP || change.operation == Operation::Delete || change.user.in_group(MASTERS) {
        return Ok(());
    }
    if change.old.is_some_and(|old| GIVING.iter().all(|field| old.at(field) == object.at(field))) {
        return Ok(());
    }
    match change.kind.plural {
        "roles" | "clusterroles" => role(change, object),
        _ => binding(change, object).await,
    }
}

fn role(change: &Change<'_>, object: &Object) -> Result<()> {
    if may(change, "escalate", change.kind.plural, object.name()) {
        return Ok(());
    }
    let Rules { rules } = Rules::deserialize(super::json_of(object)?).map_err(Status::internal)?;
    holds(change, object, &rules.unwrap_or_default())?;
    let selects = |role: &Object| !role.body.items_at("aggregationRule.clusterRoleSelectors").is_empty();
    // Who could take the selectors away could keep a role from being tightened.
    if (selects(object) || change.old.is_some_and(selects)) && missing(change, &PolicyRule::everything()).is_some() {
        return Err(refusal(change, object, "must have cluster-admin privileges to use the aggregationRule"));
    }
    Ok(())
}

async fn binding(change: &Change<'_>, object: &Object) -> Result<()> {
    let name = object.str_at("roleRef.name");
    let (plural, namespace) = match object.str_at("roleRef.kind") {
        "ClusterRole" => ("clusterroles", ""),
        _ => ("roles", change.namespace),
    };
    if may(change, "bind", plural, name) {
        return Ok(());
    }
    // A role that is not there yet could turn out to allow anything.
    let role = change.find(GROUP, plural, namespace, name).await?;
    let role = role.ok_or_else(|| Status::not_found(Grouped::new(GROUP, plural), name))?;
    let Rules { rules } = Rules::deserialize(role).map_err(Status::internal)?;
    holds(change, object, &rules.unwrap_or_default())
}

/// Whether the writer may give what they do not hold, with this role.
fn may(change: &Change<'_>, verb: &str, resource: &str, name: &str) -> bool {
    let namespace = change.namespace;
    let asked =
        Attributes { verb, is_resource: true, group: GROUP, namespace, resource, name, ..Attributes::default() };
    change.authorizer.allows(change.user, &asked)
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
            return Err(refusal(change, object, why));
        }
    };
    let missing = serde_json::to_string(&missing).unwrap_or_default();
    let (user, groups) = (&change.user.name, &change.user.groups);
    let why = format!(
        "user \"{user}\" (groups={groups:?}) is attempting to grant RBAC permissions not currently held:\n{missing}"
    );
    Err(refusal(change, object, &why))
}

fn refusal(change: &Change<'_>, object: &Object, why: &str) -> Error {
    Status::forbidden(Grouped::new(GROUP, change.kind.plural), object.name(), why).into()
}
