//! Brings the host's rules, routes, tunnel and kernel parameters to what the Nodes call for.
//!
//! Each pass compares with the kernel and changes only what differs, so it also restores what another program removed.
//! `resync` decides when one is needed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::Ordering;

use serde::Serialize;

use super::cidr::Cidr;
use super::firewall::Ranges;
use super::netfilter::conntrack::Flow;
use super::netfilter::{Family, Socket};
use super::routes::{self, Hop, Hops, Table};
use super::wireguard::{Overlay, PeerPath};
use super::{NetworkError, PodNetwork, ipv4, netns, sysctl, veth, vxlan};
use crate::network::PodRouting;
use crate::tasks::send_if_changed;

/// Pod CIDRs, each with its node's name and address: of the same family, if the node has one.
pub(crate) type PeerCidrs = BTreeMap<Cidr, (String, IpAddr)>;

/// The cluster's network, from this node's point of view.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    /// This node's pod CIDRs.
    pub(crate) own: Vec<Cidr>,
    /// Those of the other nodes.
    pub(crate) peers: PeerCidrs,
    /// Destinations that see a pod's own address.
    pub(crate) unmasqueraded: BTreeSet<Cidr>,
    /// Those of them that are outside the cluster.
    pub(crate) routed: Vec<Cidr>,
    pub(crate) overlay: Overlay,
}

/// The result of a pass.
#[derive(Debug)]
pub(super) struct Pass {
    /// Whether every other node has its routes.
    pub(super) is_complete: bool,
    /// `None` if anything is left for the next pass.
    pub(super) found: Option<Found>,
}

/// What a pass has read from the kernel.
#[derive(Debug)]
pub(super) struct Found {
    table: Table,
    /// The index of the VXLAN device, if the node has one.
    pub(super) tunnel: Option<u32>,
}

/// The nodes that get their routes.
#[derive(Clone, Copy)]
enum Scope<'a> {
    /// All of the topology. Other routes are removed.
    All,
    /// Only these, with the index of the VXLAN device. Nothing is read from the kernel.
    Joined(&'a PeerCidrs, Option<u32>),
}

/// The result of [`PodNetwork::route_peers`].
struct Routed {
    peers: Vec<Peer>,
    /// As in [`Found`].
    tunnel: Option<u32>,
}

/// How packets get to another node's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Path {
    Direct,
    Vxlan,
    Wireguard,
    /// WireGuard, by way of another node.
    Relayed,
}

/// One pod CIDR of another node, after a pass.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) node: String,
    pub(super) address: IpAddr,
    pub(super) cidr: Cidr,
    pub(super) path: Path,
    /// Why there is no route.
    pub(super) refused: Option<String>,
    /// For a node that is to be reached through WireGuard.
    pub(super) wireguard_path: Option<PeerPath>,
}

impl Peer {
    /// `ends` are the nodes' ends of the VXLAN tunnel, and `vxlan` is the index of its device.
    fn hop(&self, ends: &BTreeMap<&str, (Ipv4Addr, Ipv4Addr)>, vxlan: Option<&u32>) -> Option<Hop> {
        let (device, end) = match self.path {
            Path::Direct => return self.refused.is_none().then_some(Hop::Direct(self.address)),
            Path::Vxlan => (*vxlan?, ends.get(self.node.as_str())?.0),
            // The device has no neighbours, so any gateway will do.
            Path::Wireguard | Path::Relayed => (self.wireguard_path.as_ref()?.device?, Ipv4Addr::UNSPECIFIED),
        };
        let first = self.cidr.network();
        Some(Hop::Tunnel(device, if first.is_ipv4() { first } else { vxlan::link_local(end) }))
    }
}

impl PodNetwork {
    /// One pass. Fails if pods cannot be given a network at all.
    pub(super) async fn reconcile(&self, topology: &Topology) -> Result<Pass, NetworkError> {
        *self.wireguard_mtu.lock() = topology.overlay.mtu;
        self.set_peer_cidrs(&topology.peers);
        self.prepare_ipv6(&topology.own)?;
        self.update_node_addresses(&topology.own).await?;
        let table = Table::read(&self.host).await?;
        for cidr in topology.own.iter().filter(|cidr| !table.refuses(cidr)) {
            routes::refuse_unused(&self.host, *cidr).await?;
        }
        let is_first = self.peers.lock().is_none() && topology.own.iter().any(|cidr| !table.refuses(cidr));
        self.has_booted.fetch_or(is_first && !topology.peers.is_empty(), Ordering::Relaxed);
        self.use_pod_cidrs(topology.own.clone());

        let has_tunnel = self.tunnel_address(topology).is_some();
        if !has_tunnel {
            veth::disconnect(&self.host, &self.tunnel).await?;
        }
        // The rules come before the device, which accepts packets from anywhere without them.
        let ranges = self.ranges(topology);
        self.with_firewall(move |firewall| firewall.sync(ranges)).await?;
        if self.has_booted.load(Ordering::Relaxed) {
            // With routes and without probes, Services would send connections to nodes that are still booting.
            drop(self.probes_starting.lock().await);
        }

        let Routed { peers, tunnel } = self.route_peers(&table, topology, Scope::All).await?;
        let is_complete = peers.iter().all(|peer| peer.refused.is_none());
        self.set_targets(&topology.own, &peers);
        *self.peers.lock() = Some(peers);

        let lost_pods = self.reconnect_pods(&table).await;
        let services = self.route_services(&table, &topology.own).await;
        if let Err(error) = &services {
            tracing::warn!(%error, "cannot route the Service ranges; this node's own processes need a default route to reach them");
        }

        let (prefix, uplink) = (self.prefix.clone(), self.uplink.clone());
        let is_used = move |link: &str| link.starts_with(&prefix) || uplink.as_deref() == Some(link);
        self.with_firewall(move |_| {
            sysctl::raise_cluster_limits();
            sysctl::ensure_forwarding(is_used)?;
            sysctl::ensure_conntrack()
        })
        .await?;

        let is_done = is_complete && tunnel.is_some() == has_tunnel && lost_pods == 0 && services.is_ok();
        Ok(Pass { is_complete, found: is_done.then_some(Found { table, tunnel }) })
    }

    /// The part of a pass for what the kernel changes without a notification.
    pub(super) async fn restore_unannounced(&self, topology: &Topology) -> Result<(), NetworkError> {
        self.prepare_ipv6(&topology.own)?;
        Ok(self.with_firewall(|firewall| firewall.restore().and_then(|()| sysctl::ensure_conntrack())).await?)
    }

    /// Takes the place of a pass, if the `joined` nodes are all that is new since one has `found` this. Returns whether they have
    /// their routes.
    pub(super) async fn add_peers(
        &self,
        found: &Found,
        topology: &Topology,
        joined: &PeerCidrs,
    ) -> Result<bool, NetworkError> {
        self.set_peer_cidrs(&topology.peers);
        let ranges = self.ranges(topology);
        self.with_firewall(move |firewall| firewall.update(ranges)).await?;

        let added = self.route_peers(&found.table, topology, Scope::Joined(joined, found.tunnel)).await?.peers;
        let is_complete = added.iter().all(|peer| peer.refused.is_none());

        let mut peers = self.peers.lock();
        let peers = peers.get_or_insert_default();
        peers.extend(added);
        peers.sort_by_key(|peer| peer.cidr);
        self.set_targets(&topology.own, peers);
        Ok(is_complete)
    }

    pub(super) fn set_peer_cidrs(&self, peers: &PeerCidrs) {
        let cidrs = peers.iter().map(|(cidr, (_, address))| (*cidr, *address)).collect();
        send_if_changed(&self.peer_cidrs, cidrs);
    }

    /// This node's end of the VXLAN tunnel, if it is to have the device.
    fn tunnel_address(&self, topology: &Topology) -> Option<Ipv4Addr> {
        // The device is there even if all peers are on this link: one of them may be set to use VXLAN.
        let address = topology.own.iter().find_map(|cidr| ipv4(cidr.network()));
        // It also gives a node without an IPv6 address one to reach its pods from.
        let lacks_address = topology.own.len() > self.node_addresses().len();
        let is_allowed = self.routing != PodRouting::Direct && !topology.overlay.is_enforced();
        address.filter(|_| is_allowed && (!topology.peers.is_empty() || lacks_address))
    }

    fn ranges(&self, topology: &Topology) -> Ranges {
        let Topology { own, peers, unmasqueraded, routed, overlay } = topology;
        let mut nodes = BTreeSet::new();
        if self.tunnel_address(topology).is_some() {
            let addresses =
                peers.iter().filter(|(cidr, _)| !overlay.is_tunnel_only(cidr)).map(|(_, (_, address))| *address);
            nodes = addresses.chain(self.node_addresses()).filter_map(ipv4).collect();
        }

        let is_routed = |address: &IpAddr| routed.iter().any(|range| range.contains(*address));
        let mut routed_nodes = BTreeSet::new();
        if overlay.is_enforced() {
            routed_nodes = peers.values().map(|(_, address)| *address).filter(is_routed).collect();
        }

        Ranges {
            own: own.clone(),
            direct: unmasqueraded.clone(),
            nodes,
            routed: routed.clone(),
            routed_nodes,
            wireguard: overlay.filter.clone(),
        }
    }

    async fn route_peers(&self, table: &Table, topology: &Topology, scope: Scope<'_>) -> Result<Routed, NetworkError> {
        let cidrs = match scope {
            Scope::All => &topology.peers,
            Scope::Joined(joined, _) => joined,
        };
        // A node's end of the tunnel follows from its IPv4 pod CIDR, and serves both families.
        let mut ends: BTreeMap<&str, (Ipv4Addr, Ipv4Addr)> = BTreeMap::new();
        for (cidr, (node, address)) in cidrs {
            ends.extend(ipv4(cidr.network()).zip(ipv4(*address)).map(|end| (node.as_str(), end)));
        }
        let peer = |(cidr, (node, address)): (&Cidr, &(String, IpAddr))| {
            let wireguard_path = topology.overlay.peer_paths.get(node).cloned();
            if let Some(used) = wireguard_path.as_ref().filter(|path| path.device.is_some() || !path.allows_clear) {
                let (path, refused) = (used.path, used.device.is_none().then(|| used.advice.clone()));
                return Peer { node: node.clone(), address: *address, cidr: *cidr, path, refused, wireguard_path };
            }
            let is_routable = address.is_ipv4() == cidr.network().is_ipv4();
            let path = match self.routing {
                _ if !ends.contains_key(node.as_str()) => Path::Direct,
                PodRouting::Auto if self.tunnelled.lock().contains(&ends[node.as_str()].1) => Path::Vxlan,
                PodRouting::Auto if is_routable && table.is_on_link(*address) => Path::Direct,
                PodRouting::Direct => Path::Direct,
                PodRouting::Auto | PodRouting::Vxlan => Path::Vxlan,
            };
            let refused = (path == Path::Direct && !is_routable)
                .then(|| format!("a direct route to {cidr} needs a node address of its family: see --node-address"));
            Peer { node: node.clone(), address: *address, cidr: *cidr, path, refused, wireguard_path }
        };
        let mut peers: Vec<Peer> = cidrs.iter().map(peer).collect();
        let tunnelled = peers.iter().filter(|peer| peer.path == Path::Vxlan);
        let used: vxlan::Ends = tunnelled.filter_map(|peer| ends.get(peer.node.as_str()).copied()).collect();
        let index = self.sync_tunnel(topology, scope, &used).await;
        let hops: Hops =
            peers.iter().filter_map(|peer| Some((peer.cidr, peer.hop(&ends, index.as_ref().ok())?))).collect();
        if matches!(scope, Scope::All) {
            table.remove_outdated(&self.host, &hops).await?;
        }
        let mut refused = table.add(&self.host, &hops).await;
        for peer in peers.iter_mut().filter(|peer| peer.refused.is_none()) {
            peer.refused = match (peer.path, &index, refused.remove(&peer.cidr)) {
                (Path::Vxlan, Err(why), _) => Some(why.clone()),
                (Path::Direct, _, Some(_))
                    if ends.contains_key(peer.node.as_str()) && !table.is_on_link(peer.address) =>
                {
                    Some("a direct route cannot cross a router: start the agents with --pod-routing=auto".to_owned())
                }
                (_, _, why) => why,
            };
        }
        let encrypted = peers.iter().filter(|peer| matches!(peer.path, Path::Wireguard | Path::Relayed));
        let moved = encrypted.filter(|peer| peer.refused.is_none() && table.hop(&peer.cidr) != hops.get(&peer.cidr));
        self.delete_refused_flows(topology.own.clone(), moved.map(|peer| peer.cidr).collect()).await;
        Ok(Routed { peers, tunnel: index.ok() })
    }

    /// Returns the index of the VXLAN device, or why there is none.
    async fn sync_tunnel(&self, topology: &Topology, scope: Scope<'_>, ends: &vxlan::Ends) -> Result<u32, String> {
        let address = self.tunnel_address(topology).ok_or("VXLAN needs an IPv4 pod CIDR on this node")?;
        let local = self.source.and(self.node_addresses().into_iter().find_map(ipv4));
        let ipv6_address = topology.own.iter().map(Cidr::network).find(IpAddr::is_ipv6);
        let device = vxlan::Device { name: &self.tunnel, address, ipv6_address, local, mtu: self.mtu };

        let index = match scope {
            Scope::All => device.sync(&self.host, ends).await,
            Scope::Joined(_, index) => device.extend(&self.host, index.ok_or("there is no VXLAN device")?, ends).await,
        };
        index.map_err(|error| vxlan::explain(&error))
    }

    /// WireGuard's peers accept only this node's pod CIDRs as a source, and a flow keeps the source that it began with. So the other
    /// flows to the ranges that have `moved` there begin again: UDP goes on, and TCP is reset instead of hanging.
    async fn delete_refused_flows(&self, own: Vec<Cidr>, moved: Vec<Cidr>) {
        let families: BTreeSet<Family> = moved.iter().map(Cidr::family).collect();
        if families.is_empty() {
            return;
        }
        let is_refused = move |flow: &Flow| {
            !own.iter().any(|cidr| cidr.contains(flow.seen_as))
                && moved.iter().any(|cidr| cidr.contains(flow.answered_by.0))
        };
        let deletion = self.with_firewall(move |_| {
            families.into_iter().try_for_each(|family| Socket::open()?.forget(family, &is_refused).map(drop))
        });
        if let Err(error) = deletion.await {
            tracing::warn!(%error, "cannot delete the conntrack entries from before a path was encrypted");
        }
    }

    /// Restores the link and the route of each pod that has lost its route. Returns how many had.
    async fn reconnect_pods(&self, table: &Table) -> usize {
        let lost: Vec<String> = {
            let pool = self.pool.lock();
            let is_lost = |uid: &&str| pool.addresses(uid).is_some_and(|addresses| !table.leads_to(&addresses));
            pool.holders().filter(is_lost).map(str::to_owned).collect()
        };
        for uid in &lost {
            // The pod is being attached or detached.
            let Some(_lock) = self.locks.try_lock(uid) else { continue };
            let namespace = self.namespace(uid);
            let Some(addresses) = self.addresses(uid).filter(|_| netns::is_namespace(&namespace)) else { continue };
            let link = self.link_name(uid);
            if let Err(error) =
                veth::reconnect_pod(&self.host, &link, &namespace, &addresses, self.pod_mtu(), self.source).await
            {
                tracing::warn!(%error, uid, "cannot restore the route to a pod");
            }
        }
        lost.len()
    }
}

#[cfg(test)]
mod tests;
