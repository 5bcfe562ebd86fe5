//! The routing table: routes to the other nodes' pod CIDRs, and what Kontiki's other routes say.
//!
//! No route of another program is ever replaced or deleted, so each applies again once Kontiki's are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use linux::netlink::{Host, is_errno};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteScope, RouteType,
};
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST};

use super::cidr::Cidr;
use super::netfilter::Family;
use super::{NetworkError, ROUTE_PROTOCOL};

/// Higher than that of any usual route, so that those take precedence.
const FALLBACK_METRIC: u32 = 1 << 20;

/// The next hop to another node's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hop {
    /// The node itself, at this address.
    Direct(IpAddr),
    /// The VXLAN or WireGuard device with this index, and the node's address in the tunnel.
    Tunnel(u32, IpAddr),
}

/// The next hop for each pod CIDR.
pub(super) type Hops = BTreeMap<Cidr, Hop>;

/// One reading of the main routing table, and of the routes to the host's own addresses.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// Kontiki's routes to other nodes.
    hops: Hops,
    /// The local addresses that have a route over a pod's link.
    pods: BTreeSet<IpAddr>,
    /// The ranges that Kontiki marked unreachable.
    unreachable: BTreeSet<Cidr>,
    /// The networks that this host reaches without a router.
    links: Vec<Cidr>,
    /// The destinations of the routes that are not Kontiki's.
    foreign: BTreeSet<Cidr>,
    /// Those of them that are the network of a link with a carrier.
    attached: BTreeSet<Cidr>,
    /// The families that have a default route.
    defaults: BTreeSet<Family>,
    /// The Service ranges that Kontiki routes.
    services: BTreeSet<Cidr>,
    /// The host's own addresses, each with the index of its link.
    locals: BTreeMap<IpAddr, u32>,
    /// All routes of Kontiki.
    own: Vec<(Cidr, RouteMessage)>,
}

impl Table {
    pub(super) async fn read(host: &Host) -> Result<Self, NetworkError> {
        let mut table = Self::default();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let routes = host.list(|handle| handle.route().dump().match_family(family).execute()).await?;
            let counts = |it: &RouteHeader| it.table == RouteHeader::RT_TABLE_MAIN || it.kind == RouteType::Local;
            routes.into_iter().filter(|route| counts(&route.header)).for_each(|route| table.take(route));
        }
        Ok(table)
    }

    fn take(&mut self, route: RouteMessage) {
        let (mut destination, mut gateway, mut link) = (None, None, 0);
        for attribute in &route.attributes {
            match attribute {
                RouteAttribute::Destination(found) => destination = address(found),
                RouteAttribute::Gateway(found) => gateway = address(found),
                RouteAttribute::Oif(index) => link = *index,
                _ => {}
            }
        }
        // A default route has no destination. One without a gateway leads to a router all the same.
        let prefix = route.header.destination_prefix_length;
        if prefix == 0 && route.header.kind == RouteType::Unicast {
            self.defaults.insert(if route.header.address_family == AddressFamily::Inet {
                Family::V4
            } else {
                Family::V6
            });
        }
        let Some(cidr) = destination.and_then(|destination| Cidr::around(destination, prefix)) else { return };
        if route.header.kind == RouteType::Local {
            self.locals.insert(cidr.network(), link);
            return;
        }
        if route.header.protocol != ROUTE_PROTOCOL {
            // IPv6 routes have no scope.
            let is_link =
                route.header.scope == RouteScope::Link || (cidr.network().is_ipv6() && gateway.is_none() && link != 0);
            if is_link && route.header.kind == RouteType::Unicast {
                self.links.push(cidr);
                if !route.header.flags.contains(RouteFlags::LinkDown) {
                    self.attached.insert(cidr);
                }
            }
            self.foreign.insert(cidr);
            return;
        }
        if let Some(gateway) = gateway {
            let is_tunnel =
                gateway == cidr.network() || matches!(gateway, IpAddr::V6(gateway) if gateway.is_unicast_link_local());
            self.hops.insert(cidr, if is_tunnel { Hop::Tunnel(link, gateway) } else { Hop::Direct(gateway) });
        } else if route.header.kind == RouteType::Unreachable {
            self.unreachable.insert(cidr);
        } else if cidr.size() > 1 {
            self.services.insert(cidr);
        } else {
            self.pods.insert(cidr.network());
        }
        self.own.push((cidr, route));
    }

    /// The next hop to another node's pod CIDR.
    pub(super) fn hop(&self, cidr: &Cidr) -> Option<&Hop> {
        self.hops.get(cidr)
    }

    /// Whether `address` can be the gateway of a route.
    pub(super) fn is_on_link(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.links.iter().any(|link| link.contains(address))
    }

    /// The index of the host's link that has `address`.
    pub(super) fn link_with(&self, address: IpAddr) -> Option<u32> {
        self.locals.get(&address).copied()
    }

    /// Whether each of a local pod's addresses has its route.
    pub(super) fn leads_to(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().all(|address| self.pods.contains(address))
    }

    /// Whether [`refuse_unused`] is in effect for the range.
    pub(super) fn refuses(&self, cidr: &Cidr) -> bool {
        self.unreachable.contains(cidr)
    }

    /// The ranges for which [`refuse_unused`] is in effect.
    pub(super) fn own_cidrs(&self) -> Vec<Cidr> {
        self.unreachable.iter().copied().collect()
    }

    /// Whether there is a default route of this address' family.
    pub(super) fn has_default_route(&self, like: IpAddr) -> bool {
        self.defaults.contains(&Family::of(like))
    }

    /// Whether [`add_service_route`] is in effect for the range.
    pub(super) fn has_service_route(&self, range: &Cidr) -> bool {
        self.services.contains(range)
    }

    /// Removes the routes to Service ranges that a default route covers.
    pub(super) async fn remove_needless_service_routes(&self, host: &Host) -> Result<(), NetworkError> {
        for (cidr, route) in &self.own {
            if self.has_service_route(cidr) && self.has_default_route(cidr.network()) {
                delete(host, route.clone()).await?;
            }
        }
        Ok(())
    }

    /// Removes the routes to other nodes that are not `wanted`, and those that [`Self::add`] could not replace.
    pub(super) async fn remove_outdated(&self, host: &Host, wanted: &Hops) -> Result<(), NetworkError> {
        for (cidr, route) in &self.own {
            let is_outdated = match (self.hops.get(cidr), wanted.get(cidr)) {
                (Some(_), None) => true,
                (Some(_), Some(_)) if self.attached.contains(cidr) => true,
                // The kernel would replace the first route to the range, whoever has set it.
                (present, Some(hop)) => present != Some(hop) && self.foreign.contains(cidr),
                // Agents up to 0.4 gave this route no metric, so it hides the link's.
                (None, None) => {
                    self.attached.contains(cidr)
                        && !route.attributes.contains(&RouteAttribute::Priority(FALLBACK_METRIC))
                }
            };
            if is_outdated {
                delete(host, route.clone()).await?;
            }
        }
        Ok(())
    }

    /// Sets these routes to other nodes, and returns those that the kernel refused, with its reason.
    ///
    /// A range that is the network of one of this host's links gets no route, since that would cut the host off from it.
    pub(super) async fn add(&self, host: &Host, wanted: &Hops) -> BTreeMap<Cidr, String> {
        let mut refused = BTreeMap::new();
        for (cidr, hop) in wanted {
            if self.attached.contains(cidr) {
                refused.insert(*cidr, format!("--cluster-cidr overlaps this machine's network {cidr}: renumber that"));
                continue;
            }
            if self.hops.get(cidr) == Some(hop) {
                continue;
            }

            let route = match hop {
                Hop::Direct(node) => to(*cidr).gateway(*node),
                Hop::Tunnel(index, end) => {
                    let route = to(*cidr).gateway(*end).output_interface(*index);
                    if end.is_ipv4() { route.onlink() } else { route }
                }
            };
            let added = match (self.foreign.contains(cidr), cidr.network()) {
                (false, _) => host.handle().route().replace(route.build()).execute().await,
                (true, IpAddr::V4(_)) => add_beside(host, route.build()).await,
                // IPv6 would merge two routes of one metric into a multipath route, so this fails for such a pair.
                (true, IpAddr::V6(_)) => host.handle().route().add(route.build()).execute().await,
            };
            if let Err(error) = added {
                refused.insert(*cidr, format!("the kernel refused the route to {cidr}: {error}"));
            }
        }
        refused
    }
}

/// Answers "unreachable" for addresses of our own range that no pod has. Without it such packets would leave over the
/// default route and a client of a dead pod would wait for a timeout instead of failing at once.
pub(super) async fn refuse_unused(host: &Host, cidr: Cidr) -> Result<(), NetworkError> {
    let route = to(cidr).kind(RouteType::Unreachable).priority(FALLBACK_METRIC).build();
    Ok(host.handle().route().replace(route).execute().await?)
}

/// Routes a Service range over a link. An administrator's route to the same range takes precedence.
pub(super) async fn add_service_route(host: &Host, range: Cidr, link: u32) -> Result<(), NetworkError> {
    let route = to(range).output_interface(link).scope(RouteScope::Link).priority(FALLBACK_METRIC).build();
    Ok(host.handle().route().replace(route).execute().await?)
}

/// Removes every route this agent has set, to peers and for its own range.
pub(super) async fn remove_all(host: &Host) -> Result<(), NetworkError> {
    for (_, route) in Table::read(host).await?.own {
        delete(host, route).await?;
    }
    Ok(())
}

/// Adds a route unless it is there, and keeps all others to its destination. For IPv4, it precedes those of the same metric.
pub(super) async fn add_beside(host: &Host, route: RouteMessage) -> Result<(), rtnetlink::Error> {
    match host.handle().route().add(route).set_flags(NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE).execute().await {
        Err(error) if is_errno(&error, nix::errno::Errno::EEXIST) => Ok(()),
        added => added,
    }
}

async fn delete(host: &Host, route: RouteMessage) -> Result<(), NetworkError> {
    match host.handle().route().del(route).execute().await {
        Err(error) if !is_errno(&error, nix::errno::Errno::ESRCH) => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn to(cidr: Cidr) -> RouteMessageBuilder<IpAddr> {
    RouteMessageBuilder::<IpAddr>::new_static()
        .destination_prefix(cidr.network(), cidr.prefix())
        .protocol(ROUTE_PROTOCOL)
}

fn address(found: &RouteAddress) -> Option<IpAddr> {
    match found {
        RouteAddress::Inet(address) => Some(IpAddr::V4(*address)),
        RouteAddress::Inet6(address) => Some(IpAddr::V6(*address)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::PodNetwork;
    use crate::network::tests::{TestHost, sh, uplink};

    const ALL: &str = "ip -4 route; ip -6 route | grep -v ^fe80 || true";

    fn hops(all: &[(&str, &str)]) -> Hops {
        all.iter().map(|(cidr, node)| (cidr.parse().unwrap(), Hop::Direct(node.parse().unwrap()))).collect()
    }

    /// One pass. Returns the ranges that were refused.
    async fn sync(host: &Host, wanted: &[(&str, &str)]) -> Vec<String> {
        let table = Table::read(host).await.unwrap();
        table.remove_outdated(host, &hops(wanted)).await.unwrap();
        let refused = table.add(host, &hops(wanted)).await;
        refused.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn the_routes_of_others_outlast_kontikis() {
        TestHost::new().run(|settings| async move {
            uplink("192.168.77.1").await;
            sh("ip address add fd77::1/64 dev up0 nodad; ip route add fd42:0:0:2::/64 via fd77::9
                for range in 10.244.1.0/24 10.244.2.0/24 $(seq -f 10.244.1.%g 1 9); do ip route add $range via 192.168.77.9; done");
            let before = sh(ALL);
            let network = PodNetwork::open(settings).await.unwrap();
            network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap()]).await.unwrap();
            let pod = network.attach("pod").await.unwrap().addresses[0];
            assert!(sh(&format!("ip route get {pod}")).contains(" dev kt"));

            for node in ["192.168.77.2", "192.168.77.3", "192.168.77.3"] {
                let wanted = [("10.244.2.0/24", node), ("10.244.3.0/24", node), ("fd42:0:0:2::/64", "fd77::2")];
                assert_eq!(sync(&network.host, &wanted).await, ["fd42:0:0:2::/64"]);
                assert!(sh("ip route get 10.244.2.7").contains(node));
                assert_eq!(sh("ip route show proto 75").matches("via").count(), 2);
            }
            network.clean_up().await.unwrap();
            assert_eq!(sh(ALL), before);
        });
    }

    #[test]
    fn a_links_network_is_not_hidden_even_by_the_routes_of_a_released_agent() {
        TestHost::new().run(|_| async move {
            uplink("192.168.77.1").await;
            sh(
                "ip address add 10.244.1.10/24 dev up0 metric 100; ip address add 10.244.2.10/24 dev up0 metric 100
                ip route add unreachable 10.244.1.0/24 proto 75; ip route add 10.244.2.0/24 via 192.168.77.2 proto 75
                ip route add 10.244.3.0/24 via 192.168.77.9 proto 75
                ip link add cni0 type veth peer name down0; ip address add 10.244.4.1/24 dev cni0; ip link set cni0 up",
            );
            let host = Host::open().unwrap();
            refuse_unused(&host, "10.244.1.0/24".parse().unwrap()).await.unwrap();
            let wanted = ["10.244.2.0/24", "10.244.3.0/24", "10.244.4.0/24"].map(|cidr| (cidr, "192.168.77.2"));
            assert_eq!(sync(&host, &wanted).await, ["10.244.2.0/24"]);

            for (address, way) in [(1, "dev up0"), (2, "dev up0"), (3, "via 192.168.77.2"), (4, "via 192.168.77.2")] {
                let found = sh(&format!("ip route get 10.244.{address}.77"));
                assert!(found.starts_with(&format!("10.244.{address}.77 {way}")), "{found}");
            }
            remove_all(&host).await.unwrap();
            assert_eq!(sh("ip route show proto 75"), "");
        });
    }
}
