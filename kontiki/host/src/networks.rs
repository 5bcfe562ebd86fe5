//! The networks that this machine uses, which a cluster's address ranges must leave alone.

use std::{fmt, fs, net::IpAddr};

use anyhow::{Context as _, Result};
use apimachinery::cidr::Cidr;
use futures_util::StreamExt as _;
use rtnetlink::{
    packet_route::AddressFamily,
    packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType},
    proto::NetlinkProtoError,
};
use tokio_util::task::AbortOnDropHandle;

/// The agent marks its routes with this protocol, as every release has.
const OWN_PROTOCOL: RouteProtocol = RouteProtocol::Other(75);
/// The agent's tunnels, whose addresses are in the pods' range.
const OWN_LINKS: &str = "kontiki-";
/// Parts of the names that CNI plugins, kube-proxy and their add-ons give their links.
const PLUGIN_LINKS: [&str; 10] =
    ["antrea", "cali", "cilium", "cni0", "flannel", "kube-", "nodelocaldns", "ovn-k8s", "tunl0", "weave"];
/// A route with a shorter prefix, such as a VPN's 0.0.0.0/1, stands in for a default route.
const PREFIX_MIN: u8 = 8;
/// The second file names the servers behind the stub of systemd-resolved.
const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// How a machine uses a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It has an address there, or reaches it without a router.
    Attached,
    /// It reaches it through a router.
    Routed,
    /// The address is that of a router.
    Router,
    /// The address is that of a name server.
    NameServer,
}

/// A range or a single address that a machine uses.
#[derive(Clone, Debug)]
pub struct Network {
    /// The addresses.
    pub range: Cidr,
    /// How they are used.
    pub kind: Kind,
    /// The name of the link that leads there; empty if there is no single one.
    pub link: String,
}

impl Network {
    /// Whether its link is one that a CNI plugin or kube-proxy creates.
    pub fn is_of_plugin(&self) -> bool {
        PLUGIN_LINKS.iter().any(|name| self.link.contains(name))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Attached => write!(f, "network {}", self.range)?,
            Kind::Routed => write!(f, "route to {}", self.range)?,
            Kind::Router => write!(f, "router {}", self.range.address())?,
            Kind::NameServer => write!(f, "name server {}", self.range.address())?,
        }
        if self.link.is_empty() { Ok(()) } else { write!(f, " on {}", self.link) }
    }
}

/// Reads the routes of all tables, except Kontiki's own, and the name servers.
pub async fn read() -> Result<Vec<Network>> {
    let (connection, handle, _) = rtnetlink::new_connection().context("cannot open a netlink socket")?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));

    let mut networks = name_servers();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let mut routes = handle.route().dump().match_family(family).execute();
        while let Some(route) = routes.next().await {
            match route {
                Err(rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage { .. })) => {}
                route => networks.extend(of_route(&route.context("cannot read this machine's routes")?)),
            }
        }
    }
    networks.retain(|network| !network.link.starts_with(OWN_LINKS));
    Ok(networks)
}

/// The name servers alone.
pub fn name_servers() -> Vec<Network> {
    let text = RESOLVER_FILES.map(|file| fs::read_to_string(file).unwrap_or_default()).join("\n");
    let addresses = text.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
    let ranges = addresses.filter_map(|address| single(address.parse().ok()?));
    ranges.map(|range| Network { range, kind: Kind::NameServer, link: String::new() }).collect()
}

/// A route's destination and its router. A route that only refuses packets leads to no network.
fn of_route(route: &RouteMessage) -> Vec<Network> {
    let header = &route.header;
    if header.protocol == OWN_PROTOCOL || !matches!(header.kind, RouteType::Unicast | RouteType::Local) {
        return Vec::new();
    }

    let mut destination = None;
    let mut router = None;
    let mut link = String::new();
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(found) => destination = address(found),
            RouteAttribute::Gateway(found) => router = address(found),
            RouteAttribute::Oif(index) => {
                link = nix::net::if_::if_indextoname(*index).unwrap_or_default().to_string_lossy().into_owned();
            }
            _ => {}
        }
    }

    let prefix = header.destination_prefix_length;
    let destination = destination.filter(|_| prefix >= PREFIX_MIN).and_then(|address| Cidr::new(address, prefix));
    let kind = if router.is_some() { Kind::Routed } else { Kind::Attached };
    let found = [(destination, kind), (router.and_then(single), Kind::Router)];
    found.into_iter().filter_map(|(range, kind)| Some(Network { range: range?, kind, link: link.clone() })).collect()
}

fn single(address: IpAddr) -> Option<Cidr> {
    Cidr::new(address, 0).map(Cidr::single)
}

fn address(found: &RouteAddress) -> Option<IpAddr> {
    match *found {
        RouteAddress::Inet(address) => Some(address.into()),
        RouteAddress::Inet6(address) => Some(address.into()),
        _ => None,
    }
}
