//! The node's side of the built-in load balancer.
//!
//! The service proxy shows every changed Service to [`Balancers`] and learns where to open it. An address from the pool is on
//! no interface: one node, chosen by an [`election`] on the link, answers ARP and NDP for it, and the proxy's rules do the rest.

mod election;
mod frames;
mod host_ports;
mod speaker;
mod supervisor;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::load_balancer::{self as status, NODE_ADDRESSES, POOL_ADDRESS};
use k8s_openapi::api::core::v1::{ObjectReference, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Resource as _;
use parking_lot::Mutex;
use tokio::sync::Notify;

use host_ports::Port;
pub use supervisor::{Inputs, NodeState, run};

/// Namespace and name.
type Key = (String, String);

/// Where this node accepts a Service's traffic from a load balancer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Exposure {
    /// The addresses.
    pub(crate) addresses: Vec<IpAddr>,
    /// The addresses belong to this Service alone, and are on no interface.
    pub(crate) exclusive: bool,
    /// `None`: all ports of the Service.
    ports: Option<BTreeSet<Port>>,
}

impl Exposure {
    /// Whether the Service gets this port of the addresses. `protocol` is the IP protocol number.
    pub(crate) fn is_open(&self, protocol: u8, port: u16) -> bool {
        self.ports.as_ref().is_none_or(|ports| ports.contains(&(protocol, port)))
    }
}

/// The Services of the built-in load balancer. Cheap to clone.
#[derive(Clone, Default)]
pub struct Balancers(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Wakes the supervisor.
    updated: Notify,
    /// Wakes the service proxy.
    outdated: Notify,
}

#[derive(Default)]
struct State {
    node: String,
    node_addresses: Vec<IpAddr>,
    /// The `hostPort`s of this node's pods, at the last check.
    pod_ports: BTreeSet<Port>,
    /// By its label, or by `--disable`.
    is_excluded: bool,
    /// All Services have been observed.
    is_complete: bool,
    has_changed: bool,
    pooled: BTreeMap<Key, Pooled>,
    at_nodes: BTreeMap<Key, AtNodes>,
    /// Services that the proxy has to read again.
    outdated: BTreeSet<Key>,
}

/// A Service with addresses from the pool.
struct Pooled {
    about: ObjectReference,
    is_local: bool,
    /// Each address, and the nodes with a ready endpoint of its family. An endpoint outside the cluster has the empty name.
    addresses: Vec<(IpAddr, BTreeSet<String>)>,
}

/// A Service with ports at the nodes' addresses.
struct AtNodes {
    about: ObjectReference,
    addresses: Vec<IpAddr>,
    granted: BTreeSet<Port>,
    /// Granted ports that a program on this node listens on.
    busy: BTreeSet<Port>,
    /// Busy ports for which there is an Event.
    reported: BTreeSet<Port>,
}

impl Balancers {
    /// For the node of this name and primary address. A disabled load balancer opens no port.
    pub fn new(node: &str, address: IpAddr, is_disabled: bool) -> Self {
        let state = State {
            node: node.to_owned(),
            node_addresses: vec![address],
            is_excluded: is_disabled,
            ..State::default()
        };
        Self(Arc::new(Shared { state: Mutex::new(state), ..Shared::default() }))
    }

    /// Takes note of a new or changed Service of any type, and says where to open it.
    pub(crate) fn observe<'a>(
        &self,
        key: &Key,
        service: &Service,
        slices: impl Iterator<Item = &'a EndpointSlice>,
    ) -> Exposure {
        let mut state = self.0.state.lock();
        let former = state.remove(key);
        if status::ingress(service).is_empty() {
            return Exposure::default();
        }
        match status::reason(service) {
            POOL_ADDRESS => state.add_pooled(key, service, &slices.collect::<Vec<_>>()),
            NODE_ADDRESSES => state.add_at_nodes(key, service, former),
            _ => {
                // Another controller's. One that terminates connections itself must not be bypassed.
                let direct = status::ingress(service).iter().filter(|it| it.ip_mode.as_deref() != Some("Proxy"));
                let addresses = direct.filter_map(|ingress| ingress.ip.as_deref()?.parse().ok()).collect();
                Exposure { addresses, ..Exposure::default() }
            }
        }
    }

    /// All Services that have this address from the pool. Each gets the Events about it.
    fn services_at(&self, address: IpAddr) -> Vec<ObjectReference> {
        let state = self.0.state.lock();
        let found = state.pooled.values().filter(|service| service.addresses.iter().any(|(it, _)| *it == address));
        found.map(|service| service.about.clone()).collect()
    }

    /// Takes note of a deleted Service.
    pub(crate) fn forget(&self, key: &Key) {
        self.0.state.lock().remove(key);
    }

    /// Ends a round of [`Self::observe`] and [`Self::forget`]. The first round has all Services.
    pub(crate) fn complete(&self) {
        let mut state = self.0.state.lock();
        state.is_complete = true;
        if std::mem::take(&mut state.has_changed) {
            self.0.updated.notify_one();
        }
    }

    /// Waits for Services whose [`Exposure`] may have changed although they have not. Cancel safe.
    pub(crate) async fn changed(&self) -> BTreeSet<Key> {
        self.0.outdated.notified().await;
        std::mem::take(&mut self.0.state.lock().outdated)
    }
}

impl State {
    fn remove(&mut self, key: &Key) -> Option<AtNodes> {
        self.has_changed |= self.pooled.remove(key).is_some();
        self.at_nodes.remove(key)
    }

    fn add_pooled(&mut self, key: &Key, service: &Service, slices: &[&EndpointSlice]) -> Exposure {
        let nodes = |address: IpAddr| {
            let of_family = slices.iter().filter(|slice| slice.address_type == status::family(address));
            let endpoints = of_family.flat_map(|slice| slice.endpoints.iter().flatten());
            let ready = endpoints.filter(|it| crate::dns::is_ready(it));
            ready.map(|endpoint| endpoint.node_name.clone().unwrap_or_default()).collect()
        };
        let addresses = status::addresses(service);
        let pooled = Pooled {
            about: service.object_ref(&()),
            is_local: status::is_local(service),
            addresses: addresses.iter().map(|address| (*address, nodes(*address))).collect(),
        };
        self.pooled.insert(key.clone(), pooled);
        self.has_changed = true;
        Exposure { addresses, exclusive: true, ports: None }
    }

    fn add_at_nodes(&mut self, key: &Key, service: &Service, former: Option<AtNodes>) -> Exposure {
        let own = self.node_addresses.iter().copied();
        let addresses: Vec<IpAddr> =
            own.filter(|it| !self.is_excluded && status::has_family_of(service, *it)).collect();
        let granted: BTreeSet<Port> =
            status::granted_ports(service).into_iter().filter_map(host_ports::parse).collect();
        let (busy, reported) = match former {
            Some(former) if former.addresses == addresses && former.granted == granted => {
                (former.busy, former.reported)
            }
            Some(_) | None => (host_ports::busy(&addresses, &granted, &self.pod_ports), BTreeSet::new()),
        };
        let exposure = Exposure { addresses: addresses.clone(), exclusive: false, ports: Some(&granted - &busy) };
        self.has_changed |= busy != reported;
        let about = service.object_ref(&());
        self.at_nodes.insert(key.clone(), AtNodes { about, addresses, granted, busy, reported });
        exposure
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn observe(balancers: &Balancers, reason: &str, ingress: &Value) -> Exposure {
        observe_named(balancers, "web", reason, ingress)
    }

    fn observe_named(balancers: &Balancers, name: &str, reason: &str, ingress: &Value) -> Exposure {
        let time = "2026-01-01T00:00:00Z";
        let condition = json!({"type": status::CONDITION, "status": "True", "reason": reason, "message": "", "lastTransitionTime": time});
        let status = json!({"conditions": [condition], "loadBalancer": {"ingress": ingress}});
        let service: Service = serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap();
        balancers.observe(&("a".to_owned(), name.to_owned()), &service, std::iter::empty())
    }

    #[test]
    fn each_service_that_shares_an_address_gets_its_events() {
        let balancers = Balancers::default();
        for (name, address) in [("tcp", "192.0.2.1"), ("udp", "192.0.2.1"), ("web", "192.0.2.2")] {
            observe_named(&balancers, name, POOL_ADDRESS, &json!([{"ip": address}]));
        }
        let told = balancers.services_at([192, 0, 2, 1].into());
        assert_eq!(Vec::from_iter(told.into_iter().filter_map(|service| service.name)), ["tcp", "udp"]);
    }

    #[test]
    fn a_node_opens_only_its_own_address_and_no_port_that_a_program_listens_on() {
        let own = IpAddr::from([127, 0, 0, 1]);
        let listener = std::net::TcpListener::bind((own, 0)).unwrap();
        let busy = listener.local_addr().unwrap().port();
        let ports = json!([{"protocol": "TCP", "port": busy}, {"protocol": "SCTP", "port": 80}]);
        let ingress = json!([{"ip": "192.0.2.1", "ipMode": "Proxy", "ports": ports}]);
        let exposure = observe(&Balancers::new("n1", own, false), NODE_ADDRESSES, &ingress);
        assert_eq!((exposure.addresses.as_slice(), exposure.exclusive), ([own].as_slice(), false));
        assert!(exposure.is_open(132, 80) && !exposure.is_open(6, busy) && !exposure.is_open(132, 81));
        assert!(observe(&Balancers::new("n1", own, true), NODE_ADDRESSES, &ingress).addresses.is_empty());
    }

    #[test]
    fn only_addresses_from_the_pool_are_announced() {
        let balancers = Balancers::default();
        let exposure = observe(&balancers, POOL_ADDRESS, &json!([{"ip": "192.0.2.1"}]));
        assert!(exposure.exclusive && exposure.is_open(6, 22) && balancers.0.state.lock().pooled.len() == 1);
        let foreign = observe(&balancers, "", &json!([{"ip": "192.0.2.1"}, {"ip": "192.0.2.2", "ipMode": "Proxy"}]));
        assert_eq!((foreign.addresses, foreign.exclusive), (exposure.addresses, false));
        assert!(balancers.0.state.lock().pooled.is_empty());
    }
}
