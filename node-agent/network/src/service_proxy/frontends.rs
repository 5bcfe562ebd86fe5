//! Computes a Service's frontends and their endpoints on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use apimachinery::cidr::Cidr;
use apimachinery::facts::service::{self as facts, SOURCE_RANGES_ANNOTATION as SOURCE_RANGES};
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::claims::Claim;
use super::health_checks::HealthCheck;
use super::limits::{ENDPOINTS_MAX, Excess, FRONTENDS_MAX, RANGE_USES_MAX, RANGES_MAX};
use crate::dns;
use crate::load_balancer::Exposure;
use crate::network::cidr::stays_on_link;
use crate::network::netfilter::Family;
use crate::protocol::{TCP, UDP, protocol_number};

/// The node as a place of endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Place {
    /// Its name.
    pub(crate) node: String,
    /// Node ports are open at these addresses, at most one of each family.
    pub(crate) addresses: Vec<IpAddr>,
    /// They are also open at these, which `--node-port-cidrs` selects.
    pub(crate) node_port_addresses: BTreeSet<IpAddr>,
    /// The addresses of the other nodes.
    pub(crate) peers: Vec<IpAddr>,
    /// The pod CIDRs that it knows.
    pub(crate) pod_cidrs: Vec<Cidr>,
    /// Its label `topology.kubernetes.io/zone`.
    pub(crate) zone: Option<String>,
    /// Nodes whose endpoints are used only if there are no others.
    pub(crate) silent_nodes: BTreeSet<String>,
    /// Nodes that lose packets or have not reported yet. Their endpoints are used only if all others are on silent nodes.
    pub(crate) doubted_nodes: BTreeSet<String>,
    /// Overrides the readiness of endpoints.
    pub(crate) pod_health: crate::pod_health::ByNode,
    /// Where the agent listens itself.
    pub(crate) kubelet_port: u16,
    /// Where the agent answers names; `None`: it does not.
    pub(crate) dns_port: Option<u16>,
}

impl Place {
    /// Every address at which node ports are open.
    pub(super) fn all_addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.addresses.iter().chain(&self.node_port_addresses)
    }

    fn address(&self, family: Family) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|address| Family::of(*address) == family)
    }
}

/// A transport protocol that Services may have, by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Protocol(pub(crate) u8);

impl Protocol {
    pub(crate) const TCP: Self = Self(TCP);
    pub(crate) const UDP: Self = Self(UDP);

    fn of(name: Option<&str>) -> Option<Self> {
        protocol_number(name).map(Self)
    }
}

/// Where a port of a Service is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Frontend {
    pub(crate) address: IpAddr,
    pub(crate) protocol: Protocol,
    pub(crate) port: u16,
}

/// Addresses and ports.
pub(crate) type Endpoints = BTreeSet<(IpAddr, u16)>;

/// Who answers at a frontend, and how they are reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Backends {
    /// Nobody listens when there are none.
    pub(crate) endpoints: Endpoints,
    /// Whether any node has an endpoint. If so and `endpoints` is empty, packets are dropped, so that the client retries.
    pub(crate) has_endpoints_anywhere: bool,
    /// The endpoints for this node and its pods, if they differ: `externalTrafficPolicy` does not apply to these clients.
    pub(crate) inside: Option<Endpoints>,
    /// Endpoints that get no new flows, but keep their present ones: slow masters, and for UDP those on suspected nodes.
    pub(crate) suspected: Endpoints,
    /// If given, packets from other sources are dropped.
    pub(crate) sources: Option<Vec<Cidr>>,
    /// Clients come from outside, and the answer must come back through this node.
    pub(crate) masquerade: bool,
    /// A client keeps its endpoint for so many seconds.
    pub(crate) sticky_seconds: Option<u32>,
    /// By what right they are reached there.
    pub(crate) claim: Claim,
}

impl Backends {
    /// What a traffic policy means for a frontend. `is_local` says that the policy is `Local`.
    fn of(candidates: &Candidates, claim: Claim, is_local: bool) -> Self {
        let is_external = claim != Claim::Address;
        let endpoints = usable(candidates, is_local);
        let inside = (is_external && is_local).then(|| usable(candidates, false)).filter(|all| *all != endpoints);
        let has_endpoints_anywhere = candidates.values().any(|candidate| candidate.ready || candidate.lingers);
        let masquerade = is_external && !is_local;
        Self { endpoints, has_endpoints_anywhere, inside, masquerade, claim, ..Self::default() }
    }

    /// Whether any client may be sent to the endpoint.
    pub(crate) fn has(&self, endpoint: &(IpAddr, u16)) -> bool {
        self.inside.iter().chain([&self.endpoints]).any(|endpoints| endpoints.contains(endpoint))
    }
}

/// All that a Service means on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Proxied {
    /// Where it is reached.
    pub(crate) frontends: BTreeMap<Frontend, Arc<Backends>>,
    /// Addresses that are its alone: nobody listens at other ports of them.
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The same for its addresses from the load balancer's pool.
    pub(crate) pooled: BTreeSet<IpAddr>,
    /// Endpoints that may be on this node, and then reach themselves through the Service.
    pub(crate) near: BTreeSet<IpAddr>,
    /// Endpoints that are no pods: their machines may know no way back to a pod.
    pub(crate) outside: BTreeSet<IpAddr>,
    /// The frontends that are also reached on loopback.
    pub(crate) tcp_node_ports: Vec<SocketAddr>,
    /// What balancers ask this node.
    pub(crate) health_check: Option<HealthCheck>,
    /// The limits that it exceeds.
    pub(super) excesses: BTreeSet<Excess>,
}

/// An endpoint of one port of a Service.
#[derive(Debug, Clone, Copy, Default)]
struct Candidate {
    ready: bool,
    /// On its way out, but still answering.
    lingers: bool,
    /// It is serving, but neither ready nor terminating. The agent marks a slow master so.
    is_slow: bool,
    is_here: bool,
    is_silent: bool,
    is_doubted: bool,
    /// If it has hints for nodes, whether they name this one.
    for_node: Option<bool>,
    /// If it has hints for zones, whether they name this node's.
    for_zone: Option<bool>,
}

type Candidates = BTreeMap<(IpAddr, u16), Candidate>;

/// A Service with this label is left to another proxy.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";
/// A slice with this label is for DNS only.
const HEADLESS: &str = "service.kubernetes.io/headless";

/// Reads a Service and its slices.
pub(crate) fn of<'a>(
    service: &Service,
    slices: impl Iterator<Item = &'a EndpointSlice>,
    exposure: &Exposure,
    place: &Place,
) -> Proxied {
    let mut proxied = Proxied::default();
    let Some(spec) = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName")) else {
        return proxied;
    };
    let has = |metadata: &ObjectMeta, label| metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(label));
    if has(&service.metadata, PROXY_NAME) {
        return proxied;
    }
    let slices: Vec<&EndpointSlice> = slices.filter(|slice| !has(&slice.metadata, HEADLESS)).collect();
    let listed = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
    for address in listed.filter_map(|address| address.parse::<IpAddr>().ok()) {
        if !proxied.addresses.insert(address) {
            continue;
        }
        let address_type = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        let slices: Vec<_> = slices.iter().copied().filter(|slice| slice.address_type == address_type).collect();
        // Each pod counts once: by its address of the Service's first family.
        proxied.health_check = proxied.health_check.or_else(|| HealthCheck::of(spec, &slices, place));
        add_kinds_of_endpoints(&mut proxied, &slices, place);
        add_frontends(&mut proxied, (service, spec, exposure), address, &slices, place);
    }
    proxied
}

/// Adds the frontends of the family of `cluster_ip`.
fn add_frontends(
    proxied: &mut Proxied,
    (service, spec, exposure): (&Service, &ServiceSpec, &Exposure),
    cluster_ip: IpAddr,
    slices: &[&EndpointSlice],
    place: &Place,
) {
    let family = Family::of(cluster_ip);
    let internal_is_local = spec.internal_traffic_policy.as_deref() == Some("Local");
    let external_is_local = spec.external_traffic_policy.as_deref() == Some("Local");
    let (sticky_seconds, sources) = (sticky_seconds(spec), source_ranges(service, spec, family));
    let mut balanced = external(exposure.addresses.iter().copied(), family);
    let mut external_ips = external(spec.external_ips.iter().flatten().filter_map(|text| text.parse().ok()), family);
    proxied.pooled.extend(balanced.iter().filter(|_| exposure.exclusive));
    let ports = spec.ports.as_deref().unwrap_or_default();
    let ranges = sources.as_ref().filter(|_| !balanced.is_empty()).map_or(0, Vec::len);
    if ranges > RANGES_MAX || ranges * ports.len() * balanced.len() > RANGE_USES_MAX {
        proxied.excesses.insert(Excess::SourceRanges);
        balanced.clear();
    }
    if ports.len() * (balanced.len() + external_ips.len()) > FRONTENDS_MAX {
        proxied.excesses.insert(Excess::Frontends);
        (balanced, external_ips) = (Vec::new(), Vec::new());
    }
    let further = external(place.node_port_addresses.iter().copied(), family);
    let node_ports = ports.iter().filter(|port| port.node_port.is_some()).count() * (1 + further.len());
    let frontends = ports.len() * (1 + balanced.len() + external_ips.len()) + node_ports;
    let targets = Targets::of(slices, place, (ENDPOINTS_MAX / frontends.max(1)).max(1));
    proxied.excesses.extend(targets.is_subset.then_some(Excess::Endpoints));
    for port in ports {
        let Some((protocol, number)) = Protocol::of(port.protocol.as_deref()).zip(port_number(port.port)) else {
            continue;
        };
        let candidates = match own_dns(service, place, family, targets.by_slice.iter().all(Vec::is_empty)) {
            Some(own) if number == dns::PORT => {
                [(own, Candidate { ready: true, is_here: true, ..Candidate::default() })].into()
            }
            _ => targets.candidates(port.name.as_deref().unwrap_or_default(), protocol),
        };
        let is_suspected = |it: &Candidate| match protocol {
            Protocol::UDP => it.ready && (it.is_silent || it.is_doubted),
            _ => it.is_slow,
        };
        let suspected: Endpoints = candidates.iter().filter(|(_, it)| is_suspected(it)).map(|(at, _)| *at).collect();
        let mut at = |address: IpAddr, port: u16, claim: Claim, sources: Option<Vec<Cidr>>| {
            let local = if claim == Claim::Address { internal_is_local } else { external_is_local };
            let suspected = suspected.clone();
            let backends = Backends { suspected, sources, sticky_seconds, ..Backends::of(&candidates, claim, local) };
            proxied.frontends.entry(Frontend { address, protocol, port }).or_insert_with(|| Arc::new(backends));
        };
        at(cluster_ip, number, Claim::Address, None);
        if let Some((address, node_port)) = place.address(family).zip(port.node_port.and_then(port_number)) {
            for address in further.iter().chain([&address]) {
                at(*address, node_port, Claim::NodePort, None);
            }
            proxied.tcp_node_ports.extend((protocol == Protocol::TCP).then_some(SocketAddr::new(address, node_port)));
        }
        for address in balanced.iter().filter(|_| exposure.is_open(protocol.0, number)) {
            at(*address, number, Claim::LoadBalancer, sources.clone());
        }
        for address in &external_ips {
            at(*address, number, Claim::External, None);
        }
    }
}

/// The addresses of a family that may lead to a node.
fn external(addresses: impl Iterator<Item = IpAddr>, family: Family) -> Vec<IpAddr> {
    addresses.filter(|address| Family::of(*address) == family && !stays_on_link(*address)).collect()
}

/// Who may connect to the load balancer's addresses of a family, unless everybody may.
fn source_ranges(service: &Service, spec: &ServiceSpec, family: Family) -> Option<Vec<Cidr>> {
    let field = spec.load_balancer_source_ranges.iter().flatten().map(String::as_str);
    let texts = facts::source_ranges(field, client::storage::annotation(&service.metadata, SOURCE_RANGES));
    if texts.is_empty() {
        return None;
    }
    let ranges = texts.into_iter().filter_map(|text| text.parse::<Cidr>().ok());
    let ranges: BTreeSet<Cidr> = ranges.filter(|range| Family::of(range.address()) == family).collect();
    ranges.iter().all(|range| range.prefix() > 0).then(|| ranges.iter().copied().collect())
}

fn sticky_seconds(spec: &ServiceSpec) -> Option<u32> {
    const DEFAULT: u32 = 10_800;
    let config = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref());
    let seconds = config.and_then(|client| client.timeout_seconds).and_then(|seconds| u32::try_from(seconds).ok());
    (spec.session_affinity.as_deref() == Some("ClientIP")).then_some(seconds.unwrap_or(DEFAULT))
}

/// A number from 1 on.
pub(super) fn port_number(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|number| *number != 0)
}

/// Names are answered by the agent itself, unless the Service has pods for that. node-local-dns asks through a Service of its own,
/// which selects CoreDNS' pods.
fn own_dns(service: &Service, place: &Place, family: Family, is_empty: bool) -> Option<(IpAddr, u16)> {
    let metadata = &service.metadata;
    let own = (metadata.namespace.as_deref()?, metadata.name.as_deref()?);
    let has_pods = service.spec.as_ref()?.selector.as_ref().is_some_and(|selector| !selector.is_empty());
    let is_own = (own == dns::SERVICE && !has_pods) || (own == (dns::SERVICE.0, "kube-dns-upstream") && is_empty);
    place.address(family).zip(place.dns_port).filter(|_| is_own)
}

/// The endpoints of one family, read once for all ports of a Service.
struct Targets<'a> {
    by_slice: Vec<Vec<(IpAddr, Candidate)>>,
    /// By a port's name and protocol: its number in each slice that has it.
    ports: BTreeMap<(&'a str, Protocol), BTreeMap<usize, u16>>,
    is_subset: bool,
}

impl<'a> Targets<'a> {
    /// Of more than `most` endpoints it keeps the usable and local ones first. Each node picks others, so that the load spreads.
    fn of(slices: &[&'a EndpointSlice], place: &Place, most: usize) -> Self {
        let mut targets = Self { by_slice: vec![Vec::new(); slices.len()], ports: BTreeMap::new(), is_subset: false };
        let mut all = Vec::new();
        for (index, slice) in slices.iter().copied().enumerate() {
            for port in slice.ports.iter().flatten() {
                if let Some((protocol, number)) =
                    Protocol::of(port.protocol.as_deref()).zip(port.port.and_then(port_number))
                {
                    let numbers =
                        targets.ports.entry((port.name.as_deref().unwrap_or_default(), protocol)).or_default();
                    numbers.entry(index).or_insert(number);
                }
            }
            for endpoint in slice.endpoints.iter().flatten() {
                all.extend(
                    dns::endpoint_address(slice, endpoint).map(|address| (index, address, candidate(endpoint, place))),
                );
            }
        }
        if all.len() > most {
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            all.sort_by_cached_key(|(_, address, it)| {
                (
                    !(it.ready || it.lingers),
                    it.is_silent,
                    !it.ready,
                    it.is_doubted,
                    !it.is_here,
                    hasher.hash_one((&place.node, address)),
                )
            });
            all.truncate(most);
            targets.is_subset = true;
        }
        all.into_iter().for_each(|(index, address, candidate)| targets.by_slice[index].push((address, candidate)));
        targets
    }

    fn candidates(&self, name: &'a str, protocol: Protocol) -> Candidates {
        let mut candidates = Candidates::new();
        for (slice, port) in self.ports.get(&(name, protocol)).into_iter().flatten() {
            candidates.extend(self.by_slice[*slice].iter().map(|(address, candidate)| ((*address, *port), *candidate)));
        }
        candidates
    }
}

fn candidate(endpoint: &Endpoint, place: &Place) -> Candidate {
    let conditions = endpoint.conditions.clone().unwrap_or_default();
    let ready = conditions.ready.unwrap_or(true);
    let hints = endpoint.hints.as_ref();
    let nodes = hints.and_then(|hints| hints.for_nodes.as_ref()).filter(|nodes| !nodes.is_empty());
    let zones = hints.and_then(|hints| hints.for_zones.as_ref()).filter(|zones| !zones.is_empty());
    Candidate {
        ready,
        lingers: conditions.serving.unwrap_or(ready) && conditions.terminating.unwrap_or(false),
        is_slow: !ready && conditions.serving == Some(true) && conditions.terminating != Some(true),
        is_here: endpoint.node_name.as_ref() == Some(&place.node),
        is_silent: endpoint.node_name.as_ref().is_some_and(|node| place.silent_nodes.contains(node)),
        is_doubted: endpoint.node_name.as_ref().is_some_and(|node| place.doubted_nodes.contains(node)),
        for_node: nodes.map(|nodes| nodes.iter().any(|node| node.name == place.node)),
        for_zone: zones.map(|zones| zones.iter().any(|zone| Some(&zone.name) == place.zone.as_ref())),
    }
}

/// Those that are ready, and of them the closest by their hints; when none is, those that are Terminating but still serving.
fn usable(candidates: &Candidates, local: bool) -> Endpoints {
    let select = |is_chosen: &dyn Fn(&Candidate) -> bool| -> Option<Endpoints> {
        let chosen = candidates.iter().filter(|(_, candidate)| (candidate.is_here || !local) && is_chosen(candidate));
        Some(chosen.map(|(endpoint, _)| *endpoint).collect::<Endpoints>()).filter(|chosen| !chosen.is_empty())
    };
    let is_certain = |candidate: &Candidate| candidate.ready && !candidate.is_silent && !candidate.is_doubted;
    // Hints count only while every ready endpoint has them.
    let hinted = |hint: fn(&Candidate) -> Option<bool>| {
        let is_complete = !local && candidates.values().all(|candidate| !candidate.ready || hint(candidate).is_some());
        select(&|candidate| is_complete && is_certain(candidate) && hint(candidate) == Some(true))
    };
    hinted(|candidate| candidate.for_node)
        .or_else(|| hinted(|candidate| candidate.for_zone))
        .or_else(|| select(&is_certain))
        .or_else(|| select(&|candidate| candidate.ready && !candidate.is_silent))
        .or_else(|| select(&|candidate| candidate.lingers && !candidate.is_silent))
        .or_else(|| select(&|candidate| candidate.ready))
        .or_else(|| select(&|candidate| candidate.lingers))
        .unwrap_or_default()
}

/// Adds the endpoints that may be on this node, and those that are no pods.
fn add_kinds_of_endpoints(proxied: &mut Proxied, slices: &[&EndpointSlice], place: &Place) {
    for slice in slices {
        for endpoint in slice.endpoints.iter().flatten() {
            let Some(address) = dns::endpoint_address(slice, endpoint) else { continue };
            let target = endpoint.target_ref.as_ref().and_then(|target| target.kind.as_deref());
            if target != Some("Pod") {
                proxied.outside.insert(address);
            } else if endpoint.node_name.as_ref().is_none_or(|node| *node == place.node) {
                proxied.near.insert(address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn read(service: Value, slices: &[Value]) -> Proxied {
        let service: Service = serde_json::from_value(service).unwrap();
        let slices: Vec<EndpointSlice> =
            slices.iter().map(|slice| serde_json::from_value(slice.clone()).unwrap()).collect();
        let place = Place {
            node: "n1".to_owned(),
            addresses: vec!["192.168.77.1".parse().unwrap(), "fd77::1".parse().unwrap()],
            node_port_addresses: BTreeSet::new(),
            peers: Vec::new(),
            pod_cidrs: Vec::new(),
            zone: Some("z1".to_owned()),
            silent_nodes: ["silent".to_owned()].into(),
            doubted_nodes: ["doubted".to_owned()].into(),
            pod_health: BTreeMap::new(),
            kubelet_port: 10250,
            dns_port: Some(1053),
        };
        let exposure = crate::load_balancer::Balancers::default().observe(&Default::default(), &service, slices.iter());
        of(&service, slices.iter(), &exposure, &place)
    }

    /// A Service at 10.96.0.7, with these ports and more.
    fn service(ports: Value, more: Value) -> Value {
        let mut spec = json!({ "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"], "ports": ports });
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "metadata": { "name": "web", "namespace": "a" }, "spec": spec })
    }

    /// Endpoints of pods: address, node, ready, serving, terminating.
    fn slice(ports: Value, endpoints: &[(&str, &str, bool, bool, bool)]) -> Value {
        let endpoints: Vec<Value> = endpoints
            .iter()
            .map(|(address, node, ready, serving, terminating)| {
                json!({
                    "addresses": [address], "nodeName": node, "targetRef": { "kind": "Pod", "name": address },
                    "conditions": { "ready": ready, "serving": serving, "terminating": terminating },
                })
            })
            .collect();
        json!({ "addressType": "IPv4", "ports": ports, "endpoints": endpoints })
    }

    #[test]
    fn labels_leave_a_service_to_another_proxy_and_a_slice_to_dns() {
        let mut service = service(json!([{ "port": 80 }]), json!({}));
        let mut slices = [slice(json!([{ "port": 8080 }]), &[("10.244.1.2", "n1", true, true, false)])];
        let endpoints = |proxied: Proxied| Vec::from_iter(proxied.frontends.values().map(|it| it.endpoints.len()));
        assert_eq!(endpoints(read(service.clone(), &slices)), [1]);
        slices[0]["metadata"] = json!({ "labels": { HEADLESS: "" } });
        assert_eq!(endpoints(read(service.clone(), &slices)), [0]);
        service["metadata"]["labels"] = json!({ PROXY_NAME: "other" });
        assert_eq!(read(service, &slices), Proxied::default());
    }

    /// `address:port/protocol -> endpoints`, one a line, with what is special.
    fn shown(proxied: &Proxied) -> Vec<String> {
        let line = |(frontend, backends): (&Frontend, &Arc<Backends>)| {
            let endpoints: Vec<String> =
                backends.endpoints.iter().map(|(address, port)| format!("{address}:{port}")).collect();
            let masquerade = if backends.masquerade { " masquerade" } else { "" };
            let sticky = backends.sticky_seconds.map(|seconds| format!(" sticky {seconds}")).unwrap_or_default();
            let (address, port, protocol) = (frontend.address, frontend.port, frontend.protocol.0);
            format!("{address}:{port}/{protocol} -> {}{masquerade}{sticky}", endpoints.join(" "))
        };
        proxied.frontends.iter().map(line).collect()
    }

    const HERE: (&str, &str, bool, bool, bool) = ("10.244.1.2", "n1", true, true, false);
    const THERE: (&str, &str, bool, bool, bool) = ("10.244.2.2", "n2", true, true, false);
    const UNREADY: (&str, &str, bool, bool, bool) = ("10.244.2.3", "n2", false, false, false);
    const LEAVING: (&str, &str, bool, bool, bool) = ("10.244.2.4", "n2", false, true, true);

    #[test]
    fn names_are_asked_of_the_agent_unless_there_are_pods_for_it() {
        let ports = json!([{ "port": 53, "protocol": "UDP" }, { "name": "metrics", "port": 9153 }]);
        let names = |selector: Value| {
            let mut names = service(ports.clone(), selector);
            names["metadata"] = json!({ "namespace": "kube-system", "name": "kube-dns" });
            names
        };
        let pods = slice(json!([{ "port": 5353, "protocol": "UDP" }]), &[THERE]);
        let own = read(names(json!({})), &[]);
        assert_eq!(shown(&own), ["10.96.0.7:9153/6 -> ", "10.96.0.7:53/17 -> 192.168.77.1:1053"]);
        let mut upstream = names(json!({ "selector": { "k8s-app": "kube-dns" } }));
        upstream["metadata"]["name"] = "kube-dns-upstream".into();
        assert_eq!(shown(&read(upstream, &[])), shown(&own));
        let others = read(names(json!({ "selector": { "app": "dns" } })), &[pods]);
        assert_eq!(shown(&others), ["10.96.0.7:9153/6 -> ", "10.96.0.7:53/17 -> 10.244.2.2:5353"]);
    }

    #[test]
    fn frontends_lead_to_the_endpoints_that_answer() {
        let (one, at_8080) = (json!([{ "port": 80 }]), json!([{ "port": 8080 }]));
        let node_port = json!([{ "port": 80, "nodePort": 30080 }]);
        let two = json!([{ "name": "a", "port": 80 }, { "name": "b", "port": 53, "protocol": "UDP" }]);
        let two_at = json!([{ "name": "a", "port": 8080 }, { "name": "b", "port": 5353, "protocol": "UDP" }]);
        let sticky = json!({ "sessionAffinity": "ClientIP" });
        let external = json!({ "externalIPs": ["203.0.113.7", "127.0.0.1", "169.254.1.1", "224.0.0.1", "0.0.0.0"] });
        let both_local = json!({ "externalTrafficPolicy": "Local", "internalTrafficPolicy": "Local" });
        for (service, slices, expected) in [
            (service(one.clone(), json!({})), vec![], vec!["10.96.0.7:80/6 -> "]),
            (
                service(one.clone(), json!({})),
                vec![slice(at_8080.clone(), &[HERE, THERE, UNREADY, LEAVING])],
                vec!["10.96.0.7:80/6 -> 10.244.1.2:8080 10.244.2.2:8080"],
            ),
            // Those that leave are better than nobody.
            (
                service(one.clone(), json!({})),
                vec![slice(at_8080.clone(), &[UNREADY, LEAVING])],
                vec!["10.96.0.7:80/6 -> 10.244.2.4:8080"],
            ),
            // Every slice has its own port.
            (
                service(one.clone(), json!({})),
                vec![slice(at_8080.clone(), &[HERE]), slice(json!([{ "port": 9090 }]), &[THERE])],
                vec!["10.96.0.7:80/6 -> 10.244.1.2:8080 10.244.2.2:9090"],
            ),
            (
                service(two, json!({})),
                vec![slice(two_at, &[HERE])],
                vec!["10.96.0.7:80/6 -> 10.244.1.2:8080", "10.96.0.7:53/17 -> 10.244.1.2:5353"],
            ),
            (
                service(node_port.clone(), json!({})),
                vec![slice(at_8080.clone(), &[HERE, THERE])],
                vec![
                    "10.96.0.7:80/6 -> 10.244.1.2:8080 10.244.2.2:8080",
                    "192.168.77.1:30080/6 -> 10.244.1.2:8080 10.244.2.2:8080 masquerade",
                ],
            ),
            (
                service(node_port, both_local),
                vec![slice(at_8080.clone(), &[HERE, THERE])],
                vec!["10.96.0.7:80/6 -> 10.244.1.2:8080", "192.168.77.1:30080/6 -> 10.244.1.2:8080"],
            ),
            (
                service(one.clone(), external),
                vec![slice(at_8080.clone(), &[THERE])],
                vec!["10.96.0.7:80/6 -> 10.244.2.2:8080", "203.0.113.7:80/6 -> 10.244.2.2:8080 masquerade"],
            ),
            (
                service(one.clone(), sticky),
                vec![slice(at_8080.clone(), &[HERE])],
                vec!["10.96.0.7:80/6 -> 10.244.1.2:8080 sticky 10800"],
            ),
            (service(one.clone(), json!({ "type": "ExternalName" })), vec![], vec![]),
            (
                service(one, json!({ "clusterIP": "None", "clusterIPs": ["None"] })),
                vec![slice(at_8080, &[HERE])],
                vec![],
            ),
        ] {
            assert_eq!(shown(&read(service.clone(), &slices)), expected, "{service}");
        }
    }

    #[test]
    fn a_balancer_that_asks_for_it_is_not_gone_around() {
        let mut service = service(json!([{ "port": 80 }]), json!({ "type": "LoadBalancer" }));
        let ingress = json!([{ "ip": "203.0.113.7" }, { "ip": "203.0.113.8", "ipMode": "Proxy" }, { "hostname": "x" }]);
        service["status"] = json!({ "loadBalancer": { "ingress": ingress } });
        let at = |proxied: Proxied| {
            proxied.frontends.keys().map(|frontend| frontend.address.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(at(read(service, &[])), ["10.96.0.7", "203.0.113.7"]);
    }

    #[test]
    fn endpoints_are_known_by_their_place_and_kind() {
        let service = service(json!([{ "port": 443 }]), json!({}));
        let by_hand = json!({
            "addressType": "IPv4", "ports": [{ "port": 6443 }],
            "endpoints": [{ "addresses": ["192.168.77.9"], "conditions": {} }],
        });
        let six = json!({ "addressType": "IPv6", "ports": [], "endpoints": [{ "addresses": ["fd00::1"] }] });
        let proxied = read(service, &[slice(json!([]), &[HERE, THERE]), by_hand, six]);
        assert_eq!(proxied.near, BTreeSet::from(["10.244.1.2".parse().unwrap()]));
        assert_eq!(proxied.outside, BTreeSet::from(["192.168.77.9".parse().unwrap()]));
        assert_eq!(proxied.addresses, BTreeSet::from(["10.96.0.7".parse().unwrap()]));
        assert_eq!(shown(&proxied), ["10.96.0.7:443/6 -> 192.168.77.9:6443"], "no condition means ready");
    }

    #[test]
    fn each_family_has_its_own_frontends_and_endpoints() {
        let more = json!({ "clusterIPs": ["10.96.0.7", "fd43::7"], "externalIPs": ["2001:db8::7", "fe80::1", "::1"] });
        let service = service(json!([{ "port": 80, "nodePort": 30080 }]), more);
        let mut six = slice(json!([{ "port": 80 }]), &[("fd42::2", "n1", true, true, false)]);
        six["addressType"] = "IPv6".into();
        let expected = [
            "10.96.0.7:80/6 -> 10.244.1.2:80",
            "192.168.77.1:30080/6 -> 10.244.1.2:80 masquerade",
            "2001:db8::7:80/6 -> fd42::2:80 masquerade",
            "fd43::7:80/6 -> fd42::2:80",
            "fd77::1:30080/6 -> fd42::2:80 masquerade",
        ];
        assert_eq!(shown(&read(service, &[slice(json!([{ "port": 80 }]), &[HERE]), six])), expected);
    }

    #[test]
    fn source_ranges_apply_to_the_load_balancers_addresses() {
        for (field, annotation, expected) in [
            (json!([]), "", None),
            (json!([" 10.1.2.3/16 ", "fd00::/8"]), "10.2.0.0/16", Some("10.1.0.0/16")),
            (json!([]), "10.3.0.0/16, 10.2.0.0/16", Some("10.2.0.0/16 10.3.0.0/16")),
            (json!(["fd00::/8"]), "", Some("")),
            (json!(["10.1.0.0/16", "0.0.0.0/0"]), "", None),
        ] {
            let more = json!({ "loadBalancerSourceRanges": field, "externalIPs": ["203.0.113.1"] });
            let mut service = service(json!([{ "port": 80, "nodePort": 30080 }]), more);
            service["metadata"]["annotations"] = json!({ SOURCE_RANGES: annotation });
            service["status"] = json!({ "loadBalancer": { "ingress": [{ "ip": "203.0.113.7" }] } });
            let text = |ranges: &Vec<Cidr>| ranges.iter().map(Cidr::to_string).collect::<Vec<_>>().join(" ");
            let proxied = read(service, &[]);
            let found: Vec<_> =
                proxied.frontends.values().map(|backends| backends.sources.as_ref().map(text)).collect();
            assert_eq!(found, [None, None, None, expected.map(str::to_owned)], "{field} {annotation}");
        }
    }

    #[test]
    fn hints_and_silent_nodes_narrow_the_endpoints_but_never_to_none() {
        let zone = |name: &str| json!({ "forZones": [{ "name": name }] });
        let both = |zone: &str, node: &str| json!({ "forZones": [{ "name": zone }], "forNodes": [{ "name": node }] });
        for (endpoints, expected) in [
            (vec![("n2", zone("z1")), ("n3", zone("z2"))], "0"),
            (vec![("n2", zone("z2")), ("n3", zone("z2"))], "0 1"),
            (vec![("n2", zone("z1")), ("n3", Value::Null)], "0 1"),
            (vec![("n2", both("z1", "n2")), ("n1", both("z1", "n1"))], "1"),
            (vec![("n2", both("z1", "n2")), ("n3", both("z2", "n3"))], "0"),
            (vec![("silent", zone("z1")), ("n3", zone("z2"))], "1"),
            (vec![("silent", Value::Null), ("silent", Value::Null)], "0 1"),
            (vec![("doubted", zone("z1")), ("n3", zone("z2"))], "1"),
            (vec![("doubted", Value::Null), ("silent", Value::Null)], "0"),
        ] {
            let endpoint = |(at, (node, hints)): (usize, &(&str, Value))| json!({ "addresses": [format!("10.244.0.{at}")], "nodeName": node, "hints": hints });
            let listed: Vec<Value> = endpoints.iter().enumerate().map(endpoint).collect();
            let slice = json!({ "addressType": "IPv4", "ports": [{ "port": 81 }], "endpoints": listed });
            let found = shown(&read(service(json!([{ "port": 80 }]), json!({})), &[slice])).concat();
            assert_eq!(found.replace("10.244.0.", "").replace(":81", ""), format!("10.96.0.7:80/6 -> {expected}"));
        }
    }

    #[test]
    fn a_pod_on_a_simulated_node_gets_no_traffic() {
        let simulated = ("240.0.1.1", "simulated-1", true, true, false);
        let slices = [slice(json!([{ "port": 80 }]), &[THERE, simulated])];
        let proxied = read(service(json!([{ "port": 80 }]), json!({})), &slices);
        assert_eq!(shown(&proxied), ["10.96.0.7:80/6 -> 10.244.2.2:80"]);
    }

    fn numbered_ports(count: usize) -> Value {
        (1..=count).map(|port| json!({ "name": format!("p{port}"), "port": port })).collect()
    }

    fn numbered_addresses(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("198.18.{}.{}", number / 256, number % 256)).collect()
    }

    #[test]
    fn too_many_endpoints_for_its_ports_leave_a_service_a_subset_with_the_local_one() {
        let addresses = numbered_addresses(999);
        let mut endpoints = Vec::from_iter(addresses.iter().map(|address| (address.as_str(), "n2", true, true, false)));
        endpoints.push(HERE);
        for (ports, each, excess) in [(100, 1000, None), (10_000, 10, Some(&Excess::Endpoints))] {
            let proxied =
                read(service(numbered_ports(ports), json!({})), &[slice(numbered_ports(2 * ports), &endpoints)]);
            assert_eq!((proxied.frontends.len(), proxied.excesses.first()), (ports, excess));
            for (frontend, backends) in &proxied.frontends {
                assert!(backends.endpoints.len() == each && backends.has(&(HERE.0.parse().unwrap(), frontend.port)));
            }
        }
    }

    #[test]
    fn too_many_addresses_or_source_ranges_close_a_service_to_the_outside() {
        for (ports, external, ranges, frontends, excess) in [
            (10_000, 2, 10, 40_000, None),
            (10_000, 1000, 0, 10_000, Some(&Excess::Frontends)),
            (10_000, 0, 11, 10_000, Some(&Excess::SourceRanges)),
            (1, 0, RANGES_MAX, 2, None),
            (1, 0, RANGES_MAX + 1, 1, Some(&Excess::SourceRanges)),
        ] {
            let ranges = Vec::from_iter(numbered_addresses(ranges).iter().map(|address| format!("{address}/32")));
            let more = json!({ "externalIPs": numbered_addresses(external), "loadBalancerSourceRanges": ranges });
            let mut service = service(numbered_ports(ports), more);
            service["status"] = json!({ "loadBalancer": { "ingress": [{ "ip": "203.0.113.7" }] } });
            let proxied = read(service, &[]);
            assert_eq!((proxied.frontends.len(), proxied.excesses.first()), (frontends, excess));
        }
    }
}
