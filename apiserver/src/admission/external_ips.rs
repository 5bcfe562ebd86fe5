//! Refuses external IPs that would capture the traffic of the cluster or of another namespace. Kubernetes has no such plugin.
//!
//! Each node also keeps the ports that its own programs listen on, which the API server cannot know.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use api::{
    Node, Object,
    status::Status,
    stored::Part,
    validation::{Errors, Path},
};
use apimachinery::node_network::{DEFAULT_PORT, RECORD, Record};
use serde_json::Value;

use super::Change;
use crate::{
    error::Result,
    registry::storage::{cannot_read, value_of},
};

const NODE_PORTS: [(Port<'static>, &str); 3] =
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
        // These have no rules on a node.
        if service.str_at("spec.type") == "ExternalName" || service.str_at("spec.clusterIP") == "None" {
            return Self::default();
        }
        let addresses = service.body.items_at("spec.externalIPs").iter().filter_map(Node::as_str);
        let port = |port: &'a Node| (port.str_at("protocol"), port.i64_at("port").unwrap_or_default());
        Self {
            addresses: addresses.filter_map(|text| text.parse().ok()).collect(),
            ports: service.body.items_at("spec.ports").iter().map(port).collect(),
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
    if !change.is("", "services") || service.body.items_at("spec.externalIPs").is_empty() {
        return Ok(());
    }
    let (new, old) = (Wanted::of(service), change.old.map(Wanted::of).unwrap_or_default());
    if !new.addresses.is_subset(&old.addresses) || !new.ports.is_subset(&old.ports) {
        // A Service that has just been written through another master counts.
        change.storage.barrier().await?;
    }
    let mut findings = Findings { new, old, refused: BTreeMap::new(), tolerated: BTreeMap::new() };
    check_ranges(change, &mut findings)?;
    check_machines(change, &mut findings)?;
    check_services(change, &mut findings)?;
    let mut errors = Errors::default();
    let spec = Path::Root.field("spec");
    let list = spec.field("externalIPs");
    for (index, text) in service.body.items_at("spec.externalIPs").iter().filter_map(Node::as_str).enumerate() {
        let Ok(address) = text.parse::<IpAddr>() else { continue };
        if let Some(why) = findings.refused.get(&address) {
            errors.invalid(&list.index(index), text, why.as_str());
        } else if let Some(why) = findings.tolerated.get(&address) {
            change.warnings.add(format!("spec.externalIPs[{index}]: {why}"));
        }
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(change.kind.grouped_kind(), service.name(), &errors).into())
}

/// Addresses that are taken on every port.
fn check_ranges(change: &Change<'_>, findings: &mut Findings<'_>) -> Result<()> {
    let is_old = findings.new.ports.is_subset(&findings.old.ports);
    let services = super::service_address::ranges::all(change)?;
    for address in findings.new.addresses.clone() {
        let what = match () {
            () if change.options.virtual_address == Some(address) => "the API's virtual address",
            () if services.iter().any(|range| range.contains(address)) => "in the range of Services",
            () if change.options.pod_cidrs.iter().any(|range| range.contains(address)) => "in the range of pods",
            () => continue,
        };
        findings.add(address, is_old, || format!("it is {what}: choose another address"));
    }
    Ok(())
}

fn check_machines(change: &Change<'_>, findings: &mut Findings<'_>) -> Result<()> {
    let members = change.storage.store().members();
    let urls = members.iter().flat_map(|member| member.peer_urls.iter().chain(&member.client_urls));
    let own = SocketAddr::new(change.config.advertise_address, change.config.port);
    let sockets: Vec<SocketAddr> =
        urls.filter_map(|url| url.strip_prefix("https://")?.parse().ok()).chain([own]).collect();
    let mut machines: Vec<IpAddr> = sockets.iter().map(SocketAddr::ip).collect();
    let mut nodes: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
    for node in change.storage.lookup_all("", "nodes", "")? {
        let part =
            |part| api::json::to_value(node.part(part)).map_err(|error| cannot_read(&node.header().name, &error));
        let status = part(Part::Status)?;
        let addresses: Vec<IpAddr> =
            items(&status["addresses"]).filter_map(|it| it["address"].as_str()?.parse().ok()).collect();
        if addresses.iter().any(|address| findings.new.addresses.contains(address)) {
            if let Some(Ok(record)) = part(Part::Annotations)?[RECORD].as_str().map(Record::parse) {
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
    visit_others(change, "pods", "\"hostPort\"", |name, pod| {
        let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        let node = pod["spec"]["nodeName"].as_str().and_then(|node| nodes.get(node));
        if let Some(addresses) = node.filter(|_| !has_ended) {
            let containers = items(&pod["spec"]["containers"]).chain(items(&pod["spec"]["initContainers"]));
            let ports = containers.flat_map(|container| ports(container, "hostPort"));
            findings.used(addresses, ports, &format!("pod {name}"));
        }
    })
}

/// A node uses two ports for its keys, and two for relayed traffic.
fn wireguard_ports(first: u16) -> impl Iterator<Item = Port<'static>> {
    (0..4).map(move |offset: i64| ("UDP", i64::from(first) + offset))
}

fn check_services(change: &Change<'_>, findings: &mut Findings<'_>) -> Result<()> {
    for mention in ["\"externalIPs\"", "\"ingress\""] {
        visit_others(change, "services", mention, |name, other| {
            if other["spec"]["type"] == "ExternalName" || other["spec"]["clusterIP"] == "None" {
                return;
            }
            let balanced = items(&other["status"]["loadBalancer"]["ingress"]).map(|ingress| &ingress["ip"]);
            let addresses = items(&other["spec"]["externalIPs"]).chain(balanced);
            let addresses: Vec<IpAddr> = addresses.filter_map(|address| address.as_str()?.parse().ok()).collect();
            findings.used(&addresses, ports(&other["spec"], "port"), &format!("Service {name}"));
        })?;
    }
    Ok(())
}

/// Shows the objects of other namespaces that contain `text`, each with its namespace and name.
fn visit_others(change: &Change<'_>, plural: &str, text: &str, mut visit: impl FnMut(&str, &Value)) -> Result<()> {
    for object in change.storage.lookup_containing("", plural, "", text)? {
        let header = object.header();
        if *header.namespace != *change.namespace {
            visit(&format!("{}/{}", header.namespace, header.name), &value_of(&object)?);
        }
    }
    Ok(())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn ports<'a>(parent: &'a Value, field: &'a str) -> impl Iterator<Item = Port<'a>> {
    items(&parent["ports"]).filter_map(move |port| Some((port["protocol"].as_str()?, port[field].as_i64()?)))
}
