//! The Ingress controller: keeps the built-in class, the proxies of the Ingresses, and their addresses.
//!
//! The shared proxy exists while an Ingress uses it, or while it has an operator's changes. That of a separate class exists as long
//! as the class, which owns it, so that it keeps its address. One item reconciles all proxies, since they share the claims.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::net::IpAddr;
use std::time::Duration;

use ::ingress::route_table::parts::Kind;
use ::ingress::translation::Metadata;
use ::ingress::translation::ingress::{
    Claims, Grants, HTTP_PORT, HTTPS_PORT, Ingress, Translation, Warning, translate_some,
};
use apimachinery::view::{self, View as _};
use client::Key;
use client::built_in::Component;
use k8s_openapi::api::core::v1::ObjectReference;
use kontiki_api::host_claim::HostClaim;
use serde_json::{Value, json};

use self::class::{Class, Classes};
use self::hosts::Record;
use self::manifests::Spec;
use self::proxy::{Proxy, changes_release, event_subject};
use self::references::{CachedCluster, touched_terms};
use crate::framework::caches::resources::{
    CONFIG_MAPS, DEPLOYMENTS, ENDPOINT_SLICES, HOST_CLAIMS, INGRESS_CLASSES, INGRESSES, NAMESPACES, NODES,
    ROLE_BINDINGS, ROLES, SECRETS, SERVICE_ACCOUNTS, SERVICES,
};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Plan, PlannedRequest, warning};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch};
use crate::meta::{Strings, at_revision, fnv1a};
use crate::shared::refusals;

pub(crate) mod challenges;
pub(crate) mod class;
pub(crate) mod hosts;
pub(crate) mod manifests;
pub(crate) mod proxy;
pub(crate) mod references;

const NAMESPACE: &str = "kube-system";
const PROXY: &str = "kontiki-ingress";
/// An Ingress that is deleted and created again keeps the proxy, and so its address.
const UNUSED_FOR: Duration = Duration::from_secs(10);
/// On the Secret with the table: hashes of the warnings that have their Event.
const REPORTED: &str = "kontiki.io/reported";
/// Events expire after an hour.
const REPORT_PERIOD_SECONDS: u64 = 1800;
const REPORTED_MAX: usize = 1000;
/// How often claims are read again while one is about to end.
const RELEASE_PERIOD: Duration = Duration::from_secs(2);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "ingress",
    component: "ingress-controller",
    workers: 4,
    watches: &[
        Watch::of(INGRESSES, of_ingress),
        Watch::of(INGRESS_CLASSES, of_class),
        Watch::of(HOST_CLAIMS, of_claim),
        Watch::of(NAMESPACES, of_namespace),
        Watch::of(NODES, of_node),
        Watch::of(SERVICES, of_referenced),
        Watch::of(ENDPOINT_SLICES, of_referenced),
        Watch::of(SECRETS, of_referenced),
        Watch::of(CONFIG_MAPS, of_own),
        Watch::of(DEPLOYMENTS, of_own),
        Watch::of(SERVICE_ACCOUNTS, of_own),
        Watch::of(ROLES, of_own),
        Watch::of(ROLE_BINDINGS, of_own),
    ],
    reconcile,
};

pub(crate) fn proxy_key() -> Key {
    Key::new(NAMESPACE, PROXY)
}

fn wake_ingresses(caches: &Caches, wake: &mut Waker<'_>) {
    wake.all(INGRESSES, caches.of(&INGRESSES).list());
}

fn of_ingress(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.key(DEPLOYMENTS, proxy_key());
    wake.key(INGRESSES, occurrence.key.clone());
}

fn of_class(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.named(INGRESS_CLASSES, class::NAME);
    wake.key(DEPLOYMENTS, proxy_key());
    wake_ingresses(occurrence.caches, wake);
}

fn of_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let spec = |entry: Option<&Cached>| Some(entry?.decode::<HostClaim>().ok()?.spec);
    if spec(occurrence.before) != spec(occurrence.after) {
        wake.key(DEPLOYMENTS, proxy_key());
    }
    wake.key(HOST_CLAIMS, occurrence.key.clone());
}

/// In a new cluster, nothing else would cause the class to be created.
fn of_namespace(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if &*occurrence.key.name == NAMESPACE {
        wake.named(INGRESS_CLASSES, class::NAME);
    }
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if changes_release(occurrence) {
        wake.key(DEPLOYMENTS, proxy_key());
    }
}

fn of_own(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let Key { namespace, name } = occurrence.key;
    if &**namespace == NAMESPACE && name.starts_with(PROXY) {
        wake.key(DEPLOYMENTS, proxy_key());
        if [SERVICES, DEPLOYMENTS].contains(occurrence.resource) {
            wake_ingresses(occurrence.caches, wake);
        }
    }
}

fn of_referenced(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    of_own(occurrence, wake);
    let ingresses = occurrence.caches.of(&INGRESSES);
    if !ingresses.is_empty() && touched_terms(occurrence).iter().any(|term| ingresses.count_by_term(term) > 0) {
        wake.key(DEPLOYMENTS, proxy_key());
    }
}

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    if item.resource == INGRESS_CLASSES {
        return Some(class::reconcile(context.caches));
    }
    if item.resource == HOST_CLAIMS {
        return hosts::reconcile_status(context.caches, &item.key, context.now);
    }
    let classes = Classes::of(context.caches);
    if classes.is_incomplete() {
        None
    } else if item.resource == INGRESSES {
        reconcile_status(context.caches, &classes, &item.key)
    } else {
        Some(reconcile_proxies(context, &classes))
    }
}

fn subject(ingress: &Metadata) -> ObjectReference {
    event_subject(&INGRESSES.api_version(), "Ingress", ingress)
}

fn reconcile_proxies(context: &Context<'_>, classes: &Classes) -> Plan {
    let (mut plan, caches) = (Plan::default(), context.caches);
    let entries = caches.of(&INGRESSES).list();
    let ingresses = entries.iter().filter_map(|entry| entry.decode::<Ingress>().ok());
    let ingresses: Vec<Ingress> = ingresses.filter(|ingress| classes.proxy_of(ingress).is_some()).collect();
    let shared = Proxy { caches, key: proxy_key() };
    let table = caches.get(&SECRETS, &shared.secret_key(Kind::Routes, 0));
    let record = Record::of(caches);
    let is_edited = shared.is_edited();
    let is_idle = ingresses.is_empty() && table.is_none() && !is_edited && classes.separate().next().is_none();
    if is_idle || caches.is_disabled(Component::Ingress) {
        let separate = classes.separate().flat_map(|class| Proxy { caches, key: class.proxy() }.removal());
        plan.together(shared.removal().into_iter().chain(separate));
        plan.together(record.update(&Claims::default()));
        return plan;
    }
    let cluster = CachedCluster::new(caches);
    let is_at = |proxy: &Key, ingress: &Ingress| classes.proxy_of(ingress).as_ref() == Some(proxy);
    let translate = |proxy: &Key, grants: Grants| {
        translate_some(&ingresses, &|it| is_at(proxy, it), &cluster, &record.claims, grants, context.now)
    };

    let mut translation = translate(&shared.key, Grants::New);
    if translation.claims.has_releases() {
        plan.wake(RELEASE_PERIOD);
    }
    let writes = store_claims(record.update(&translation.claims), &ingresses);
    let grants = refusals::attempt(context, &mut plan, writes).map_or(Grants::New, |_| Grants::Recorded);
    if grants == Grants::Recorded {
        translation = translate(&shared.key, grants);
    }

    let user = newest(ingresses.iter().filter(|it| is_at(&shared.key, it)));
    let mut of_shared = if user.is_some() || table.is_some() || is_edited {
        serve(context, &spec(classes, None), translation, user.as_ref())
    } else {
        Plan::of(shared.removal())
    };
    // Once the table is empty, its age is the time for which the proxy has been unused.
    if let Some(table) = table.filter(|_| user.is_none() && !is_edited && of_shared.steps.is_empty()) {
        let unused = context.elapsed_since(table.received);
        match UNUSED_FOR.checked_sub(unused).filter(|left| !left.is_zero()) {
            Some(left) => of_shared.wake(left),
            None => of_shared.together(shared.removal()),
        }
    }
    plan.branch(of_shared);

    for class in classes.separate() {
        let spec = spec(classes, Some(class));
        let user = newest(ingresses.iter().filter(|it| is_at(&spec.key, it)));
        plan.branch(serve(context, &spec, translate(&spec.key, grants), user.as_ref()));
    }
    plan
}

/// A refused claim is reported to an Ingress that names its host. A patch may only have met the write of the claim's status.
fn store_claims(mut requests: Vec<PlannedRequest>, ingresses: &[Ingress]) -> Plan {
    let claimants = LazyCell::new(|| {
        let claims = ingresses.iter().flat_map(|ingress| ingress.subjects().into_iter().zip(repeat(&ingress.metadata)));
        BTreeMap::from_iter(claims.map(|(claim, ingress)| (claim.object_name(), ingress)))
    });
    for request in &mut requests {
        if let Action::Create { body, .. } = &request.action
            && let Some(ingress) = claimants.get(view::metadata(body).name())
        {
            request.on_failure = Some(warning(&subject(ingress), "ProxyFailed", "A HostClaim cannot be created: "));
        }
    }
    Plan::of(requests)
}

/// The Ingress that hears of a failure.
fn newest<'a>(ingresses: impl Iterator<Item = &'a Ingress>) -> Option<ObjectReference> {
    ingresses.map(|ingress| &ingress.metadata).max_by_key(|&metadata| &metadata.creation_timestamp).map(subject)
}

/// The proxy of a separate class, or else the shared one.
fn spec(classes: &Classes, separate: Option<&Class>) -> Spec {
    let owner = |Class { metadata, .. }: &Class| {
        let api_version = INGRESS_CLASSES.api_version();
        json!({"apiVersion": api_version, "kind": "IngressClass", "name": metadata.name, "uid": metadata.uid})
    };
    Spec {
        key: separate.map_or_else(proxy_key, Class::proxy),
        owners: separate.into_iter().map(owner).collect(),
        labels: Strings::new(),
        annotations: Strings::new(),
        ports: BTreeSet::from([HTTP_PORT, HTTPS_PORT]),
        udp_ports: BTreeSet::new(),
        addresses: Vec::new(),
        critical: true,
        // A node's address may be the public one.
        has_node_ports: separate.is_none(),
        nodes: classes.nodes(separate),
    }
}

fn serve(context: &Context<'_>, spec: &Spec, translation: Translation<'_>, about: Option<&ObjectReference>) -> Plan {
    let proxy = Proxy { caches: context.caches, key: spec.key.clone() };
    match proxy.ensure(spec, translation.configuration, about) {
        Ok(mut plan) => {
            report(&mut plan, context, &proxy, &translation.warnings);
            plan
        }
        Err(why) => {
            let event = about.map(|about| warning(about, "ProxyFailed", format!("Not served: {why}")));
            Plan { events: Vec::from_iter(event), ..Plan::default() }
        }
    }
}

/// Every change of an endpoint brings all warnings again. Each gets an Event when it is new, and once in a period.
fn report(plan: &mut Plan, context: &Context<'_>, proxy: &Proxy<'_>, warnings: &[Warning<'_>]) {
    let seconds = context.now.as_second().unsigned_abs();
    let period = (seconds / REPORT_PERIOD_SECONDS).to_le_bytes();
    let old = proxy.secret(Kind::Routes, 0).and_then(|mut secret| secret.metadata.annotations.remove(REPORTED));
    let old = old.unwrap_or_default();
    let reported: BTreeSet<&str> = old.split(' ').collect();
    let mut hashes = Vec::new();
    // Namespaces take turns, so that one with many warnings does not crowd out those of others.
    let (mut turns, mut counts) = (Vec::new(), BTreeMap::<&str, usize>::new());
    for warning in warnings.iter().rev() {
        turns.push((*counts.entry(&warning.about.namespace).and_modify(|count| *count += 1).or_default(), warning));
    }
    turns.sort_by_key(|(turn, _)| *turn);
    for (_, Warning { about, reason, message }) in turns.into_iter().take(REPORTED_MAX) {
        let hash = format!("{:08x}", fnv1a(&[period.as_slice(), about.uid.as_bytes(), message.as_bytes()]));
        if !reported.contains(hash.as_str()) {
            plan.warn(&subject(about), reason, message.as_str());
        }
        hashes.push(hash);
    }
    let new = hashes.join(" ");
    if new != old {
        let patch = json!({"metadata": {"annotations": {REPORTED: new}}});
        plan.independent(Action::patch(SECRETS, proxy.secret_key(Kind::Routes, 0), patch));
    }
    if !warnings.is_empty() {
        plan.wake(Duration::from_secs(REPORT_PERIOD_SECONDS - seconds % REPORT_PERIOD_SECONDS));
    }
}

/// The status of another controller's Ingress is only cleared of what this one wrote.
fn reconcile_status(caches: &Caches, classes: &Classes, key: &Key) -> Option<Plan> {
    let mut plan = Plan::default();
    let entry = caches.get(&INGRESSES, key)?;
    let (ingress, whole): (Ingress, Value) = (entry.decode().ok()?, entry.decode().ok()?);
    let whole = view::networking::v1::Ingress::of(&whole);
    let mut managers = whole.metadata().managed_fields().iter();
    let wrote_status = managers
        .any(|entry| entry.manager() == crate::framework::IDENTITY.component && entry.subresource() == "status");
    let present = whole.status().load_balancer().ingress();
    let has_foreign_address = !wrote_status && !present.is_empty();
    if let Some(why) = classes.why_unserved(&ingress, has_foreign_address) {
        plan.warn(&subject(&ingress.metadata), "NotServed", why);
    }
    let addresses = match (classes.proxy_of(&ingress).map(|key| Proxy { caches, key }), wrote_status) {
        // Scripts wait for the address, so it first appears when it serves.
        (Some(proxy), _) if !present.is_set() && proxy.state().why_unavailable.is_some() => return Some(plan),
        (Some(proxy), _) => proxy.addresses(),
        (None, true) => Vec::new(),
        (None, false) => return Some(plan),
    };
    let entry = |address: String| match address.parse::<IpAddr>() {
        Ok(_) => json!({"ip": address}),
        Err(_) => json!({"hostname": address}),
    };
    let wanted = if addresses.is_empty() { Value::Null } else { addresses.into_iter().map(entry).collect() };
    if present.to_json() != wanted && !(wanted.is_null() && present.is_empty()) {
        let patch = json!({"status": {"loadBalancer": {"ingress": wanted}}});
        let patch = at_revision(patch, ingress.metadata.resource_version.as_deref());
        plan.request(Action::patch_status(INGRESSES, key.clone(), patch));
    }
    Some(plan)
}

#[cfg(test)]
mod tests;
