//! The ClusterRole aggregation controller: a role with an aggregation rule gets the rules of the roles that it selects.

use std::collections::BTreeSet;

use client::matching::label_selector;
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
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
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let role: ClusterRole = context.caches.typed(&item.key)?;
    let selectors = role.aggregation_rule.as_ref()?.cluster_role_selectors.iter().flatten();
    let mut others = context.caches.of(&CLUSTER_ROLES).list();
    others.retain(|other| *other.object.header().name != *item.key.name);
    others.sort_by(|one, other| one.object.header().name.cmp(&other.object.header().name));

    let mut rules = Vec::<PolicyRule>::new();
    let mut seen = BTreeSet::new();
    for selector in selectors.filter_map(label_selector) {
        // Decoding all roles would delay a grant, which clients use right after they have created its role.
        let selected = others.extract_if(.., |other| meta::selects(&selector, other.object.header()));
        let granted = selected.filter_map(|other| other.decode::<ClusterRole>().ok()?.rules).flatten();
        rules.extend(granted.filter(|rule| seen.insert(json!(rule).to_string())));
    }

    let is_outdated = role.rules.unwrap_or_default() != rules;
    is_outdated.then(|| Plan::of([Action::patch(CLUSTER_ROLES, item.key.clone(), json!({ "rules": rules }))]))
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
