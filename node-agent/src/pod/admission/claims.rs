//! The node resources that a pod occupies: requests and host ports.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::collect::CollectMap as _;
use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::predicate;
use crate::pod::Rejection;
use crate::pod::resources::{claimed_extended, parse, total_requests};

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
        let mut requests = amounts(total_requests(pod));
        requests.retain(|name, _| claimed_extended(pod).iter().all(|mapping| mapping.resource_name != *name));
        requests.insert("pods".to_owned(), 1);

        let ports = pod.spec.iter().flat_map(client::pod::host_ports).filter_map(|port| {
            Some(HostPort {
                port: port.host_port?,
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
    amounts(parse(node.status.as_ref().and_then(|status| status.allocatable.as_ref())))
}

fn amounts(quantities: BTreeMap<String, Quantity>) -> Amounts {
    let amount = |(name, quantity): (String, Quantity)| {
        let number = if name == "cpu" { quantity.milli_value() } else { quantity.value() };
        (name, number)
    };
    quantities.into_iter().map(amount).collect_map()
}
