//! Gives Services their ports at the nodes' own addresses. A port has one Service, which keeps it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use apimachinery::collect::CollectMap as _;
use client::Key;
use client::load_balancer::{self as status, NODE_ADDRESSES};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, PortStatus, Service};
use kontiki_api::node_network::DEFAULT_PORT;

use super::annotations::withheld;
use super::{Outcome, allocation, endpoints, key};
use crate::framework::caches::load_balancers::{EXTERNAL, NODE_ADDRESS, NODE_PORT, OFFERS};
use crate::framework::caches::resources::{NODES, SERVICES};
use crate::framework::caches::{Caches, decode};

/// The reason of a Service that has its ports, but no node to be published at.
pub(crate) const NO_NODES: &str = "NoNodes";
/// A status lists at most this many nodes. The ports are open on all.
pub(crate) const NODES_MAX: usize = 64;
/// Agents also keep every port that a program listens on; these are refused even while that program is down.
const RESERVED: [(Port<'static>, &str); 3] =
    [(("TCP", 22), "SSH"), (("TCP", 10250), "the node agent"), (("UDP", 8472), "the pod network")];

/// A protocol and a port.
type Port<'a> = (&'a str, i32);

pub(super) fn ports(service: &Service) -> Vec<Port<'_>> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.map(|port| (port.protocol.as_deref().unwrap_or("TCP"), port.port)).collect()
}

/// The outcome for each of `services`, which are sorted by age.
pub(super) fn assign(services: &[&Service], caches: &Caches, master_ports: &[u16]) -> Vec<Outcome> {
    let mut users: BTreeMap<Port<'_>, String> =
        RESERVED.into_iter().map(|(port, user)| (port, user.to_owned())).collect_map();
    users.extend((0..4).map(|offset: i32| (("UDP", i32::from(DEFAULT_PORT) + offset), "WireGuard".to_owned())));
    users.extend(master_ports.iter().map(|port| (("TCP", i32::from(*port)), "the masters".to_owned())));
    // Ports in a status come first, then those of Services that wait for a node or an endpoint.
    let published = services.iter().map(|service| (*service, status::granted_ports(service)));
    let waiting = services.iter().filter(|it| status::reason(it) == NO_NODES).map(|service| (*service, ports(service)));
    for (service, ports) in published.chain(waiting) {
        for port in ports {
            users.entry(port).or_insert_with(|| format!("Service {}", key(service)));
        }
    }
    let offers = caches.of(&NODES).terms_after(OFFERS);
    let offers: Vec<(&str, IpAddr)> = offers
        .iter()
        .filter_map(|offer| offer.split_once(' ').and_then(|(node, address)| Some((node, address.parse().ok()?))))
        .collect();
    let external = external_users(caches);
    services.iter().map(|&service| outcome(service, &mut users, &external, &offers, caches)).collect()
}

/// The Services that have the address of a node as an external IP.
fn external_users(caches: &Caches) -> Vec<Service> {
    let is_node = |text: &String| {
        text.parse::<IpAddr>().is_ok_and(|it| caches.of(&NODES).count_by_term(&format!("{NODE_ADDRESS}{it}")) > 0)
    };
    let entries = caches.of(&SERVICES).by_term(EXTERNAL);
    let all = entries.iter().filter_map(|entry| decode::<Service>(entry));
    all.filter(|it| it.spec.iter().flat_map(|spec| spec.external_ips.iter().flatten()).any(is_node)).collect()
}

/// A load balancer's address wins on the nodes, so it must not get a port that another namespace has there.
fn external_user(external: &[Service], service: &Service, port: Port<'_>) -> Option<String> {
    let mut others = external.iter().filter(|other| other.metadata.namespace != service.metadata.namespace);
    let user = others.find(|other| ports(other).contains(&port))?;
    Some(format!("an external IP of Service {}", key(user)))
}

fn outcome<'a>(
    service: &'a Service,
    users: &mut BTreeMap<Port<'a>, String>,
    external: &[Service],
    offers: &[(&str, IpAddr)],
    caches: &Caches,
) -> Outcome {
    if service.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "IngressClass") {
        let why = "The nodes' addresses are those of the shared proxy, so a separate IngressClass gets none of them";
        return Outcome::pending("NoPool", format!("{why}: start the masters with --load-balancer-pool"));
    }
    if let Some(outcome) = withheld(service) {
        return outcome;
    }
    let unmet = match unmet_request(service) {
        Ok(unmet) => unmet,
        Err((reason, message)) => return Outcome::pending(reason, message),
    };
    let own = format!("Service {}", key(service));
    let (mut granted, mut conflict) = (Vec::new(), None);
    for (protocol, port) in ports(service) {
        let user = match users.get(&(protocol, port)) {
            Some(user) => Some(user.clone()).filter(|user| *user != own),
            None => external_user(external, service, (protocol, port)),
        };
        match user.or_else(|| node_port_user(caches, service, port)) {
            Some(user) => {
                conflict = conflict.or(Some(format!("Port {port}/{protocol} of the nodes is used by {user}")))
            }
            None => granted.push((protocol, port)),
        }
    }
    let fix =
        "choose another port, or start the masters with --load-balancer-pool to give each Service its own address";
    let conflict = conflict.map(|conflict| format!("{conflict}: {fix}"));
    // A Service in use keeps its other ports when it is given one that is taken.
    if let Some(conflict) = conflict.clone().filter(|_| granted.is_empty() || status::reason(service) != NODE_ADDRESSES)
    {
        return Outcome::pending("PortInUse", conflict);
    }
    users.extend(granted.iter().map(|port| (*port, own.clone())));
    // With the mode Proxy, only the node that has an address translates it.
    let entry = |ip: IpAddr| LoadBalancerIngress {
        ip: Some(ip.to_string()),
        ip_mode: Some("Proxy".to_owned()),
        ..LoadBalancerIngress::default()
    };
    let mut ingress: Vec<LoadBalancerIngress> = addresses(service, offers, caches).into_iter().map(entry).collect();
    let Some(first) = ingress.first_mut() else {
        let message = if status::is_local(service) {
            "No ready node has a ready endpoint, which externalTrafficPolicy Local needs: check the Service's pods"
        } else {
            "No ready node without the label node.kubernetes.io/exclude-from-external-load-balancers has an address in the \
             Service's IP families: check `kubectl get nodes -o wide`"
        };
        return Outcome::pending(NO_NODES, message.to_owned());
    };
    let port_status = |(protocol, port): Port<'_>| PortStatus { protocol: protocol.to_owned(), port, error: None };
    first.ports = Some(granted.into_iter().map(port_status).collect());
    let is_lacking = conflict.is_some() || unmet.is_some();
    let message = conflict.unwrap_or_else(|| "Published at the addresses of the ready nodes".to_owned());
    let message = unmet.iter().fold(message, |message, unmet| format!("{message}. {unmet}"));
    Outcome { ingress, reason: NODE_ADDRESSES, message, is_lacking, keeps_address: false }
}

/// No address can be asked for without a pool. MetalLB's annotation only earns a warning for a Service that has its ports already.
fn unmet_request(service: &Service) -> Result<Option<String>, allocation::Refusal> {
    let refusal = |requested: Result<Vec<IpAddr>, allocation::Refusal>| {
        requested.map_or_else(Some, |all| all.first().copied().map(allocation::not_in_pool))
    };
    let Some((reason, why)) = refusal(allocation::requested(service)) else { return Ok(None) };
    let has_ports = [NODE_ADDRESSES, NO_NODES].contains(&status::reason(service));
    if has_ports && refusal(allocation::requested_natively(service)).is_none() {
        return Ok(Some(format!("MetalLB's annotation loadBalancerIPs is not honoured. {why}")));
    }
    Err((reason, why))
}

fn node_port_user(caches: &Caches, service: &Service, port: i32) -> Option<String> {
    let owners = caches.of(&SERVICES).by_term(&format!("{NODE_PORT}{port}"));
    let other = owners.iter().map(|owner| Key::of(&owner.object)).find(|owner| *owner != key(service))?;
    Some(format!("a node port of Service {other}"))
}

/// The addresses at which a Service is published, those of its primary family first.
fn addresses(service: &Service, offers: &[(&str, IpAddr)], caches: &Caches) -> Vec<IpAddr> {
    let serving: Option<BTreeSet<String>> = status::is_local(service).then(|| {
        let all = endpoints(caches, &key(service)).into_iter();
        let ready = all.filter(|it| it.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true));
        ready.filter_map(|endpoint| endpoint.node_name).collect()
    });
    let mut addresses = Vec::new();
    for family in status::families(service) {
        let usable = offers.iter().filter(|(node, address)| {
            status::family(*address) == family && serving.as_ref().is_none_or(|serving| serving.contains(*node))
        });
        addresses.extend(usable.take(NODES_MAX).map(|(_, address)| *address));
    }
    addresses
}
