//! The node resources that a pod occupies: requests and host ports.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::collect::CollectMap as _;
use apimachinery::pod_resources::at_most;
use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, Node, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;

use super::predicate;
use crate::pod::resources::claimed_extended;
use crate::pod::{Rejection, containers, init_containers, is_sidecar};

/// By resource name: CPU in thousandths of a core, everything else in units.
type Amounts = BTreeMap<String, i64>;

/// The kubelet reports a shortage of these first, in this order.
const FIRST: [&str; 4] = ["pods", "cpu", "memory", "ephemeral-storage"];

#[derive(Debug)]
pub(super) struct Claim {
    requests: Amounts,
    ports: BTreeSet<HostPort>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HostPort {
    port: i32,
    protocol: String,
    /// `None` is every address of the node, and sorts first.
    address: Option<String>,
}

impl Claim {
    pub(super) fn of(pod: &Pod) -> Self {
        let of = |resources: Option<&ResourceRequirements>| amounts(resources.and_then(|own| own.requests.as_ref()));
        let of_container = |container: &Container| of(container.resources.as_ref());
        let init = init_containers(pod).iter().map(|container| (is_sidecar(container), of_container(container)));
        let add = |all: &mut Amounts, more: &Amounts| combine(all, more, i64::saturating_add);
        let max = |all: &mut Amounts, other: &Amounts| combine(all, other, i64::max);
        let mut requests = at_most(init, containers(pod).iter().map(of_container), add, max);
        let spec = pod.spec.as_ref();
        requests.extend(of(spec.and_then(|spec| spec.resources.as_ref())));
        add(&mut requests, &amounts(spec.and_then(|spec| spec.overhead.as_ref())));
        requests.retain(|name, _| claimed_extended(pod).iter().all(|mapping| mapping.resource_name != *name));
        requests.insert("pods".to_owned(), 1);

        let serving = init_containers(pod).iter().filter(|container| is_sidecar(container)).chain(containers(pod));
        let ports = serving.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
            Some(HostPort {
                port: port.host_port.filter(|port| *port > 0)?,
                protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                address: port.host_ip.clone().filter(|address| !matches!(address.as_str(), "" | "0.0.0.0")),
            })
        });
        Self { requests, ports: ports.collect() }
    }

    /// Whether the node has room for this beside `others`.
    pub(super) fn fits(&self, others: &[&Self], node: &Node) -> Result<(), Rejection> {
        let allocatable = allocatable(node);
        let rest = self.requests.keys().map(String::as_str).filter(|name| !FIRST.contains(name));
        for name in FIRST.into_iter().chain(rest) {
            // An extended resource that no node reports is managed for the cluster as a whole.
            if name.contains('/') && !allocatable.contains_key(name) {
                continue;
            }
            if let Some(message) = self.shortage(name, others, &allocatable) {
                return Err(Rejection::new(format!("OutOf{name}"), message));
            }
        }
        let mut taken = others.iter().flat_map(|other| &other.ports);
        if taken.any(|taken| taken.collides(&self.ports)) {
            return Err(predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports"));
        }
        Ok(())
    }

    /// Whether the node has room for this in place of `old`. What does not grow always fits.
    pub(super) fn fits_resized(&self, old: &Self, others: &[&Self], node: &Node) -> Result<(), Rejection> {
        let allocatable = allocatable(node);
        let grown = ["memory", "cpu"].into_iter().filter(|name| self.request(name) > old.request(name));
        for name in grown.clone() {
            let (requested, capacity) = (self.request(name), allocatable.get(name).copied().unwrap_or(0));
            if requested > capacity {
                let message =
                    format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
                return Err(Rejection::new("Infeasible", message));
            }
        }
        let mut shortages = grown.filter_map(|name| self.shortage(name, others, &allocatable));
        shortages.next().map_or(Ok(()), |message| Err(Rejection::new("Deferred", message)))
    }

    fn request(&self, name: &str) -> i64 {
        self.requests.get(name).copied().unwrap_or(0)
    }

    fn shortage(&self, name: &str, others: &[&Self], allocatable: &Amounts) -> Option<String> {
        let (requested, capacity) = (self.request(name), allocatable.get(name).copied().unwrap_or(0));
        let used = others.iter().map(|other| other.request(name)).fold(0, i64::saturating_add);
        (requested > 0 && requested.saturating_add(used) > capacity).then(|| {
            format!(
                "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
            )
        })
    }
}

impl HostPort {
    fn collides(&self, others: &BTreeSet<Self>) -> bool {
        let everywhere = Self { port: self.port, protocol: self.protocol.clone(), address: None };
        others.range(everywhere..).next().is_some_and(|first| {
            (self.port, &self.protocol) == (first.port, &first.protocol)
                && (self.address.is_none() || first.address.is_none() || others.contains(self))
        })
    }
}

fn allocatable(node: &Node) -> Amounts {
    amounts(node.status.as_ref().and_then(|status| status.allocatable.as_ref()))
}

/// A quantity that does not parse counts as absent: validation has refused it before.
fn amounts(quantities: Option<&BTreeMap<String, Text>>) -> Amounts {
    let amount = |(name, text): (&String, &Text)| {
        let quantity: Quantity = text.0.parse().ok()?;
        Some((name.clone(), if name == "cpu" { quantity.milli_value() } else { quantity.value() }))
    };
    quantities.into_iter().flatten().filter_map(amount).collect_map()
}

fn combine(all: &mut Amounts, other: &Amounts, with: fn(i64, i64) -> i64) {
    for (name, amount) in other {
        let present = all.entry(name.clone()).or_default();
        *present = with(*present, *amount);
    }
}
