//! The ClusterRole aggregation controller: a role with an aggregation rule gets the rules of the roles that it selects.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;
use client::matching::label_selector;
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::json;

use crate::framework::caches::resources::CLUSTER_ROLES;
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch};
use crate::meta;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "cluster_role_aggregation",
    component: "clusterrole-aggregation-controller",
    workers: 1,
    watches: &[Watch::of(CLUSTER_ROLES, of_any)],
    reconcile: gather,
};

/// All that is looked at.
pub struct View<'a> {
    /// The role.
    pub role: &'a ClusterRole,
    /// At least the roles that it selects, in the order of their names.
    pub roles: &'a [ClusterRole],
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let Some(rule) = &view.role.aggregation_rule else { return plan };
    let name = view.role.metadata.name.clone().unwrap_or_default();
    let selectors = rule.cluster_role_selectors.iter().flatten();
    let mut others: Vec<&ClusterRole> =
        view.roles.iter().filter(|other| other.metadata.name.as_ref() != Some(&name)).collect();
    let (mut rules, mut seen) = (Vec::<PolicyRule>::new(), BTreeSet::new());
    for selector in selectors {
        for other in others.extract_if(.., |other| selects(selector, other.metadata.labels.as_ref())) {
            rules.extend(other.rules.iter().flatten().filter(|rule| seen.insert(json!(rule).to_string())).cloned());
        }
    }
    if view.role.rules.clone().unwrap_or_default() != rules {
        let patch = json!({ "rules": rules });
        plan.request(Action::patch(CLUSTER_ROLES, Key::new("", name), patch));
    }
    plan
}

fn selects(selector: &LabelSelector, labels: Option<&BTreeMap<String, String>>) -> bool {
    label_selector(selector).is_some_and(|selector| selector.matches(|key| labels?.get(key).map(String::as_str)))
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let role: ClusterRole = context.caches.typed(&item.key)?;
    let selectors = role.aggregation_rule.as_ref()?.cluster_role_selectors.iter().flatten();
    let selectors: Vec<_> = selectors.filter_map(label_selector).collect();
    let entries = context.caches.of(&CLUSTER_ROLES).list();
    // Decoding all roles would delay a grant, which clients use right after they have created its role.
    let selected = entries.iter().filter(|entry| selectors.iter().any(|it| meta::selects(it, entry.object.header())));
    let mut roles: Vec<ClusterRole> = selected.filter_map(|entry| entry.decode().ok()).collect();
    roles.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
    Some(reconcile(&View { role: &role, roles: &roles }))
}

/// Any role may be one that another one selects. Which of them select is seen when each is looked at, once for many changes: at a
/// start all roles come one after the other.
fn of_any(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.all(CLUSTER_ROLES, occurrence.caches.of(&CLUSTER_ROLES).list());
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::CONTROLLER;
    use crate::testing::check;

    fn role(name: &str, labels: &str, rest: &str) -> String {
        format!(
            "{{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {{name: {name}, labels: {labels}}}, {rest}}}"
        )
    }

    #[test]
    fn a_role_allows_what_the_roles_allow_that_it_selects() {
        let rule = "{verbs: [get], apiGroups: [''], resources: [pods]}";
        let selector = "aggregationRule: {clusterRoleSelectors: [{matchLabels: {to: all}}]}";
        let other = role("one", "{to: all}", &format!("rules: [{rule}]"));
        let stranger = role("stranger", "{to: none}", "rules: [{verbs: ['*'], apiGroups: ['*'], resources: ['*']}]");
        let all = |rules: &str| {
            let own = role("all", "{to: all}", &format!("{selector}, rules: {rules}"));
            [own, other.clone(), stranger.clone()].join("\n---\n")
        };
        check(
            &CONTROLLER,
            "clusterroles all",
            &all("[]"),
            expect![[r#"
            patch clusterroles.rbac.authorization.k8s.io all {"rules":[{"apiGroups":[""],"resources":["pods"],"verbs":["get"]}]}
        "#]],
        );
        check(
            &CONTROLLER,
            "clusterroles all",
            &all(&format!("[{rule}]")),
            expect![[r#"
            nothing to do
        "#]],
        );
    }
}
