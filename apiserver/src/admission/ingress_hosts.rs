//! Warns whoever gives an Ingress a host of another namespace. Kubernetes has no such plugin.
//!
//! The Ingress controller decides, and records who has each host in HostClaims. This plugin reads the local replica, which may
//! lag, so it refuses nothing. For a host that has no claim yet, it looks for the oldest Ingress that names it.

use std::collections::BTreeSet;

use apimachinery::{
    Object,
    view::{
        View as _,
        networking::v1::{Ingress, IngressClass},
    },
};
use kontiki_api::host_claim::{Claimant, HostClaim, Role, Subject};

use super::proxy_class::{CONTROLLER, SEPARATE_CONTROLLER};
use super::{Change, default_ingress_class};

const GROUP: &str = "networking.k8s.io";
const SHARE: &str = "kontiki.io/share-hosts-with";
/// More warnings have no room in a response.
const WARNINGS_MAX: usize = 16;
/// A host that is not in the record costs a pass over all Ingresses.
const SEARCHES_MAX: usize = 4;

pub(super) fn warn(change: &Change<'_>, ingress: &Object) {
    let own = Ingress::like(ingress);
    if !change.is(GROUP, "ingresses") || !is_built_in(change, own) {
        return;
    }
    let (mut searches, mut conflicts) = (0..SEARCHES_MAX, 0..WARNINGS_MAX);
    for host in hosts(own) {
        let subject = Subject::host(host);
        let recorded = [Some(subject.clone()), subject.wildcard()].into_iter().flatten().find_map(|subject| {
            let claimants = claimants(change, &subject)?;
            let is_own = |it: &&Claimant| {
                it.namespace == change.namespace && matches!(it.role, Role::Holder | Role::PermanentGuest)
            };
            let holder = claimants.iter().find(is_own).or_else(|| claimants.iter().find(|it| it.role == Role::Holder));
            Some((subject.host, holder?.namespace.clone()))
        });
        let is_new = || !names(Ingress::like(change.old), host);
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
    let stored = change.storage.local_json(kontiki_api::GROUP, "hostclaims", "", &subject.object_name())?;
    let claim: HostClaim = serde_json::from_value(stored).ok()?;
    (claim.subject() == *subject).then_some(claim.spec.claimants)
}

fn is_built_in(change: &Change<'_>, ingress: Ingress<'_>) -> bool {
    let name = default_ingress_class::named(ingress).map(str::to_owned);
    let name = name.or_else(|| default_ingress_class::find(change).ok()?);
    let class =
        name.and_then(|name| change.storage.local_object(IngressClass::TYPE, GROUP, "ingressclasses", "", &name));
    [CONTROLLER, SEPARATE_CONTROLLER].contains(&IngressClass::of(class.as_ref()).spec().controller())
}

/// The hosts of the rules, with `*` for none, and those of the certificates that are no wildcards.
fn hosts(ingress: Ingress<'_>) -> BTreeSet<&str> {
    let spec = ingress.spec();
    let rules = spec.rules().iter().map(|rule| if rule.host().is_empty() { "*" } else { rule.host() });
    let secured = spec.tls().iter().filter(|tls| !tls.secret_name().is_empty()).flat_map(|tls| tls.hosts());
    rules.chain(secured.filter(|host| !host.starts_with('*'))).collect()
}

fn names(ingress: Ingress<'_>, host: &str) -> bool {
    let spec = ingress.spec();
    spec.rules().iter().any(|rule| rule.host() == host) || spec.tls().iter().any(|tls| tls.hosts().contains(host))
}

/// Shows the Ingresses that contain `text` and have `host`, until `visit` says false.
fn visit_users(
    change: &Change<'_>,
    namespace: &str,
    text: &str,
    host: &str,
    mut visit: impl FnMut(Ingress<'_>) -> bool,
) {
    change.storage.visit_local_containing(GROUP, "ingresses", namespace, text, |_, object| {
        let Ok(object) = object.to_object(Ingress::TYPE) else { return true };
        let ingress = Ingress::of(&object);
        !(hosts(ingress).contains(host) && is_built_in(change, ingress)) || visit(ingress)
    });
}

/// The namespace whose claim the controller is about to record.
fn first_user(change: &Change<'_>, host: &str) -> Option<String> {
    let mut users = BTreeSet::new();
    let text = if host == "*" { "\"rules\"".to_owned() } else { format!("\"{host}\"") };
    visit_users(change, "", &text, host, |ingress| {
        let metadata = ingress.metadata();
        users.insert((metadata.creation_timestamp().text().to_owned(), metadata.namespace().to_owned()));
        true
    });
    users.pop_first().map(|(_, namespace)| namespace)
}

fn is_shared(change: &Change<'_>, holder: &str, host: &str) -> bool {
    let mut is_shared = false;
    visit_users(change, holder, SHARE, host, |ingress| {
        let list = ingress.metadata().annotations().get(SHARE).unwrap_or_default();
        is_shared = list.split(',').map(str::trim).any(|with| with == "*" || with == change.namespace);
        !is_shared
    });
    is_shared
}
