//! Warns whoever gives an Ingress a host of another namespace. Kubernetes has no such plugin.
//!
//! The Ingress controller decides, and records who has each host in HostClaims. This plugin reads the local replica, which may
//! lag, so it refuses nothing. For a host that has no claim yet, it looks for the oldest Ingress that names it.

use std::collections::BTreeSet;

use api::{Node, Object};
use kontiki_api::host_claim::{Claimant, HostClaim, Role, Subject};
use serde_json::Value;

use super::Change;
use super::proxy_class::{CONTROLLER, SEPARATE_CONTROLLER};
use crate::compat::ingress_hosts as text_record;

const GROUP: &str = "networking.k8s.io";
const SHARE: &str = "kontiki.io/share-hosts-with";
/// More warnings have no room in a response.
const WARNINGS_MAX: usize = 16;
/// A host that is not in the record costs a pass over all Ingresses.
const SEARCHES_MAX: usize = 4;

pub(super) fn warn(change: &Change<'_>, ingress: &Object) {
    if !change.is(GROUP, "ingresses") {
        return;
    }
    let Some(own) = super::json_of(ingress).ok().filter(|own| is_built_in(change, own)) else { return };
    let (namespace, name) = text_record::RECORD;
    let text = change.storage.local_json("", "configmaps", namespace, name);
    let (mut searches, mut conflicts) = (0..SEARCHES_MAX, 0..WARNINGS_MAX);
    for host in hosts(&own) {
        let subject = Subject::host(host);
        let recorded = [Some(subject.clone()), subject.wildcard()].into_iter().flatten().find_map(|subject| {
            let claimants = match &text {
                Some(text) => text_record::claimants(text, &subject.host)?,
                None => claimants(change, &subject)?,
            };
            let is_own = |it: &&Claimant| {
                it.namespace == change.namespace && matches!(it.role, Role::Holder | Role::PermanentGuest)
            };
            let holder = claimants.iter().find(is_own).or_else(|| claimants.iter().find(|it| it.role == Role::Holder));
            Some((subject.host, holder?.namespace.clone()))
        });
        let is_new = || change.old.is_none_or(|old| !names(old, host));
        let found = recorded.or_else(|| {
            searches.next().filter(|_| is_new())?;
            Some((host.to_owned(), first_user(change, host)?))
        });
        let Some((name, holder)) = found.filter(|(_, holder)| holder != change.namespace) else { continue };
        if conflicts.next().is_none() {
            return;
        }
        if !is_shared(change, &holder, &name) {
            let what = if host == "*" { "rules without a host are".to_owned() } else { format!("host {host} is") };
            change.warnings.add(format!(
                "{what} not served for this Ingress, because namespace {holder} claimed {name} first: use another host, \
                 or have {SHARE}: \"{}\" added to that namespace's Ingress",
                change.namespace
            ));
        }
    }
}

fn claimants(change: &Change<'_>, subject: &Subject) -> Option<Vec<Claimant>> {
    let stored = change.storage.local(kontiki_api::GROUP, "hostclaims", "", &subject.object_name())?;
    let claim: HostClaim = serde_json::from_value(api::json::to_value(stored.json()).ok()?).ok()?;
    (claim.subject() == *subject).then_some(claim.spec.claimants)
}

fn is_built_in(change: &Change<'_>, ingress: &Value) -> bool {
    let annotated = || ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str();
    let class = ingress["spec"]["ingressClassName"].as_str().or_else(annotated).map(str::to_owned).or_else(|| {
        super::default_class::find(change, GROUP, "ingressclasses", &[super::default_ingress_class::MARK]).ok()?
    });
    let class = class.and_then(|name| change.storage.local_json(GROUP, "ingressclasses", "", &name));
    class.is_some_and(|class| [CONTROLLER, SEPARATE_CONTROLLER].iter().any(|it| class["spec"]["controller"] == *it))
}

/// The hosts of the rules, with `*` for none, and those of the certificates that are no wildcards.
fn hosts(ingress: &Value) -> BTreeSet<&str> {
    let list = |field: &str| ingress["spec"][field].as_array().into_iter().flatten();
    let rules = list("rules").map(|rule| rule["host"].as_str().filter(|host| !host.is_empty()).unwrap_or("*"));
    let secured = list("tls").filter(|tls| tls["secretName"].is_string()).filter_map(|tls| tls["hosts"].as_array());
    rules.chain(secured.flatten().filter_map(Value::as_str).filter(|host| !host.starts_with('*'))).collect()
}

fn names(ingress: &Object, host: &str) -> bool {
    let mut secured = ingress.body.items_at("spec.tls").iter().flat_map(|tls| tls.items_at("hosts"));
    ingress.body.items_at("spec.rules").iter().any(|rule| rule.str_at("host") == host)
        || secured.any(|name| Node::as_str(name) == Some(host))
}

/// Shows the Ingresses that contain `text` and have `host`, until `visit` says false.
fn visit_users(change: &Change<'_>, namespace: &str, text: &str, host: &str, mut visit: impl FnMut(&Value) -> bool) {
    change.storage.visit_local_containing(GROUP, "ingresses", namespace, text, |_, object| {
        let ingress = api::json::to_value(object.json()).unwrap_or_default();
        !(hosts(&ingress).contains(host) && is_built_in(change, &ingress)) || visit(&ingress)
    });
}

/// The namespace whose claim the controller is about to record.
fn first_user(change: &Change<'_>, host: &str) -> Option<String> {
    let mut users = BTreeSet::new();
    let text = if host == "*" { "\"rules\"".to_owned() } else { format!("\"{host}\"") };
    visit_users(change, "", &text, host, |ingress| {
        let field = |name: &str| ingress["metadata"][name].as_str().unwrap_or_default().to_owned();
        users.insert((field("creationTimestamp"), field("namespace")));
        true
    });
    users.pop_first().map(|(_, namespace)| namespace)
}

fn is_shared(change: &Change<'_>, holder: &str, host: &str) -> bool {
    let mut is_shared = false;
    visit_users(change, holder, SHARE, host, |ingress| {
        let list = ingress["metadata"]["annotations"][SHARE].as_str().unwrap_or_default();
        is_shared = list.split(',').map(str::trim).any(|with| with == "*" || with == change.namespace);
        !is_shared
    });
    is_shared
}
