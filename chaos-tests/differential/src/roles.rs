//! The roles of the tenants and the specialists, which are derived from discovery.

use serde_json::{Value, json};

use crate::{
    case::SUBJECT,
    catalog::Resource,
    users::{ROBOT, TENANT_NAMESPACES},
};

const DEFAULT_ROLES: [&str; 4] = ["cluster-admin", "admin", "edit", "view"];
const VERBS: [&str; 8] = ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];

/// The users with one of Kubernetes' default roles in the tenants' namespaces.
pub(crate) fn tenants() -> Vec<String> {
    DEFAULT_ROLES.iter().map(|role| format!("tenant-{role}")).chain([ROBOT.to_owned()]).collect()
}

/// The users with a narrow role, either in the tenants' namespaces or everywhere.
pub(crate) fn specialists() -> Vec<String> {
    let roles = narrow_roles(&[]).into_iter().map(|(name, _)| name);
    roles.flat_map(|role| [format!("tenant-{role}"), format!("cluster-{role}")]).collect()
}

/// Each role's name and rules.
fn narrow_roles(resources: &[Resource]) -> Vec<(String, Vec<Value>)> {
    let everything = ["*".to_owned()];
    let rule =
        |verbs: &[&str], resources: &[String]| json!({ "apiGroups": ["*"], "resources": resources, "verbs": verbs });
    let named_rule = |verbs: &[&str], names: &[&str]| {
        let mut rule = rule(verbs, &everything);
        rule["resourceNames"] = json!(names);
        rule
    };

    let plurals = Vec::from_iter(resources.iter().map(|resource| resource.plural.clone()));
    let subresources = resources.iter().flat_map(|resource| &resource.subresources);
    let subresources = Vec::from_iter(subresources.map(|subresource| format!("*/{}", subresource.name)));
    let special = named_rule(&["escalate", "bind", "approve", "sign"], &[SUBJECT, "view", "reader", "example.com/*"]);

    let mut roles = Vec::from_iter(VERBS.map(|verb| (format!("only-{verb}"), vec![rule(&[verb], &everything)])));
    roles.push(("writer".to_owned(), vec![rule(&VERBS, &everything)]));
    roles.push(("named".to_owned(), vec![named_rule(&VERBS, &[SUBJECT])]));
    roles.push(("special-verbs".to_owned(), vec![rule(&VERBS, &everything), special]));
    roles.push(("no-subresources".to_owned(), vec![rule(&VERBS, &plurals)]));
    roles.push(("only-subresources".to_owned(), vec![rule(&VERBS, &subresources)]));
    roles
}

/// The ClusterRoles and bindings of the tenants and the specialists.
pub(crate) fn roles_and_bindings(resources: &[Resource]) -> Vec<Value> {
    let mut objects = Vec::new();
    let mut tenant_roles = Vec::from(DEFAULT_ROLES.map(str::to_owned));
    for (name, rules) in narrow_roles(resources) {
        let mut role = rbac_object("ClusterRole", &name);
        role["rules"] = rules.into();
        objects.push(role);
        objects.push(binding("ClusterRoleBinding", &format!("cluster-{name}"), &name));
        tenant_roles.push(name);
    }

    for role in tenant_roles {
        let mut binding = binding("RoleBinding", &format!("tenant-{role}"), &role);
        binding["metadata"]["namespace"] = TENANT_NAMESPACES.join(",").into();
        objects.push(binding);
    }
    objects
}

fn rbac_object(kind: &str, name: &str) -> Value {
    json!({ "apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": { "name": name } })
}

fn binding(kind: &str, user: &str, role: &str) -> Value {
    let mut binding = rbac_object(kind, user);
    binding["roleRef"] = json!({ "kind": "ClusterRole", "name": role });
    binding["subjects"] = json!([{ "kind": "User", "name": user }]);
    binding
}
