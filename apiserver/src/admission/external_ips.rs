//! Refuses external IPs that would capture the traffic of the cluster or of another namespace. Kubernetes has no such plugin.
//!
//! Each node also keeps the ports that its own programs listen on, which the API server cannot know.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use apimachinery::{
    Object,
    facts::pod::is_terminal,
    schema::Type,
    stored::Part,
    validation::{Errors, Path},
    view::{
        View as _,
        core::v1::{Container, Node, NodeStatus, Pod, Service, ServiceSpec},
    },
};
use kontiki_api::node_network::{DEFAULT_PORT, RECORD, Record};

use super::Change;
use crate::{
    error::Result,
    registry::storage::{object_of, part_of},
};

pub(super) const NODE_PORTS: [(Port<'static>, &str); 3] =
    [(("TCP", 22), "SSH"), (("TCP", 10250), "the node agent"), (("UDP", 8472), "the pod network")];

/// A protocol and a port.
type Port<'a> = (&'a str, i64);

/// A Service's external IPs and its ports: it takes each port at each address.
#[derive(Default)]
struct Wanted<'a> {
    addresses: BTreeSet<IpAddr>,
    ports: BTreeSet<Port<'a>>,
}

impl<'a> Wanted<'a> {
    fn of(service: &'a Object) -> Self {
        let spec = Service::of(service).spec();
        if !has_rules(spec) {
            return Self::default();
        }
        Self {
            addresses: spec.external_ips().iter().filter_map(|text| text.parse().ok()).collect(),
            ports: ports(spec).collect(),
        }
    }
}

/// The first obstacle at each address, among what is new and among what the Service had before.
struct Findings<'a> {
    new: Wanted<'a>,
    old: Wanted<'a>,
    refused: BTreeMap<IpAddr, String>,
    tolerated: BTreeMap<IpAddr, String>,
}

impl Findings<'_> {
    fn add(&mut self, address: IpAddr, is_old: bool, why: impl FnOnce() -> String) {
        let is_old = is_old && self.old.addresses.contains(&address);
        if is_old { &mut self.tolerated } else { &mut self.refused }.entry(address).or_insert_with(why);
    }

    /// `user` has these ports at these addresses.
    fn used<'p>(&mut self, addresses: &[IpAddr], ports: impl Iterator<Item = Port<'p>>, user: &str) {
        let addresses: Vec<IpAddr> = addresses.iter().copied().filter(|it| self.new.addresses.contains(it)).collect();
        // One port of each kind tells as much as all.
        let mut examples = BTreeMap::new();
        for port in ports.filter(|port| !addresses.is_empty() && self.new.ports.contains(port)) {
            examples.entry(self.old.ports.contains(&port)).or_insert(port);
        }
        for (is_old, (protocol, port)) in examples {
            for address in &addresses {
                let why = || format!("port {port}/{protocol} at this address is used by {user}: choose another port");
                self.add(*address, is_old, why);
            }
        }
    }
}

pub(super) async fn admit(change: &Change<'_>, service: &Object) -> Result<()> {
    if !change.is("", "services") || Service::of(service).spec().external_ips().is_empty() {
        return Ok(());
    }
    let new = Wanted::of(service);
    let old = change.old.map_or_default(Wanted::of);
    if !new.addresses.is_subset(&old.addresses) || !new.ports.is_subset(&old.ports) {
        // A Service that has just been written through another master counts.
        change.storage.barrier().await?;
    }
    let mut findings = Findings { new, old, refused: BTreeMap::new(), tolerated: BTreeMap::new() };
    check_ranges(change, &mut findings)?;
    check_machines(change, &mut findings)?;
    check_services(change, &mut findings)?;
    let mut errors = Errors::default();
    let spec = Path::SPEC;
    let list = spec.field("externalIPs");
    for (index, text) in Service::of(service).spec().external_ips().iter().enumerate() {
        let Ok(address) = text.parse::<IpAddr>() else { continue };
        if let Some(why) = findings.refused.get(&address) {
            errors.invalid(&list.index(index), text, why.as_str());
        } else if let Some(why) = findings.tolerated.get(&address) {
            change.warnings.add(format!("spec.externalIPs[{index}]: {why}"));
        }
    }
    change.refuse_invalid(service, &errors)
}

/// Addresses that are taken on every port.
fn check_ranges(change: &Change<'_>, findings: &mut Findings<'_>) -> Result<()> {
    let is_old = findings.new.ports.is_subset(&findings.old.ports);
    let services = super::service_address::ranges::all(change)?;
    for address in findings.new.addresses.clone() {
        let what = match () {
            () if change.config.admission.virtual_address == Some(address) => "the API's virtual address",
            () if services.iter().any(|range| range.contains(address)) => "in the range of Services",
            () if change.config.admission.pod_cidrs.iter().any(|range| range.contains(address)) => {
                "in the range of pods"
            }
            () => continue,
        };
        findings.add(address, is_old, || format!("it is {what}: choose another address"));
    }
    Ok(())
}

/// Where the members of the store and this API server listen.
pub(super) fn master_sockets(change: &Change<'_>) -> Vec<SocketAddr> {
    let members = change.storage.store().members();
    let urls = members.iter().flat_map(|member| member.peer_urls.iter().chain(&member.client_urls));
    let own = SocketAddr::new(change.config.advertise_address, change.config.port);
    urls.filter_map(|url| url.strip_prefix("https://")?.parse().ok()).chain([own]).collect()
}

fn check_machines(change: &Change<'_>, findings: &mut Findings<'_>) -> Result<()> {
    let sockets = master_sockets(change);
    let mut machines: Vec<IpAddr> = sockets.iter().map(SocketAddr::ip).collect();
    let mut nodes: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
    for node in change.storage.lookup_all("", "nodes", "")? {
        let status = part_of(&node, Part::Status, NodeStatus::TYPE)?;
        let addresses: Vec<IpAddr> =
            NodeStatus::of(&status).addresses().iter().filter_map(|it| it.address().parse().ok()).collect();
        if addresses.iter().any(|address| findings.new.addresses.contains(address)) {
            if let Some(Ok(record)) = object_of(&node, Node::TYPE)?.annotation(RECORD).map(Record::parse) {
                findings.used(&addresses, wireguard_ports(record.port), "WireGuard");
            }
            machines.extend(&addresses);
            nodes.insert(node.header().name.to_string(), addresses);
        }
    }
    findings.used(&machines, sockets.iter().map(|socket| ("TCP", socket.port().into())), "the masters");
    for (port, user) in NODE_PORTS {
        findings.used(&machines, [port].into_iter(), user);
    }
    findings.used(&machines, wireguard_ports(DEFAULT_PORT), "WireGuard");
    let range = &change.config.node_ports;
    let is_node_port = |(_, port): &Port<'_>| u16::try_from(*port).is_ok_and(|port| range.contains(&port));
    findings.used(&machines, findings.new.ports.clone().into_iter().filter(is_node_port), "node ports");
    if nodes.is_empty() {
        return Ok(());
    }
    visit_others(change, Pod::TYPE, "pods", "\"hostPort\"", |name, pod| {
        let spec = Pod::of(pod).spec();
        let has_ended = is_terminal(Pod::of(pod).status().phase());
        if let Some(addresses) = nodes.get(spec.node_name()).filter(|_| !has_ended) {
            let ports = spec.containers().iter().chain(spec.init_containers()).flat_map(Container::ports);
            let ports = ports.filter(|port| port.host_port() != 0).map(|port| (port.protocol(), port.host_port()));
            findings.used(addresses, ports, &format!("pod {name}"));
        }
    })
}

/// A node uses two ports for its keys, and two for relayed traffic.
pub(super) fn wireguard_ports(first: u16) -> impl Iterator<Item = Port<'static>> {
    (0..4).map(move |offset: i64| ("UDP", i64::from(first) + offset))
}

fn check_services(change: &Change<'_>, findings: &mut Findings<'_>) -> Result<()> {
    for mention in ["\"externalIPs\"", "\"ingress\""] {
        visit_others(change, Service::TYPE, "services", mention, |name, other| {
            let other = Service::of(other);
            if !has_rules(other.spec()) {
                return;
            }
            let balanced = other.status().load_balancer().ingress().iter().map(|ingress| ingress.ip());
            let addresses = other.spec().external_ips().iter().chain(balanced);
            let addresses: Vec<IpAddr> = addresses.filter_map(|address| address.parse().ok()).collect();
            findings.used(&addresses, ports(other.spec()), &format!("Service {name}"));
        })?;
    }
    Ok(())
}

/// Shows the objects of other namespaces that contain `text`, each with its namespace and name.
fn visit_others(
    change: &Change<'_>,
    ty: Type,
    plural: &str,
    text: &str,
    mut visit: impl FnMut(&str, &Object),
) -> Result<()> {
    for object in change.storage.lookup_containing("", plural, "", text)? {
        let header = object.header();
        if *header.namespace != *change.namespace {
            visit(&format!("{}/{}", header.namespace, header.name), &object_of(&object, ty)?);
        }
    }
    Ok(())
}

/// Whether nodes have rules for the Service.
fn has_rules(spec: ServiceSpec<'_>) -> bool {
    spec.type_() != "ExternalName" && spec.cluster_ip() != "None"
}

fn ports(spec: ServiceSpec<'_>) -> impl Iterator<Item = Port<'_>> {
    spec.ports().iter().map(|port| (port.protocol(), port.port()))
}
