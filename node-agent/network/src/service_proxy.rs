//! The service proxy: implements Services with nftables, in place of kube-proxy.
//!
//! A connection to a Service is translated to one of its endpoints, whether it comes from a local pod, the node, or
//! (for node ports and external IPs) elsewhere. Without a ready endpoint it is refused immediately. The agent owns one
//! nftables table for each IP version, and each update is one atomic transaction of a few elements. Established
//! connections survive updates and agent restarts.

mod claims;
mod external_ips;
mod frontends;
mod health_checks;
mod kernel;
mod limits;
mod links;
mod loopback;
pub(crate) mod lost_nodes;
mod observed;
mod reset;
mod ruleset;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::back_off::BackOff;
use apimachinery::cidr::Cidr;
use client::EventRecorder;
use client::changes::Change;
use client::masters::LostMaster;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::dns::Zone;
use crate::load_balancer::Balancers;
use crate::network::PodNetwork;
use crate::network::peer_health::{PeerHealth, nodes_that};
use crate::network::veth::hex;
use crate::pod_health;
use crate::services::{Services, cluster_ips, key};
use crate::tasks::{blocking, send_if_changed};
use claims::{Claims, Update};
use external_ips::Protected;
use frontends::{Place, Proxied};
use health_checks::HealthChecks;
use kernel::Kernel;
use limits::Excess;
use links::Links;
use loopback::Loopback;
pub use observed::{Destinations, observe_services};

/// A table that someone removed or emptied is made again after this time.
const RESYNC: Duration = Duration::from_secs(2);
const RETRY: BackOff = BackOff::millis(100, 30_000);
/// The label with the name of a slice's Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The annotation with the API's virtual address, on the slices of the Service `kubernetes`.
const API_VIP: &str = "kontiki.io/api-vip";
/// The label with a node's zone.
const ZONE: &str = "topology.kubernetes.io/zone";

/// Namespace and name.
type Key = (String, String);

/// What the proxy needs besides the changes of Services and EndpointSlices.
pub struct Inputs {
    /// The node's addresses and links.
    pub network: Arc<PodNetwork>,
    /// The name of this node.
    pub node_name: String,
    /// This node's own object, for its zone.
    pub node: watch::Receiver<Option<Node>>,
    /// The port of the kubelet API, which no Service may take.
    pub kubelet_port: u16,
    /// The port at which this agent answers DNS queries; 0 if it does not.
    pub dns_port: u16,
    /// Receives the names of Services.
    pub zone: Zone,
    /// Receives all Services.
    pub services: Services,
    /// Says where the Services of type LoadBalancer are open.
    pub balancers: Balancers,
}

/// Follows Services and their slices until `shutdown`, and records an Event on each Service that exceeds a limit.
pub fn run(
    inputs: Inputs,
    recorder: EventRecorder,
    services: mpsc::Receiver<Change<Service>>,
    slices: mpsc::Receiver<Change<EndpointSlice>>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (table, network) = (table(inputs.network.agent()), inputs.network.clone());
        let kernel = Kernel::new(&table, &Links::of(&network));
        tokio::select! {
            () = feed(Loopback::new(HealthChecks::new(kernel)), inputs, Some(recorder), services, slices, shutdown) => {}
            () = lost_nodes::run(&table, &network) => {}
        }
    })
}

/// For a node with another proxy: removes the rules of an earlier agent, and follows Services only for DNS, pods and load balancers.
pub fn run_without_rules(
    inputs: Inputs,
    services: mpsc::Receiver<Change<Service>>,
    slices: mpsc::Receiver<Change<EndpointSlice>>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if let Err(error) = clean_up(inputs.network.agent()).await {
            tracing::warn!(%error, "cannot remove the rules of Services");
        }
        feed(NoRules, inputs, None, services, slices, shutdown).await;
    })
}

struct NoRules;

impl Filter for NoRules {
    async fn sync(&mut self, _known: &Known, _update: Update, _check: bool) -> io::Result<()> {
        Ok(())
    }
}

async fn feed(
    filter: impl Filter,
    inputs: Inputs,
    recorder: Option<EventRecorder>,
    services: mpsc::Receiver<Change<Service>>,
    slices: mpsc::Receiver<Change<EndpointSlice>>,
    shutdown: CancellationToken,
) {
    let (sender, places) = watch::channel(place(&inputs));
    let known = Known {
        zone: Some(inputs.zone.clone()),
        balancers: inputs.balancers.clone(),
        recorder,
        ..Known::new(place(&inputs))
    };
    tokio::select! {
        () = follow(filter, known, &inputs.services, (services, slices, places), shutdown) => {}
        () = follow_place(&inputs, sender) => {}
    }
}

fn place(inputs: &Inputs) -> Place {
    let zone = inputs.node.borrow().as_ref().and_then(|node| node.metadata.labels.as_ref()?.get(ZONE).cloned());
    let pod_cidrs = inputs.node.borrow().as_ref().and_then(|node| node.spec.as_ref()?.pod_cidrs.clone());
    let peers = inputs.network.peer_cidrs.borrow().clone();
    let others = peers.iter().filter_map(|(cidr, _)| Cidr::new(cidr.network(), cidr.prefix()));
    let health = inputs.network.peer_health().borrow().clone();
    Place {
        pod_cidrs: pod_cidrs.iter().flatten().filter_map(|text| text.parse().ok()).chain(others).collect(),
        peers: peers.iter().map(|(_, address)| *address).collect(),
        node: inputs.node_name.clone(),
        addresses: inputs.network.node_addresses(),
        node_port_addresses: inputs.network.node_port_addresses.borrow().clone(),
        zone,
        silent_nodes: nodes_that(&health, PeerHealth::is_unreachable),
        doubted_nodes: nodes_that(&health, |it| it.is_unheard || it.impairment.is_some()),
        pod_health: inputs.network.pod_health.borrow().clone(),
        kubelet_port: inputs.kubelet_port,
        dns_port: Some(inputs.dns_port).filter(|port| *port != 0),
    }
}

/// Keeps `sender` up to date until it is dropped.
async fn follow_place(inputs: &Inputs, sender: watch::Sender<Place>) {
    let (mut node, mut pods) = (inputs.node.clone(), inputs.network.pod_health.subscribe());
    let mut addresses = inputs.network.node_ips.subscribe();
    let mut peers = inputs.network.peer_cidrs.subscribe();
    let mut health = inputs.network.peer_health();
    let mut node_port_addresses = inputs.network.node_port_addresses.subscribe();
    loop {
        let now = place(inputs);
        send_if_changed(&sender, now);
        tokio::select! {
            Ok(()) = node.changed() => {}
            _ = addresses.changed() => {}
            _ = node_port_addresses.changed() => {}
            _ = health.changed() => {}
            _ = peers.changed() => {}
            _ = pods.changed() => {}
        }
    }
}

/// What the proxy programs.
trait Filter {
    /// Brings it to what is known, of which `update` is new. With `check`, looks whether it is still whole.
    fn sync(&mut self, known: &Known, update: Update, check: bool) -> impl Future<Output = io::Result<()>> + Send;
}

/// What the proxy follows.
type Changes = (mpsc::Receiver<Change<Service>>, mpsc::Receiver<Change<EndpointSlice>>, watch::Receiver<Place>);

/// Programs a filter with what the API says, change after change. All Services are kept in `all`.
async fn follow(
    mut filter: impl Filter,
    mut known: Known,
    all: &Services,
    (mut services, mut slices, mut places): Changes,
    shutdown: CancellationToken,
) {
    let mut retry = Duration::ZERO;
    let mut next = Instant::now();
    loop {
        tokio::select! {
            change = services.recv() => match change {
                Some(change) => known.take_service(change, all),
                None => return,
            },
            change = slices.recv() => match change {
                Some(change) => known.take_slice(change),
                None => return,
            },
            keys = known.balancers.changed() => known.changed.extend(keys),
            Ok(()) = places.changed() => known.take_place(places.borrow_and_update().clone()),
            () = tokio::time::sleep_until(next), if known.is_whole() => {}
            () = shutdown.cancelled() => return,
        }
        // What came meanwhile goes into the same transaction.
        while let Ok(change) = services.try_recv() {
            known.take_service(change, all);
        }
        while let Ok(change) = slices.try_recv() {
            known.take_slice(change);
        }
        if !known.is_whole() {
            continue;
        }
        let is_due = Instant::now() >= next;
        if is_due {
            known.claims.recheck_external();
        }
        let update = known.refresh(all);
        let pause = match filter.sync(&known, update, is_due).await {
            Ok(()) => {
                retry = Duration::ZERO;
                // Changes come often, and must not put the check off.
                if !is_due {
                    continue;
                }
                RESYNC
            }
            Err(error) => {
                tracing::warn!(%error, "services cannot be programmed");
                retry = RETRY.next(retry);
                retry
            }
        };
        next = Instant::now() + pause;
    }
}

/// Takes everything of this agent out of the packet filter. `agent` is [`crate::network::Settings::agent`].
pub async fn clean_up(agent: &str) -> io::Result<()> {
    let table = table(agent);
    blocking(move || kernel::remove(&table)).await
}

/// Resets the connections that the Service `kubernetes` has led from this node and its pods to `master`.
pub async fn reset_lost_master(network: &PodNetwork, services: &Services, master: &LostMaster) -> io::Result<()> {
    let master = master.address();
    let (table, addresses) = (table(network.agent()), cluster_ips(services.get(&api_service()).as_deref()));
    let reset = move || {
        addresses.into_iter().try_for_each(|service| reset::reset(&table, service, (master.ip(), master.port())))
    };
    blocking(reset).await
}

/// The name of this agent's table: several agents may stand in one network namespace.
fn table(agent: &str) -> String {
    let suffix = hex(agent, 4);
    format!("kontiki-services-{suffix}")
}

/// What the API says.
#[derive(Default)]
struct Known {
    place: Place,
    /// Where their names are written, if anybody asks for them.
    zone: Option<Zone>,
    recorder: Option<EventRecorder>,
    services_listed: bool,
    slices_listed: bool,
    slices: BTreeMap<Key, EndpointSlice>,
    /// The slices of each Service, by name; all are in its namespace.
    by_service: BTreeMap<Key, BTreeSet<String>>,
    /// Services to read again.
    changed: BTreeSet<Key>,
    /// Whether this node has learned something of the health of nodes or pods since the last update.
    has_health_changed: bool,
    proxied: BTreeMap<Key, Proxied>,
    claims: Claims,
    balancers: Balancers,
}

impl Known {
    fn new(place: Place) -> Self {
        Self { place, ..Self::default() }
    }

    /// Half of the truth would take Services away that are there.
    fn is_whole(&self) -> bool {
        self.services_listed && self.slices_listed
    }

    fn take_service(&mut self, change: Change<Service>, services: &Services) {
        match &change {
            Change::Reset(all) => {
                self.services_listed = true;
                self.changed.extend(self.proxied.keys().cloned());
                self.changed.extend(all.iter().map(|service| key(&service.metadata)));
            }
            Change::Applied(service) | Change::Deleted(service) => {
                self.changed.insert(key(&service.metadata));
            }
        }
        services.apply(change);
    }

    fn take_slice(&mut self, change: Change<EndpointSlice>) {
        match change {
            Change::Reset(all) => {
                self.slices_listed = true;
                self.changed.extend(std::mem::take(&mut self.by_service).into_keys());
                self.slices.clear();
                all.into_iter().for_each(|slice| self.put_slice(slice));
            }
            Change::Applied(slice) => {
                // Its label may have led to another Service before.
                self.remove_slice(&key(&slice.metadata));
                self.put_slice(slice);
            }
            Change::Deleted(slice) => self.remove_slice(&key(&slice.metadata)),
        }
    }

    fn put_slice(&mut self, mut slice: EndpointSlice) {
        let Some(service) = service_of(&slice) else { return };
        // Every node holds all slices of the cluster, and this is the half of a small one.
        slice.metadata.managed_fields = None;
        let key = key(&slice.metadata);
        self.changed.insert(service.clone());
        self.by_service.entry(service).or_default().insert(key.1.clone());
        self.slices.insert(key, slice);
    }

    fn remove_slice(&mut self, key: &Key) {
        let Some(service) = self.slices.remove(key).as_ref().and_then(service_of) else { return };
        if let Some(names) = self.by_service.get_mut(&service) {
            names.remove(&key.1);
            if names.is_empty() {
                self.by_service.remove(&service);
            }
        }
        self.changed.insert(service);
    }

    fn take_place(&mut self, place: Place) {
        let before = std::mem::replace(&mut self.place, place);
        if before.all_addresses().ne(self.place.all_addresses()) || before.zone != self.place.zone {
            self.changed.extend(self.proxied.keys().cloned());
        }
        let (old, new) = (&before.pod_health, &self.place.pod_health);
        let corrected = old.keys().chain(new.keys()).filter(|node| old.get(*node) != new.get(*node));
        let silenced = before.silent_nodes.symmetric_difference(&self.place.silent_nodes);
        let doubted = before.doubted_nodes.symmetric_difference(&self.place.doubted_nodes);
        let nodes: BTreeSet<&String> = silenced.chain(doubted).chain(corrected).collect();
        self.has_health_changed |= !nodes.is_empty();
        let is_affected = |slice: &&EndpointSlice| {
            let endpoints = slice.endpoints.iter().flatten();
            endpoints.filter_map(|endpoint| endpoint.node_name.as_ref()).any(|node| nodes.contains(node))
        };
        self.changed.extend(self.slices.values().filter(is_affected).filter_map(service_of));
    }

    /// Reads what has changed.
    fn refresh(&mut self, services: &Services) -> Update {
        let is_urgent = std::mem::take(&mut self.has_health_changed) || self.changed.contains(&api_service());
        for key in std::mem::take(&mut self.changed) {
            let before = self.proxied.remove(&key).unwrap_or_default();
            self.claims.remove(&key, &before);
            let Some(service) = services.get(&key) else {
                self.zone.iter().for_each(|zone| zone.remove(&key));
                self.balancers.forget(&key);
                continue;
            };
            let names = self.by_service.get(&key).into_iter().flatten();
            let slices = names.filter_map(|name| self.slices.get(&(key.0.clone(), name.clone())));
            let slices: Vec<_> = slices.map(|it| pod_health::correct(&service, it, &self.place.pod_health)).collect();
            let slices = slices.iter().map(|slice| &**slice);
            let has_all_records = self.zone.as_ref().is_none_or(|zone| zone.set(&key, &service, slices.clone()));
            let exposure = self.balancers.observe(&key, &service, slices.clone());
            let mut proxied = frontends::of(&service, slices, &exposure, &self.place);
            proxied.excesses.extend((!has_all_records).then_some(Excess::SrvRecords));
            for event in proxied.excesses.difference(&before.excesses).map(|excess| excess.event(&service)) {
                tracing::warn!(namespace = key.0, service = key.1, "{}", event.message);
                if let Some(recorder) = &self.recorder {
                    recorder.record(event);
                }
            }
            self.claims.add(&key, &proxied);
            self.proxied.insert(key, proxied);
        }
        self.zone.iter().for_each(Zone::complete);
        self.balancers.complete();
        self.protect();
        Update { is_urgent, ..self.claims.take_update() }
    }

    /// Tells the claims what belongs to the cluster's machines and pods.
    fn protect(&mut self) {
        let key = api_service();
        let names = self.by_service.get(&key).into_iter().flatten();
        let slices = names.filter_map(|name| self.slices.get(&(key.0.clone(), name.clone())));
        // Also those that are not ready, or that this node does not reach at the moment.
        let mut masters = Vec::new();
        for slice in slices.clone() {
            for port in slice.ports.iter().flatten().filter_map(|port| frontends::port_number(port.port?)) {
                let addresses =
                    slice.endpoints.iter().flatten().filter_map(|it| crate::dns::endpoint_address(slice, it));
                masters.extend(addresses.map(|address| (address, port)));
            }
        }
        let kubelet = self.place.addresses.iter().map(|address| (*address, self.place.kubelet_port));
        self.claims.reserve(masters.iter().copied().chain(kubelet).collect());
        let addresses = slices.filter_map(|slice| slice.metadata.annotations.as_ref()?.get(API_VIP)?.parse().ok());
        let api_vip = addresses.filter_map(|address| Some(Cidr::new(address, 0)?.single()));
        self.claims.protect(Protected {
            machines: masters.iter().map(|(address, _)| address).chain(&self.place.peers).copied().collect(),
            ranges: api_vip.chain(self.place.pod_cidrs.iter().copied()).collect(),
        });
    }
}

fn api_service() -> Key {
    ("default".to_owned(), "kubernetes".to_owned())
}

fn service_of(slice: &EndpointSlice) -> Option<Key> {
    let name = slice.metadata.labels.as_ref()?.get(SERVICE_NAME)?;
    Some((slice.metadata.namespace.clone().unwrap_or_default(), name.clone()))
}

#[cfg(test)]
mod tests;
