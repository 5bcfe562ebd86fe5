//! The default roles and bindings in the system namespaces.
//!
//! Kontiki does not use them. They are for an external scheduler, controller manager or cloud controller, under its
//! usual identity.

use apimachinery::view::{View as _, meta::v1::ObjectMeta, rbac::v1::PolicyRule};
use serde_json::{Value, json};

use super::policy::{AUTHENTICATION, READ, Rule, metadata, rule};

const SYSTEM: &str = "kube-system";
const EVENTS: Rule = ("core events.k8s.io", "events", "create patch update");
const LOCKS: Rule = ("coordination.k8s.io", "leasecandidates leases", "create get list update watch");

/// Rules for objects of one name.
type Named = (Rule, &'static str);

/// A Role: namespace, name, rules, rules for one object, and users (`u:`) and service accounts of kube-system (`s:`).
type Role = (&'static str, &'static str, &'static [Rule], &'static [Named], &'static [&'static str]);

const ROLES: &[Role] = &[
    (
        SYSTEM,
        "system::leader-locking-kube-controller-manager",
        &[LOCKS],
        &[],
        &["u:system:kube-controller-manager", "s:kube-controller-manager", "s:leader-election-controller"],
    ),
    (SYSTEM, "system::leader-locking-kube-scheduler", &[LOCKS], &[], &["u:system:kube-scheduler", "s:kube-scheduler"]),
    (SYSTEM, "system:controller:bootstrap-signer", &[("core", "secrets", READ)], &[], &["s:bootstrap-signer"]),
    (
        SYSTEM,
        "system:controller:cloud-provider",
        &[("core", "configmaps", "create get list watch")],
        &[],
        &["s:cloud-provider"],
    ),
    (
        SYSTEM,
        "system:controller:token-cleaner",
        &[("core", "secrets", "delete get list watch"), EVENTS],
        &[],
        &["s:token-cleaner"],
    ),
    (
        "kube-public",
        "system:controller:bootstrap-signer",
        &[("core", "configmaps", READ), EVENTS],
        &[(("core", "configmaps", "update"), "cluster-info")],
        &["s:bootstrap-signer"],
    ),
];

/// All of them and their bindings.
pub(super) fn objects() -> Vec<Value> {
    let readers = ["u:system:kube-controller-manager", "u:system:kube-scheduler"];
    let reader = format!("{AUTHENTICATION}-reader");
    let mut objects = vec![binding(SYSTEM, &format!("system::{reader}"), &reader, &readers)];
    for (namespace, name, rules, named, subjects) in ROLES {
        objects.push(role(namespace, name, rules, named));
        objects.push(binding(namespace, name, name, subjects));
    }
    objects
}

fn role(namespace: &str, name: &str, rules: &[Rule], named: &[Named]) -> Value {
    let of_one = |(rules, name): &Named| {
        let mut rule = rule(rules);
        PolicyRule::edit(&mut rule).resource_names().push(*name);
        rule
    };
    let rules: Vec<Value> = rules.iter().map(rule).chain(named.iter().map(of_one)).collect();
    let mut metadata = metadata(name);
    ObjectMeta::edit(&mut metadata).namespace().set(namespace);
    json!({ "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": metadata, "rules": rules })
}

fn binding(namespace: &str, name: &str, role: &str, subjects: &[&str]) -> Value {
    const GROUP: &str = "rbac.authorization.k8s.io";
    let subject = |subject: &&str| match subject.strip_prefix("s:") {
        Some(account) => json!({ "kind": "ServiceAccount", "namespace": SYSTEM, "name": account }),
        None => json!({ "kind": "User", "apiGroup": GROUP, "name": subject.trim_start_matches("u:") }),
    };
    let mut metadata = metadata(name);
    ObjectMeta::edit(&mut metadata).namespace().set(namespace);
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": metadata,
        "roleRef": { "apiGroup": GROUP, "kind": "Role", "name": role },
        "subjects": subjects.iter().map(subject).collect::<Vec<_>>(),
    })
}
