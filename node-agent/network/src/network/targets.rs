//! What [`crate::reachability`] needs of the pod network: whom to probe, from where, and a way to replace a route by the tunnel.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path as FilePath;

use super::cidr::Cidr;
use super::probe::Prober;
use super::reconcile::{Path, Peer};
use super::{NetworkError, PodNetwork, PodRouting, ipv4};
use crate::tasks::send_if_changed;

/// In the run directory: an empty file for each node address whose direct route has failed. So an agent's restart keeps the
/// tunnels, and a reboot tries direct routes again.
const TUNNELLED: &str = "tunnelled";

/// The other nodes, in the family of one pod CIDR of this node: IPv4 if it has one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Targets {
    pub(crate) own: Option<Cidr>,
    pub(crate) peers: Vec<Target>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) node: String,
    /// That of its probe namespace.
    pub(crate) address: IpAddr,
    /// An address that it has without an agent too: its end of the tunnels, if it has any.
    pub(crate) kernel: IpAddr,
    pub(crate) has_route: bool,
    pub(crate) is_direct: bool,
    /// The largest packet that pods send there.
    pub(crate) mtu: u32,
    /// Its end of the VXLAN tunnel and its own address, if VXLAN may be used.
    pub(crate) tunnel: Option<(Ipv4Addr, Ipv4Addr)>,
}

/// Which of a node's pod CIDRs has its probe namespace.
pub(crate) fn source_range(own: &[Cidr]) -> Option<Cidr> {
    own.iter().copied().filter(|cidr| cidr.size() >= 4).min_by_key(|cidr| cidr.network().is_ipv6())
}

/// The addresses of the nodes that an earlier agent has found to need the tunnel.
pub(super) fn tunnelled(run_dir: &FilePath) -> BTreeSet<Ipv4Addr> {
    let entries = fs::read_dir(run_dir.join(TUNNELLED)).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

pub(super) fn forget_tunnels(run_dir: &FilePath) -> io::Result<()> {
    linux::files::remove_all(&run_dir.join(TUNNELLED))
}

impl PodNetwork {
    pub(super) fn mtu_towards(&self, peer: &Peer) -> u32 {
        peer.wireguard_path.as_ref().map_or(u32::MAX, |path| path.mtu).min(self.pod_mtu())
    }

    pub(super) fn set_targets(&self, own: &[Cidr], peers: &[Peer]) {
        let own = source_range(own);
        let target = |peer: &Peer| {
            let end = peer.cidr.network();
            own.filter(|own| own.family() == peer.cidr.family())?;
            let has_vxlan = self.routing != PodRouting::Direct && end.is_ipv4();
            let (has_route, is_direct) = (peer.refused.is_none(), peer.path == Path::Direct);
            Some(Target {
                node: peer.node.clone(),
                address: peer.cidr.nth(1)?,
                kernel: if is_direct && !has_vxlan { peer.address } else { end },
                has_route,
                is_direct,
                mtu: self.mtu_towards(peer),
                tunnel: ipv4(end)
                    .zip(ipv4(peer.address))
                    .filter(|_| has_vxlan && has_route && peer.wireguard_path.is_none()),
            })
        };
        let targets = Targets { own, peers: peers.iter().filter_map(target).collect() };
        send_if_changed(&self.targets, targets);
    }

    /// The namespace at the second address of `own`. It is created or connected again if need be.
    pub(crate) async fn probe_namespace(&self, own: Cidr) -> Result<File, NetworkError> {
        Ok(Prober::prepare(&mut *self.prober.lock().await, self, own).await?.source()?)
    }

    /// Has the next pass, which begins at once, replace the direct route to a node by the tunnel.
    pub(crate) fn tunnel_to(&self, target: &Target) {
        let Some((_, address)) = target.tunnel.filter(|(_, address)| self.tunnelled.lock().insert(*address)) else {
            return;
        };
        tracing::info!(node = target.node, "the direct route to a node's pods loses all packets, so VXLAN replaces it");
        self.routes_in_doubt.notify_one();
        let dir = self.settings.run_dir.join(TUNNELLED);
        if let Err(error) = fs::create_dir_all(&dir).and_then(|()| fs::write(dir.join(address.to_string()), "")) {
            tracing::warn!(%error, "cannot record the tunnel, so the next agent will try the direct route first");
        }
    }
}
