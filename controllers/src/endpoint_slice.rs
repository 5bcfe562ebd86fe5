//! The EndpointSlice controller: records the addresses and conditions of a Service's pods, at most 100 per slice.
//!
//! Slices are labelled with their Service and this controller, and are owned by the Service. An unchanged slice is not
//! written, and an endpoint never moves between slices. Services without a selector and ExternalName Services are
//! ignored. [`mirroring`] creates the slices for hand-written Endpoints.
//!
//! A large Service's changes are written in batches, unless one takes traffic away from a pod.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use client::Key;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use crate::framework::caches::resources::{ENDPOINT_SLICES, NODES, PODS, SERVICES};
use crate::framework::caches::{Cached, Caches, decode};
use crate::framework::plan::Plan;
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::meta::{self, Strings};
use crate::pod_digest::backend::Backend;
use crate::shared::batching::pause_left;

mod hints;
mod injected_bugs;
pub mod mirroring;
mod packing;
pub(crate) mod pods;
pub(crate) mod ports;
mod writer;

use pods::families;
use writer::{Writer, removal};

/// The label with the name of the Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label with the name of who keeps a slice.
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// The label of the Endpoints that a controller maintains, which are not mirrored.
pub(crate) const ENDPOINTS_MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
/// The label of what belongs to a Service that has no address.
pub(crate) const HEADLESS: &str = "service.kubernetes.io/headless";
const ZONE: &str = "topology.kubernetes.io/zone";
/// Hints that depend on the zones' CPU are computed again after this time.
const CAPACITY_CHECK: Duration = Duration::from_secs(30);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "endpoint_slice",
    component: "endpoint-slice-controller",
    workers: 4,
    watches: &[
        Watch::of(SERVICES, itself),
        Watch::of(PODS, pods::services_of),
        Watch::of(ENDPOINT_SLICES, of_slice),
        Watch::of(NODES, of_zone),
    ],
    reconcile: gather,
};

/// What one Service's slices are decided from.
struct Facts<'a> {
    service: &'a Service,
    pods: &'a [Arc<Backend>],
    zones: &'a BTreeMap<String, String>,
    slices: &'a [EndpointSlice],
    seed: u64,
}

fn reconcile(view: &Facts<'_>, capacity: &hints::Capacity) -> Plan {
    let mut plan = Plan::default();
    let service = view.service;
    if pods::selector(service).is_none() {
        return plan;
    }

    let families = families(service);
    let mut writer = Writer::new(service, labels(service), None, view.seed);
    for family in &families {
        let (mut groups, left_out) = pods::groups(service, view.pods, view.zones, family);
        if left_out > 0 {
            let most = pods::PORTS_MAX;
            let message =
                format!("{left_out} pods get no traffic, since the slices would list over {most} ports: remove ports");
            plan.warn(&meta::reference(service), "TooManyEndpoints", message);
        }
        hints::add(service, capacity, &mut groups);
        plan.independent(writer.plan(family, view.slices, groups));
    }
    plan.independent(removal(view.slices.iter().filter(|slice| !families.contains(&&*slice.address_type))));
    plan
}

/// The labels that a Service passes on to its slices and its Endpoints.
pub(crate) fn inherited_labels(service: &Service) -> Strings {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    if pods::is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels
}

/// The labels of the Service, and what says whose slice it is.
fn labels(service: &Service) -> Strings {
    let mut labels = inherited_labels(service);
    labels.insert(SERVICE_NAME.to_owned(), service.metadata.name.clone().unwrap_or_default());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    labels
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let service: Service = caches.typed(&item.key)?;
    let mut entries = caches.of(&ENDPOINT_SLICES).in_namespace(&item.key.namespace);
    entries.retain(|slice| is_ours(slice) && slice.object.header().label(SERVICE_NAME) == Some(&*item.key.name));
    let slices: Vec<EndpointSlice> = entries.iter().filter_map(|slice| decode(slice)).collect();
    let pods = pods::selected(caches, &service);
    let wake_after = entries.iter().filter_map(|slice| pause_left(context, slice, pods.len())).max();
    if wake_after.is_some() && !pods::is_urgent(ready_uids(&slices), &pods) {
        return Some(Plan { wake_after, ..Plan::default() });
    }
    let pods = caches.backends(&pods);
    if injected_bugs::leaves_alone(context.env, &slices, &pods) {
        return None;
    }
    let view =
        Facts { service: &service, pods: &pods, zones: &zones(caches, &pods), slices: &slices, seed: context.seed };
    if !hints::is_auto(&service) {
        return Some(reconcile(&view, &hints::Capacity::new()));
    }
    let nodes = caches.of(&NODES).list();
    let capacity = hints::capacity(nodes.iter().filter_map(|node| decode(node)));
    let mut plan = reconcile(&view, &capacity.unwrap_or_default());
    plan.wake(CAPACITY_CHECK);
    Some(plan)
}

fn ready_uids(slices: &[EndpointSlice]) -> impl Iterator<Item = Option<&str>> {
    let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    let ready = endpoints.filter(|endpoint| endpoint.conditions.as_ref().and_then(|it| it.ready).unwrap_or(true));
    ready.map(|endpoint| endpoint.target_ref.as_ref()?.uid.as_deref())
}

fn is_ours(slice: &Cached) -> bool {
    slice.object.header().label(MANAGED_BY) == Some(MANAGER)
}

fn zone(node: &Cached) -> Option<&str> {
    node.object.header().label(ZONE).filter(|zone| !zone.is_empty())
}

/// The zones of the nodes of these pods.
fn zones(caches: &Caches, pods: &[Arc<Backend>]) -> BTreeMap<String, String> {
    let zone_of = |name: &str| Some((name.to_owned(), zone(&caches.named(&NODES, name)?)?.to_owned()));
    pods.iter().filter_map(|pod| zone_of(&pod.node_name()?)).collect_map()
}

/// A slice that someone changed or deleted wakes its Service.
fn of_slice(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for slice in occurrence.both().filter(|slice| is_ours(slice)) {
        if let Some(name) = slice.object.header().label(SERVICE_NAME) {
            wake.key(SERVICES, Key::new(occurrence.key.namespace.clone(), name));
        }
    }
}

/// A node that is in another zone now wakes every Service if it has pods: that is rare, and any of them may be selected.
fn of_zone(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.before.and_then(zone) == occurrence.after.and_then(zone)
        || !occurrence.caches.has_pods_on(&occurrence.key.name)
    {
        return;
    }
    wake.all(SERVICES, occurrence.caches.of(&SERVICES).list());
}

#[cfg(test)]
pub(crate) mod tests;
