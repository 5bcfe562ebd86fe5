//! The load balancer controller: gives Services of type LoadBalancer their addresses.
//!
//! With a [`Pool`], each Service gets addresses of its own. Without one, it gets its ports at the addresses of the ready nodes, as
//! in k3s. The Services' statuses are the only record, so all of them are decided together, under one key.

use std::collections::BTreeMap;
use std::net::IpAddr;

use apimachinery::collect::CollectMap as _;
use client::Key;
use client::built_in::Component;
use client::load_balancer::{self as status, CONDITION, POOL_ADDRESS};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use serde_json::{Value, json};

use crate::endpoint_slice::SERVICE_NAME;
use crate::framework::caches::load_balancers::{BALANCED, NODE_ADDRESS, node_terms};
use crate::framework::caches::resources::{ENDPOINT_SLICES, NODES, SERVICES};
use crate::framework::caches::{Caches, decode, mentions};
use crate::framework::plan::{Action, Plan, PlannedRequest, normal, warning};
use crate::framework::{Context, Controller, Occurrence, Waker, Watch};
use crate::meta;

mod allocation;
mod annotations;
mod migration;
mod node_addresses;
mod sharing;

pub use self::annotations::is_withheld;
pub(crate) use self::node_addresses::{NO_NODES, NODES_MAX};
pub use crate::address_pool::{Options, Pool};

/// The `loadBalancerClass` that names this controller. Services without a class are its own too.
pub const CLASS: &str = "kontiki.io/load-balancer";

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "load_balancer",
    component: "service-controller",
    workers: 1,
    watches: &[Watch::of(SERVICES, of_service), Watch::of(NODES, of_node), Watch::of(ENDPOINT_SLICES, of_slice)],
    reconcile: |context, _| Some(reconcile(context)),
};

/// What a Service gets. Without addresses it is pending.
struct Outcome {
    ingress: Vec<LoadBalancerIngress>,
    reason: &'static str,
    message: String,
    /// It has not got all that it asks for.
    is_lacking: bool,
    /// It keeps its address although an annotation asks for another: see [`migration`].
    keeps_address: bool,
}

impl Outcome {
    fn pending(reason: &'static str, message: String) -> Self {
        Self { ingress: Vec::new(), reason, message, is_lacking: true, keeps_address: false }
    }
}

fn reconcile(context: &Context<'_>) -> Plan {
    let caches = context.caches;
    let (options, is_disabled) = (&caches.options().load_balancer, caches.is_disabled(Component::LoadBalancer));
    let entries = caches.of(&SERVICES).by_term(BALANCED);
    let mut services: Vec<Service> = entries.iter().filter_map(|entry| decode(entry)).collect();
    services.sort_by_cached_key(|it| (it.metadata.creation_timestamp.as_ref().map(|time| time.0), key(it)));
    let (own, others): (Vec<&Service>, Vec<&Service>) = services.iter().partition(|it| !is_disabled && is_ours(it));
    let mut requests: Vec<PlannedRequest> = others.iter().copied().filter_map(withdraw).collect();
    // A leader that was started without the pool must not take addresses away.
    let (pooled, at_nodes): (Vec<&Service>, Vec<&Service>) =
        own.into_iter().partition(|it| !options.pool.is_empty() || status::reason(it) == POOL_ADDRESS);
    let mut outcomes = Vec::new();
    if !pooled.is_empty() {
        outcomes.extend(allocation::assign(&pooled, &options.pool, unavailable(caches, &others)));
    }
    if !at_nodes.is_empty() {
        outcomes.extend(node_addresses::assign(&at_nodes, caches, &options.master_ports));
    }
    let decided = pooled.into_iter().chain(at_nodes).zip(outcomes);
    requests.extend(decided.filter_map(|(service, outcome)| publish(service, outcome, context.now)));
    Plan::of(requests)
}

fn key(service: &Service) -> Key {
    meta::key(&service.metadata)
}

fn is_ours(service: &Service) -> bool {
    let Some(spec) = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("LoadBalancer")) else {
        return false;
    };
    match spec.load_balancer_class.as_deref() {
        Some(class) => class == CLASS,
        // One that another controller has served stays with it.
        None => status::condition(service).is_some() || status::ingress(service).is_empty(),
    }
}

/// Whether this controller has yet to write the Service's first status.
pub(crate) fn is_undecided(caches: &Caches, service: &Service) -> bool {
    status::condition(service).is_none() && is_ours(service) && !caches.is_disabled(Component::LoadBalancer)
}

/// The addresses that a pool may contain but that are in use, each with its user.
fn unavailable(caches: &Caches, others: &[&Service]) -> BTreeMap<IpAddr, String> {
    let nodes = caches.of(&NODES).terms_after(NODE_ADDRESS);
    let masters = endpoints(caches, &Key::new("default", "kubernetes")).into_iter().flat_map(|it| it.addresses);
    let machines = nodes.into_iter().chain(masters).filter_map(|address| address.parse::<IpAddr>().ok());
    let mut used: BTreeMap<IpAddr, String> =
        machines.map(|it| (it, "a machine of the cluster".to_owned())).collect_map();
    for service in others {
        used.extend(status::addresses(service).into_iter().map(|it| (it, format!("Service {}", key(service)))));
    }
    used
}

fn endpoints(caches: &Caches, service: &Key) -> Vec<Endpoint> {
    let slices = caches.of(&ENDPOINT_SLICES).in_namespace(&service.namespace);
    let own = slices.iter().filter(|slice| slice.object.header().label(SERVICE_NAME) == Some(&*service.name));
    let decoded = own.filter_map(|slice| decode::<EndpointSlice>(slice));
    decoded.flat_map(|slice| slice.endpoints.unwrap_or_default()).collect()
}

/// The write that brings the status to `outcome`, if it differs.
fn publish(service: &Service, outcome: Outcome, now: Timestamp) -> Option<PlannedRequest> {
    let Outcome { ingress, reason, message, is_lacking, keeps_address } = outcome;
    let ignored = annotations::not_honoured(service);
    let message = ignored.iter().fold(message, |message, sentence| format!("{message}. {sentence}"));
    let truth = if ingress.is_empty() { "False" } else { "True" };
    let previous = status::condition(service).filter(|condition| condition.status == truth);
    let is_same = previous.is_some_and(|it| it.reason == reason && it.message == message);
    if is_same && status::ingress(service) == ingress && migration::is_marked(service) == keeps_address {
        return None;
    }
    let since =
        previous.map_or(now, |condition| condition.last_transition_time.0).strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let condition =
        json!({"type": CONDITION, "status": truth, "reason": reason, "message": message, "lastTransitionTime": since});
    let mut conditions = vec![condition];
    if keeps_address {
        conditions.push(json!({
            "type": migration::ADDRESS_KEPT, "status": "True", "reason": "AssignedBeforeUpgrade",
            "message": "The address is older than the support for MetalLB's annotation", "lastTransitionTime": since,
        }));
    }
    let about = meta::reference(service);
    let complaint = warning(&about, "SyncLoadBalancerFailed", "The status cannot be written: ");
    let request = PlannedRequest::from(write_status(service, &ingress, conditions)).complain(complaint);
    if previous.is_some_and(|condition| condition.message == message) {
        // Only the nodes have changed.
        return Some(request);
    }
    Some(request.say(match (is_lacking, ignored.is_empty()) {
        (true, _) => warning(&about, reason, message),
        (false, false) => warning(&about, "AnnotationNotHonoured", message),
        (false, true) => normal(&about, reason, message),
    }))
}

/// Removes what this controller has written from a Service that is no longer its own.
fn withdraw(service: &Service) -> Option<PlannedRequest> {
    status::condition(service).map(|_| write_status(service, &[], Vec::new()).into())
}

fn write_status(service: &Service, ingress: &[LoadBalancerIngress], own: Vec<Value>) -> Action {
    let present = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let foreign = present.filter(|it| it.type_ != CONDITION && it.type_ != migration::ADDRESS_KEPT);
    let conditions: Vec<Value> = foreign.map(|it| json!(it)).chain(own).collect();
    let (ingress, conditions) =
        (Some(ingress).filter(|it| !it.is_empty()), Some(conditions).filter(|it| !it.is_empty()));
    let patch = json!({"status": {"loadBalancer": {"ingress": ingress}, "conditions": conditions}});
    Action::update_status(service, patch)
}

fn wake_all(wake: &mut Waker<'_>) {
    wake.named(SERVICES, "");
}

fn has_balanced(caches: &Caches) -> bool {
    caches.of(&SERVICES).count_by_term(BALANCED) > 0
}

fn of_service(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence
        .both()
        .any(|entry| ["LoadBalancer\"", "odePort\"", "\"externalIPs\""].iter().any(|it| mentions(entry, it)))
    {
        wake_all(wake);
    }
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if !has_balanced(occurrence.caches) {
        return;
    }
    let [before, after] = [occurrence.before, occurrence.after].map(|entry| Some(node_terms(&decode::<Node>(entry?)?)));
    if before != after {
        wake_all(wake);
    }
}

/// Without a pool, a Service with the traffic policy Local is published only at the nodes of its endpoints.
fn of_slice(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let caches = occurrence.caches;
    if !has_balanced(caches) || !caches.options().load_balancer.pool.is_empty() {
        return;
    }
    for name in occurrence.both().filter_map(|slice| slice.object.header().label(SERVICE_NAME)) {
        let service = caches.get(&SERVICES, &Key::new(occurrence.key.namespace.clone(), name));
        if service.is_some_and(|service| mentions(&service, "\"healthCheckNodePort\"")) {
            wake_all(wake);
        }
    }
}

#[cfg(test)]
mod tests;
