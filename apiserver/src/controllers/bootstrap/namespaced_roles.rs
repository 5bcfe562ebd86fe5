//! The default roles and bindings in the system namespaces.
//!
//! Kontiki does not use them. They are for an external scheduler, controller manager or cloud controller, under its
//! usual identity.

use serde_json::Value;

use super::policy::{AUTHENTICATION, EVENTS, READ, Rule, binding, role};

const SYSTEM: &str = "kube-system";
const LOCKS: Rule = ("coordination.k8s.io", "leasecandidates leases", "create get list update watch");

/// A Role: namespace, name, rules, and the users and the service accounts of kube-system that it is bound to.
type Role = (&'static str, &'static str, &'static [Rule], &'static str, &'static str);

const ROLES: &[Role] = &[
    (
        SYSTEM,
        "system::leader-locking-kube-controller-manager",
        &[LOCKS],
        "system:kube-controller-manager",
        "kube-controller-manager leader-election-controller",
    ),
    (SYSTEM, "system::leader-locking-kube-scheduler", &[LOCKS], "system:kube-scheduler", "kube-scheduler"),
    (SYSTEM, "system:controller:bootstrap-signer", &[("core", "secrets", READ)], "", "bootstrap-signer"),
    (
        SYSTEM,
        "system:controller:cloud-provider",
        &[("core", "configmaps", "create get list watch")],
        "",
        "cloud-provider",
    ),
    (
        SYSTEM,
        "system:controller:token-cleaner",
        &[("core", "secrets", "delete get list watch"), EVENTS],
        "",
        "token-cleaner",
    ),
    (
        "kube-public",
        "system:controller:bootstrap-signer",
        &[("core", "configmaps", READ), EVENTS, ("core", "configmaps=cluster-info", "update")],
        "",
        "bootstrap-signer",
    ),
];

/// All of them and their bindings.
pub(super) fn objects() -> Vec<Value> {
    let readers = [("User", "system:kube-controller-manager system:kube-scheduler")];
    let reader = format!("{AUTHENTICATION}-reader");
    let mut objects = vec![binding(SYSTEM, &format!("system::{reader}"), &reader, &readers)];
    for &(namespace, name, rules, users, accounts) in ROLES {
        objects.push(role(namespace, name, rules));
        objects.push(binding(namespace, name, name, &[("User", users), ("ServiceAccount", accounts)]));
    }
    objects
}
