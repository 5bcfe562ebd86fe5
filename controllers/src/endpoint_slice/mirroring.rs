//! Mirrors the Endpoints of a Service without a selector into EndpointSlices, which is all that nodes read.
//!
//! Endpoints with the label `endpointslice.kubernetes.io/skip-mirror: "true"` and those used as leader locks are left alone.

use std::net::IpAddr;

use apimachinery::env::InjectedBug;
use client::Key;
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset, Endpoints, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kube::ResourceExt as _;

use super::packing::Group;
use super::writer::{Writer, removal};
use super::{ENDPOINTS_MANAGED_BY, MANAGED_BY, SERVICE_NAME};
use crate::framework::caches::resources::{ENDPOINT_SLICES, ENDPOINTS, SERVICES};
use crate::framework::caches::{Cached, decode};
use crate::framework::plan::Plan;
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch};
use crate::meta;

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
const LEADER_LOCK: &str = "control-plane.alpha.kubernetes.io/leader";
/// Annotations that describe the Endpoints object and not its addresses.
const NOT_COPIED: [&str; 2] =
    ["endpoints.kubernetes.io/last-change-trigger-time", "kubectl.kubernetes.io/last-applied-configuration"];
/// As upstream.
const ADDRESSES_PER_SUBSET_MAX: usize = 1000;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "endpoint_slice_mirroring",
    component: "endpoint-slice-mirroring-controller",
    workers: 1,
    watches: &[Watch::of(ENDPOINTS, same_name), Watch::of(SERVICES, same_name), Watch::of(ENDPOINT_SLICES, of_slice)],
    reconcile: gather,
};

/// Makes `slices` say what `endpoints` does; `None` removes them.
fn reconcile(endpoints: Option<&Endpoints>, slices: &[EndpointSlice], seed: u64) -> Plan {
    let Some(endpoints) = endpoints else { return removal(slices) };
    let mut plan = Plan::default();
    let mut writer = writer(endpoints, seed);
    let subsets = endpoints.subsets.as_deref().unwrap_or_default();
    for (family, is_ipv4) in [("IPv4", true), ("IPv6", false)] {
        let groups = groups(subsets, is_ipv4);
        if groups.is_empty() {
            plan.independent(removal(slices.iter().filter(|slice| slice.address_type == family)));
        } else {
            plan.independent(writer.plan(family, slices, groups));
        }
    }

    let skipped: usize =
        subsets.iter().map(|all| addresses(all).count().saturating_sub(ADDRESSES_PER_SUBSET_MAX)).sum();
    if skipped > 0 && !plan.steps.is_empty() {
        let message = format!("A subset may have {ADDRESSES_PER_SUBSET_MAX} addresses; {skipped} were not mirrored");
        plan.warn(&meta::reference(endpoints), "TooManyAddressesToMirror", message);
    }
    plan
}

fn writer(endpoints: &Endpoints, seed: u64) -> Writer {
    let mut labels = endpoints.labels().clone();
    labels.extend([(SERVICE_NAME.to_owned(), endpoints.name_any()), (MANAGED_BY.to_owned(), MANAGER.to_owned())]);
    let mut annotations = endpoints.annotations().clone();
    annotations.retain(|key, _| !NOT_COPIED.contains(&key.as_str()));
    Writer::new(endpoints, labels, Some(annotations), seed)
}

/// The addresses of a subset with their readiness, the ready ones first.
fn addresses(subset: &EndpointSubset) -> impl Iterator<Item = (&EndpointAddress, bool)> {
    let ready = subset.addresses.iter().flatten().map(|address| (address, true));
    ready.chain(subset.not_ready_addresses.iter().flatten().map(|address| (address, false)))
}

/// The addresses of one family, by their ports. An address that is given twice counts once.
fn groups(subsets: &[EndpointSubset], is_ipv4: bool) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for subset in subsets {
        let convert = |port: &k8s_openapi::api::core::v1::EndpointPort| EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(port.port),
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
            app_protocol: port.app_protocol.clone(),
        };
        let mut ports: Vec<EndpointPort> = subset.ports.iter().flatten().map(convert).collect();
        ports.sort_by(|one, other| one.name.cmp(&other.name));
        let endpoints = addresses(subset).take(ADDRESSES_PER_SUBSET_MAX).filter_map(|(address, ready)| {
            let ip = address.ip.parse::<IpAddr>().ok().filter(|ip| ip.is_ipv4() == is_ipv4)?;
            Some(Endpoint {
                addresses: vec![ip.to_string()],
                conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
                hostname: address.hostname.clone(),
                node_name: address.node_name.clone(),
                target_ref: address.target_ref.clone(),
                ..Endpoint::default()
            })
        });
        match groups.iter_mut().find(|group| group.ports == ports) {
            Some(group) => group.endpoints.extend(endpoints),
            None => groups.push(Group { ports, endpoints: endpoints.collect() }),
        }
    }
    for group in &mut groups {
        let mut seen = std::collections::BTreeSet::new();
        group.endpoints.retain(|endpoint| seen.insert(endpoint.addresses.clone()));
    }
    groups.retain(|group| !group.endpoints.is_empty());
    groups
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let slices = caches.of(&ENDPOINT_SLICES).in_namespace(&item.key.namespace);
    let slices = slices.iter().filter(|slice| service_of(slice) == Some(&*item.key.name));
    let slices: Vec<EndpointSlice> = slices.filter_map(|slice| decode(slice)).collect();
    let (Some(service), Some(endpoints)) = (caches.get(&SERVICES, &item.key), caches.get(&ENDPOINTS, &item.key)) else {
        return Some(reconcile(None, &slices, context.seed));
    };
    // An object that cannot be read is not gone: its slices stay.
    let service: Service = decode(&service)?;
    let has_selector = service.spec.and_then(|spec| spec.selector).is_some_and(|selector| !selector.is_empty());
    if has_selector || endpoints.object.header().label(SKIP) == Some("true") {
        return Some(reconcile(None, &slices, context.seed));
    }
    if context.env.has(InjectedBug::MirrorOnlyOnce) && !slices.is_empty() {
        return None;
    }
    let endpoints: Endpoints = decode(&endpoints)?;
    let is_lock = endpoints.annotations().contains_key(LEADER_LOCK);
    Some(reconcile((!is_lock).then_some(&endpoints), &slices, context.seed))
}

/// The Service of a slice that this controller manages.
fn service_of(slice: &Cached) -> Option<&str> {
    let header = slice.object.header();
    header.label(SERVICE_NAME).filter(|_| header.label(MANAGED_BY) == Some(MANAGER))
}

/// Endpoints that follow a selector change with every pod, and are never mirrored.
fn same_name(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let is_generated = |entry: &Cached| entry.object.header().label(ENDPOINTS_MANAGED_BY).is_some();
    let has_selector =
        || occurrence.caches.get(&SERVICES, occurrence.key).is_some_and(|it| super::pods::selects_pods(&it));
    if !(occurrence.both().all(is_generated) && *occurrence.resource == ENDPOINTS && has_selector()) {
        wake.key(ENDPOINTS, occurrence.key.clone());
    }
}

fn of_slice(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for name in occurrence.both().filter_map(service_of) {
        wake.key(ENDPOINTS, Key::new(occurrence.key.namespace.clone(), name));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::CONTROLLER;
    use crate::framework::caches::Caches;
    use crate::framework::plan::Action;
    use crate::testing::{caches, plan_for, see};

    const GIVEN: &str = "
{apiVersion: v1, kind: Service, metadata: {name: db, namespace: a, uid: s1}, spec: {ports: [{port: 5432}]}}
---
apiVersion: v1
kind: Endpoints
metadata: {name: db, namespace: a, uid: e1, labels: {team: x}, annotations: {note: kept}}
subsets:
- addresses: [{ip: 192.0.2.1}, {ip: '2001:db8::1'}, {ip: 192.0.2.1}]
  notReadyAddresses: [{ip: 192.0.2.2}]
  ports: [{port: 5432}]";

    /// The slices that the controller creates, after its cache has seen them.
    fn mirrored(caches: &Caches) -> Vec<Value> {
        let requests = plan_for(caches, &CONTROLLER, "endpoints a/db").into_requests();
        let created = requests.map(|request| match request.action {
            Action::Create { body, .. } => body,
            other => panic!("{other}"),
        });
        created.inspect(|slice| see(caches, slice.clone())).collect()
    }

    #[test]
    fn each_family_gets_a_slice_that_then_stays_as_it_is() {
        let caches = caches(GIVEN);
        let slices = mirrored(&caches);
        let endpoint = |ip, ready| json!({"addresses": [ip], "conditions": {"ready": ready}});
        assert_eq!(slices[0]["endpoints"], json!([endpoint("192.0.2.1", true), endpoint("192.0.2.2", false)]));
        assert_eq!(slices[1]["endpoints"], json!([endpoint("2001:db8::1", true)]));
        assert_eq!(slices[1]["addressType"], "IPv6");
        let metadata = &slices[0]["metadata"];
        assert_eq!((&metadata["labels"]["team"], &metadata["annotations"]["note"]), (&json!("x"), &json!("kept")));
        assert_eq!(metadata["ownerReferences"][0]["kind"], "Endpoints");
        assert_eq!(plan_for(&caches, &CONTROLLER, "endpoints a/db").to_string(), "nothing to do\n");
    }

    #[test]
    fn terminating_endpoints_keep_their_slices_and_get_no_new_ones() {
        let terminating = caches(&GIVEN.replace("uid: e1", "uid: e1, deletionTimestamp: '2026-01-01T00:00:00Z'"));
        assert!(mirrored(&terminating).is_empty());

        mirrored(&caches(GIVEN)).into_iter().for_each(|slice| see(&terminating, slice));
        assert_eq!(plan_for(&terminating, &CONTROLLER, "endpoints a/db").to_string(), "nothing to do\n");
    }

    #[test]
    fn a_refused_slice_does_not_keep_the_addresses_of_another_family() {
        let changed = caches(&GIVEN.replace("{ip: '2001:db8::1'}", "{ip: 192.0.2.3}"));
        mirrored(&caches(GIVEN)).into_iter().for_each(|slice| see(&changed, slice));
        let accepted = plan_for(&changed, &CONTROLLER, "endpoints a/db").despite("192.0.2.3");
        assert!(accepted.starts_with("delete endpointslices"), "{accepted}");
    }

    #[test]
    fn slices_go_when_their_endpoints_are_no_longer_mirrored() {
        let slices = mirrored(&caches(GIVEN));
        for (from, to) in [
            ("spec: {ports", "spec: {selector: {app: db}, ports"),
            ("team: x", "endpointslice.kubernetes.io/skip-mirror: 'true'"),
            ("note: kept", "control-plane.alpha.kubernetes.io/leader: me"),
            ("name: db, namespace: a, uid: s1", "name: other, namespace: a, uid: s1"),
            ("name: db, namespace: a, uid: e1", "name: other, namespace: a, uid: e1"),
        ] {
            let caches = caches(&GIVEN.replace(from, to));
            slices.iter().for_each(|slice| see(&caches, slice.clone()));
            let plan = plan_for(&caches, &CONTROLLER, "endpoints a/db").to_string();
            assert_eq!(plan.matches("delete endpointslices").count(), 2, "{to}: {plan}");
        }
    }
}
