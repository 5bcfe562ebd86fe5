//! Brings the host's rules, routes, tunnel and kernel parameters to what the Nodes call for.
//!
//! Each pass compares with the kernel and changes only what differs, so it also restores what another program removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::Ordering;

use serde::Serialize;

use super::cidr::Cidr;
use super::firewall::Ranges;
use super::netfilter::conntrack::Flow;
use super::netfilter::{Family, Socket};
use super::routes::{self, Hop, Hops, Table};
use super::wireguard::{Overlay, Way};
use super::{NetworkError, PodNetwork, ipv4, netns, sysctl, veth, vxlan};
use crate::network::PodRouting;

/// The cluster's network, from this node's point of view.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topology {
    /// This node's pod CIDRs.
    pub(crate) own: Vec<Cidr>,
    /// The other nodes' pod CIDRs, each with its node's name and address: of the same family, if the node has one.
    pub(crate) peers: BTreeMap<Cidr, (String, IpAddr)>,
    /// Destinations that see a pod's own address.
    pub(crate) unmasqueraded: BTreeSet<Cidr>,
    /// Those of them that are outside the cluster.
    pub(crate) routed: Vec<Cidr>,
    pub(crate) overlay: Overlay,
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
    pub(super) way: Option<Way>,
}

impl Peer {
    /// `ends` are the nodes' ends of the VXLAN tunnel, and `vxlan` is the index of its device.
    fn hop(&self, ends: &BTreeMap<&str, (Ipv4Addr, Ipv4Addr)>, vxlan: Option<&u32>) -> Option<Hop> {
        let (device, end) = match self.path {
            Path::Direct => return self.refused.is_none().then_some(Hop::Direct(self.address)),
            Path::Vxlan => (*vxlan?, ends.get(self.node.as_str())?.0),
            // The device has no neighbours, so any gateway will do.
            Path::Wireguard | Path::Relayed => (self.way.as_ref()?.device?, Ipv4Addr::UNSPECIFIED),
        };
        let first = self.cidr.network();
        Some(Hop::Tunnel(device, if first.is_ipv4() { first } else { vxlan::link_local(end) }))
    }
}

impl PodNetwork {
    /// One pass. Returns whether everything is in place, or an error if pods cannot be given a network at all.
    pub(crate) async fn reconcile(&self, topology: &Topology) -> Result<bool, NetworkError> {
        let overlay = &topology.overlay;
        *self.wireguard_mtu.lock() = overlay.mtu;
        let cidrs = topology.peers.iter().map(|(cidr, (_, address))| (*cidr, *address)).collect();
        self.peer_cidrs.send_if_modified(|known| std::mem::replace(known, cidrs) != *known);
        self.prepare_ipv6(&topology.own)?;
        self.update_node_addresses(&topology.own).await?;
        let table = Table::read(&self.host).await?;
        for cidr in topology.own.iter().filter(|cidr| !table.refuses(cidr)) {
            routes::refuse_unused(&self.host, *cidr).await?;
        }
        let is_first = self.peers.lock().is_none() && topology.own.iter().any(|cidr| !table.refuses(cidr));
        self.has_booted.fetch_or(is_first && !topology.peers.is_empty(), Ordering::Relaxed);
        self.use_pod_cidrs(topology.own.clone());
        // The device is there even if all peers are on this link: one of them may be set to use VXLAN.
        let tunnel = topology.own.iter().find_map(|cidr| ipv4(cidr.network()));
        // It also gives a node without an IPv6 address one to reach its pods from.
        let lacks_address = topology.own.len() > self.node_addresses().len();
        let is_allowed = self.routing != PodRouting::Direct && !overlay.is_enforced();
        let tunnel = tunnel.filter(|_| is_allowed && (!topology.peers.is_empty() || lacks_address));
        let mut nodes = BTreeSet::new();
        if tunnel.is_some() {
            let addresses =
                topology.peers.values().filter(|(node, _)| !overlay.crosses_nat(node)).map(|(_, address)| *address);
            nodes.extend(addresses.chain(self.node_addresses()).filter_map(ipv4));
        } else {
            veth::disconnect(&self.host, &self.tunnel).await?;
        }
        // The rules come before the device, which accepts packets from anywhere without them.
        let (own, direct) = (topology.own.clone(), topology.unmasqueraded.clone());
        let (routed, wireguard) = (topology.routed.clone(), overlay.filter.clone());
        let is_routed = |address: &IpAddr| overlay.is_enforced() && routed.iter().any(|range| range.contains(*address));
        let routed_nodes = topology.peers.values().map(|(_, address)| *address).filter(is_routed).collect();
        let ranges = Ranges { own, direct, nodes, routed, routed_nodes, wireguard };
        self.with_firewall(move |firewall| firewall.sync(ranges)).await?;
        if self.has_booted.load(Ordering::Relaxed) {
            // With routes and without probes, Services would send connections to nodes that are still booting.
            drop(self.probes_starting.lock().await);
        }
        let peers = self.route_peers(&table, topology, tunnel).await?;
        let is_complete = peers.iter().all(|peer| peer.refused.is_none());
        self.set_targets(&topology.own, &peers);
        *self.peers.lock() = Some(peers);
        self.reconnect_pods(&table).await;
        if let Err(error) = self.route_services(&table, &topology.own).await {
            tracing::warn!(%error, "cannot route the Service ranges; this node's own processes need a default route to reach them");
        }
        let (prefix, uplink) = (self.prefix.clone(), self.uplink.clone());
        let is_used = move |link: &str| link.starts_with(&prefix) || uplink.as_deref() == Some(link);
        self.with_firewall(move |_| sysctl::ensure_forwarding(is_used).and_then(|()| sysctl::ensure_conntrack()))
            .await?;
        Ok(is_complete)
    }

    async fn route_peers(
        &self,
        table: &Table,
        topology: &Topology,
        tunnel: Option<Ipv4Addr>,
    ) -> Result<Vec<Peer>, NetworkError> {
        // A node's end of the tunnel follows from its IPv4 pod CIDR, and serves both families.
        let mut ends: BTreeMap<&str, (Ipv4Addr, Ipv4Addr)> = BTreeMap::new();
        for (cidr, (node, address)) in &topology.peers {
            ends.extend(ipv4(cidr.network()).zip(ipv4(*address)).map(|end| (node.as_str(), end)));
        }
        let peer = |(cidr, (node, address)): (&Cidr, &(String, IpAddr))| {
            let way = topology.overlay.ways.get(node).cloned();
            if let Some(used) = way.as_ref().filter(|way| way.device.is_some() || topology.overlay.is_enforced()) {
                let (path, refused) = (used.path, used.device.is_none().then(|| used.advice.clone()));
                return Peer { node: node.clone(), address: *address, cidr: *cidr, path, refused, way };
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
            Peer { node: node.clone(), address: *address, cidr: *cidr, path, refused, way }
        };
        let mut peers: Vec<Peer> = topology.peers.iter().map(peer).collect();
        let tunnelled = peers.iter().filter(|peer| peer.path == Path::Vxlan);
        let used: vxlan::Ends = tunnelled.filter_map(|peer| ends.get(peer.node.as_str()).copied()).collect();
        let index = match tunnel {
            Some(address) => {
                let local = self.source.and(self.node_addresses().into_iter().find_map(ipv4));
                let ipv6_address = topology.own.iter().map(Cidr::network).find(IpAddr::is_ipv6);
                let device = vxlan::Device { name: &self.tunnel, address, ipv6_address, local, mtu: self.mtu };
                device.sync(&self.host, &used).await.map_err(|error| vxlan::explain(&error))
            }
            None => Err("VXLAN needs an IPv4 pod CIDR on this node".to_owned()),
        };
        let hops: Hops =
            peers.iter().filter_map(|peer| Some((peer.cidr, peer.hop(&ends, index.as_ref().ok())?))).collect();
        let mut refused = table.sync(&self.host, &hops).await?;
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
        Ok(peers)
    }

    /// WireGuard's peers accept only this node's pod CIDRs as a source, and a flow keeps the source that it began with. So the other
    /// flows to the ranges that have `moved` there begin again: UDP goes on, and TCP is reset instead of hanging.
    async fn delete_refused_flows(&self, own: Vec<Cidr>, moved: Vec<Cidr>) {
        let families: BTreeSet<Family> = moved.iter().map(|cidr| Family::of(cidr.network())).collect();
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

    /// Restores the link and the route of each pod that has lost its route.
    async fn reconnect_pods(&self, table: &Table) {
        let lost: Vec<String> = {
            let pool = self.pool.lock();
            let is_lost = |uid: &&str| pool.addresses(uid).is_some_and(|addresses| !table.leads_to(&addresses));
            pool.holders().filter(is_lost).map(str::to_owned).collect()
        };
        for uid in lost {
            // The pod is being attached or detached.
            let Some(_lock) = self.locks.try_lock(&uid) else { continue };
            let namespace = self.namespace(&uid);
            let Some(addresses) = self.addresses(&uid).filter(|_| netns::is_namespace(&namespace)) else { continue };
            let link = veth::link_name(&self.prefix, &uid);
            if let Err(error) =
                veth::reconnect_pod(&self.host, &link, &namespace, &addresses, self.pod_mtu(), self.source).await
            {
                tracing::warn!(%error, uid, "cannot restore the route to a pod");
            }
        }
    }
}

#[cfg(test)]
mod tests;
