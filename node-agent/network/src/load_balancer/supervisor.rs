//! Keeps a [`speaker`] for each link that has pool addresses, tells it this node's standing, and records the Events.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::EventRecorder;
use client::event_recorder::{Event, Severity};
use client::load_balancer::EXCLUDE_LABEL;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, ObjectReference, Pod};
use linux::announce::{Interfaces, Link};
use tokio::sync::watch;
use tokio::time::Instant;

use super::election::{Preference, Standing};
use super::speaker::{self, Orders, Report};
use super::{Balancers, host_ports};
use crate::network::PodNetwork;

/// How often the node's own condition is read while there are Services.
const PERIOD: Duration = Duration::from_millis(250);
/// How often interfaces and host ports are read.
const RECHECK: Duration = Duration::from_secs(5);
/// Contact with the masters has to be lost, or back, for this long to matter. When all nodes lose or regain it, nothing moves.
const SETTLED: Duration = Duration::from_secs(10);

/// What the kubelet knows of the node. It is read several times a second.
pub trait NodeState: Send + Sync {
    /// Whether pods can be given a network.
    fn is_network_ready(&self) -> bool;
    /// Whether the node's Lease is being renewed.
    fn is_in_contact(&self) -> bool;
    /// Whether the API's view of nodes and pods may be outdated, because no master responds or none did a moment ago.
    fn is_unwatched(&self) -> bool;
    /// Whether the machine is shutting down.
    fn is_shutting_down(&self) -> bool;
    /// The node's pods, for their `hostPort`s.
    fn pods(&self) -> Vec<Arc<Pod>>;
}

/// What the load balancer needs.
pub struct Inputs {
    /// The Services to serve.
    pub balancers: Balancers,
    /// With `--disable load-balancer`.
    pub is_disabled: bool,
    /// The node's addresses.
    pub network: Arc<PodNetwork>,
    /// The name of this node.
    pub node_name: String,
    /// The node's primary address.
    pub node_ip: IpAddr,
    /// This node's own object, for its labels.
    pub node: watch::Receiver<Option<Node>>,
    /// Decides how fit the node is to hold an address.
    pub state: Box<dyn NodeState>,
    /// Takes the Events.
    pub recorder: EventRecorder,
}

struct Supervisor {
    inputs: Arc<Inputs>,
    /// Whether the node's Lease is being renewed, and since when that is so.
    contact: (bool, Instant),
    interfaces: Option<Interfaces>,
    /// By interface index.
    speakers: BTreeMap<u32, (Link, watch::Sender<Orders>)>,
    /// Addresses that cannot be announced, for which there is an Event.
    failed: BTreeSet<IpAddr>,
}

/// Runs until it is dropped.
pub fn run(inputs: Inputs) -> BoxFuture<'static, ()> {
    Box::pin(supervise(Arc::new(inputs)))
}

async fn supervise(inputs: Arc<Inputs>) {
    let balancers = inputs.balancers.clone();
    let network = inputs.network.clone();
    let mut node_ips = network.node_ips.subscribe();
    let mut supervisor = Supervisor {
        inputs,
        contact: (false, Instant::now()),
        interfaces: None,
        speakers: BTreeMap::new(),
        failed: BTreeSet::new(),
    };
    let (mut next_recheck, mut has_started) = (Instant::now(), false);
    loop {
        let is_due = Instant::now() >= next_recheck;
        if is_due {
            (next_recheck, supervisor.interfaces) = (Instant::now() + RECHECK, None);
        }
        let unreachable = network.unreachable_peers();
        let is_excluded = supervisor.is_excluded();
        supervisor.check_host_ports(is_excluded, is_due);
        // An agent that claimed an address before its network is ready would lose it to a better node at each restart.
        has_started |= balancers.0.state.lock().is_complete && supervisor.inputs.state.is_network_ready();
        let standings = supervisor.standings(is_excluded);
        let is_idle = standings.is_empty();
        if has_started {
            supervisor.direct(standings);
        }
        tokio::select! {
            () = balancers.0.updated.notified() => {}
            Ok(()) = node_ips.changed() => {}
            () = network.unreachable_peers_differ(&unreachable) => {}
            () = tokio::time::sleep(if is_idle { RECHECK } else { PERIOD }) => {}
        }
    }
}

impl Supervisor {
    fn is_excluded(&self) -> bool {
        let node = self.inputs.node.borrow();
        let labels = node.as_ref().and_then(|node| node.metadata.labels.as_ref());
        labels.is_some_and(|labels| labels.contains_key(EXCLUDE_LABEL)) || self.inputs.is_disabled
    }

    /// Keeps the Services at this node's own addresses up to date with the node and its programs.
    fn check_host_ports(&self, is_excluded: bool, is_due: bool) {
        let shared = &self.inputs.balancers.0;
        let addresses = self.inputs.network.node_addresses();
        let state = &mut *shared.state.lock();
        if (state.is_excluded, &state.node_addresses) != (is_excluded, &addresses) {
            (state.is_excluded, state.node_addresses) = (is_excluded, addresses);
            state.outdated.extend(state.at_nodes.keys().cloned());
        }
        if is_due {
            state.pod_ports = self.inputs.state.pods().iter().flat_map(|pod| host_ports::of_pod(pod)).collect();
        }
        for (key, service) in &mut state.at_nodes {
            if is_due {
                let busy = host_ports::busy(&service.addresses, &service.granted, &state.pod_ports);
                if std::mem::replace(&mut service.busy, busy) != service.busy {
                    state.outdated.insert(key.clone());
                }
            }
            for port in service.busy.difference(&service.reported) {
                let (port, node) = (host_ports::text(*port), &state.node);
                let message = format!(
                    "Port {port} is not opened on node {node}, because a program or a hostPort there uses it: stop that, \
                     choose another port, or start the masters with --load-balancer-pool"
                );
                record(&self.inputs, service.about.clone(), Severity::Warning, "HostPortInUse", message);
            }
            service.reported.clone_from(&service.busy);
        }
        if !state.outdated.is_empty() {
            shared.outdated.notify_one();
        }
    }

    fn standings(&mut self, is_excluded: bool) -> BTreeMap<IpAddr, Standing> {
        let is_in_contact = self.inputs.state.is_in_contact();
        if is_in_contact != self.contact.0 {
            self.contact = (is_in_contact, Instant::now());
        }
        let is_settled = self.contact.1.elapsed() >= SETTLED;
        let is_impaired = self.inputs.network.is_impaired.load(Ordering::Relaxed);
        let of_node = if is_excluded || self.inputs.state.is_shutting_down() {
            Preference::Never
        } else if (!is_in_contact && is_settled) || is_impaired || !self.inputs.state.is_network_ready() {
            Preference::Degraded
        } else {
            Preference::Full
        };
        let challenge_max = if is_in_contact && is_settled { Preference::Full } else { Preference::Degraded };
        let mut standings = BTreeMap::new();
        let unreachable = self.inputs.network.unreachable_peers();
        for service in self.inputs.balancers.0.state.lock().pooled.values() {
            for (address, nodes) in &service.addresses {
                let has_endpoint = nodes.contains(&self.inputs.node_name);
                let preference = of_node.min(ability(service.is_local, has_endpoint, nodes, &unreachable));
                standings
                    .insert(*address, Standing { preference, challenge: preference.min(challenge_max), has_endpoint });
            }
        }
        standings
    }

    /// Gives each address to the speaker of its link.
    fn direct(&mut self, standings: BTreeMap<IpAddr, Standing>) {
        if self.interfaces.is_none() && !standings.is_empty() {
            match Interfaces::list() {
                Ok(interfaces) => self.interfaces = Some(interfaces),
                Err(error) => return tracing::warn!(%error, "cannot list the node's interfaces"),
            }
        }
        let mut wanted: BTreeMap<u32, (Link, Orders)> = BTreeMap::new();
        let mut failed = BTreeMap::new();
        for (address, standing) in standings {
            let Some(interfaces) = &self.interfaces else { break };
            let link = interfaces.towards(address).or_else(|| interfaces.with(self.inputs.node_ip));
            let Some(link) = link else {
                failed.insert(address, "it has no Ethernet interface in that subnet".to_owned());
                continue;
            };
            let (_, orders) =
                wanted.entry(link.index()).or_insert_with(|| (link.clone(), self.first_orders(interfaces, &link)));
            orders.addresses.insert(address, standing);
        }
        self.speakers.retain(|index, (link, sender)| {
            let is_same = |(now, _): &(Link, Orders)| (now.name(), now.mac()) == (link.name(), link.mac());
            wanted.get(index).is_some_and(is_same) && !sender.is_closed()
        });
        for (link, orders) in wanted.into_values() {
            if let Err(error) = self.order(link, &orders) {
                let why = format!("it cannot open a packet socket, which needs CAP_NET_RAW: {error}");
                failed.extend(orders.addresses.into_keys().map(|address| (address, why.clone())));
            }
        }
        for (address, why) in failed.iter().filter(|(address, _)| !self.failed.contains(*address)) {
            let message = format!("Node {} cannot announce {address}: {why}", self.inputs.node_name);
            record_for(&self.inputs, *address, Severity::Warning, "AnnounceFailed", message);
        }
        self.failed = failed.into_keys().collect();
    }

    /// The orders for a link, without addresses.
    fn first_orders(&self, interfaces: &Interfaces, link: &Link) -> Orders {
        let unreachable = self.inputs.network.unreachable_peers();
        Orders { own: interfaces.addresses(link), addresses: BTreeMap::new(), unreachable }
    }

    fn order(&mut self, link: Link, orders: &Orders) -> std::io::Result<()> {
        if let Some((_, sender)) = self.speakers.get(&link.index()) {
            if *sender.borrow() != *orders {
                sender.send_replace(orders.clone());
            }
            return Ok(());
        }
        // The thread must not keep a stopped agent's parts alive.
        let (inputs, name) = (Arc::downgrade(&self.inputs), link.name().to_owned());
        let runtime = tokio::runtime::Handle::current();
        let reporter = move |what: Report| {
            let _inside = runtime.enter();
            if let Some(inputs) = inputs.upgrade() {
                report(&inputs, &name, what);
            }
        };
        let sender = speaker::start(&self.inputs.node_name, link.clone(), Box::new(reporter))?;
        sender.send_replace(orders.clone());
        self.speakers.insert(link.index(), (link, sender));
        Ok(())
    }
}

/// How well this node can serve an address whose ready endpoints are on `nodes`. One that is cut from these must leave it to them.
fn ability(is_local: bool, has_endpoint: bool, nodes: &BTreeSet<String>, unreachable: &BTreeSet<String>) -> Preference {
    match (is_local, nodes.is_empty()) {
        _ if has_endpoint => Preference::Full,
        (true, true) => Preference::NoEndpoint,
        (true, false) => Preference::Never,
        (false, false) if nodes.is_subset(unreachable) => Preference::Never,
        (false, _) => Preference::Full,
    }
}

fn report(inputs: &Inputs, link: &str, what: Report) {
    let node = &inputs.node_name;
    match what {
        Report::Took(address) => {
            tracing::info!(%address, link, "this node holds a load balancer address");
            let message = format!("Node {node} announces {address} on {link}");
            record_for(inputs, address, Severity::Normal, "Announced", message);
            if matches!(Link::towards(address), Ok(None)) {
                let message = format!(
                    "{address} is in no subnet of node {node}, so only clients with a route for it to the link of {link} \
                     reach it there: take --load-balancer-pool from the nodes' subnet"
                );
                record_for(inputs, address, Severity::Warning, "OutsideSubnet", message);
            }
        }
        Report::Conflict(address, mac) => {
            let mac = mac.map(|byte| format!("{byte:02x}")).join(":");
            let message = format!(
                "The machine with MAC address {mac} also answers for {address}: take the address out of \
                 --load-balancer-pool. If that machine is a node, let the network pass EtherType 0x88b5"
            );
            record_for(inputs, address, Severity::Warning, "AddressConflict", message);
        }
    }
}

/// Records an Event for each Service that has `address`.
fn record_for(inputs: &Inputs, address: IpAddr, severity: Severity, reason: &str, message: String) {
    for service in inputs.balancers.services_at(address) {
        record(inputs, service, severity, reason, message.clone());
    }
}

fn record(inputs: &Inputs, about: ObjectReference, severity: Severity, reason: &str, message: String) {
    inputs.recorder.record(Event { about, severity, reason: reason.to_owned(), message });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_reaches_no_endpoint_leaves_the_address_to_those_that_have_one() {
        let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        for (is_local, nodes, unreachable, expected) in [
            (true, "a own", "a", Preference::Full),
            (true, "a", "", Preference::Never),
            (true, "", "", Preference::NoEndpoint),
            (false, "a b", "a", Preference::Full),
            (false, "a b", "a b", Preference::Never),
            (false, "", "a", Preference::Full),
        ] {
            let found = ability(is_local, nodes.contains("own"), &names(nodes), &names(unreachable));
            assert_eq!(found, expected, "{is_local} {nodes} / {unreachable}");
        }
    }
}
