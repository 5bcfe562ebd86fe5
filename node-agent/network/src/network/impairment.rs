//! The suspicions of [`crate::reachability`] on nodes that respond, but lose packets.

use std::io;
use std::net::IpAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::exposition::Exposition;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Cidr, PodNetwork, netns};

/// The abstract socket of `ingress/src/proxy/advice.rs`.
const ADVICE_SOCKET: &str = "kontiki/impaired-ranges";
const ADVICE_INTERVAL: Duration = Duration::from_secs(1);

/// For the agent's `/metrics`.
static PUBLISHED: Mutex<Vec<ImpairedPeer>> = Mutex::new(Vec::new());

/// What is wrong with the path to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Symptom {
    /// Packets of any size are lost, or the link flaps.
    Loss,
    /// Small packets arrive, and those that fill the pods' MTU do not.
    LargePackets,
}

/// A node whose endpoints this one uses only if there are no better ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImpairedPeer {
    /// Its name.
    pub node: String,
    /// Why it is avoided.
    pub symptom: Symptom,
    /// The share of recent probes without a reply. With [`Symptom::LargePackets`], that of the large probes.
    pub loss_percent: u8,
}

impl PodNetwork {
    /// The nodes that this one avoids although they respond, in the order of their names.
    pub fn impaired_peers(&self) -> Vec<ImpairedPeer> {
        self.peer_health.borrow().values().filter_map(|health| health.impairment.clone()).collect()
    }

    /// The pod CIDRs of those nodes, each with its node's address.
    pub fn impaired_ranges(&self) -> Vec<(Cidr, IpAddr)> {
        let impaired = self.impaired_peers();
        self.ranges_of(|node| impaired.iter().any(|it| it.node == node))
    }

    pub(crate) fn ranges_of(&self, is_meant: impl Fn(&str) -> bool) -> Vec<(Cidr, IpAddr)> {
        let peers = self.peers.lock();
        let peers = peers.iter().flatten().filter(|peer| is_meant(&peer.node));
        peers.map(|peer| (peer.cidr, peer.address)).collect()
    }

    pub(crate) fn set_impaired(&self, mut peers: Vec<ImpairedPeer>, is_own_link_impaired: bool) {
        self.is_impaired.store(is_own_link_impaired, Ordering::Relaxed);
        peers.sort_by(|a, b| a.node.cmp(&b.node));
        let before = self.impaired_peers();
        if before == peers {
            return;
        }

        PUBLISHED.lock().clone_from(&peers);
        self.update_peers(peers.iter().map(|peer| peer.node.clone()), |node, health| {
            health.impairment = peers.iter().find(|peer| peer.node == node).cloned();
        });
        for (these, those, lossy) in [(&peers, &before, true), (&before, &peers, false)] {
            for peer in these.iter().filter(|peer| those.iter().all(|it| it.node != peer.node)) {
                // `kontiki chaos` reads these fields.
                tracing::warn!(node = %peer.node, lossy, symptom = ?peer.symptom, "the verdict on a node has changed");
            }
        }
    }

    /// Ingress proxies connect to pods without the service proxy, so they are told which ranges to avoid. Runs until it is dropped.
    pub(crate) async fn advise_ingress_proxies(&self) {
        let mut peers = self.peer_health();
        while peers.wait_for(|peers| peers.values().any(|health| health.impairment.is_some())).await.is_ok() {
            let ranges = Vec::from_iter(self.impaired_ranges().iter().map(|(cidr, _)| cidr.to_string())).join(" ");
            let namespaces = self.settings.run_dir.join("netns");
            let advise_all = move || {
                for pod in linux::files::paths_in(&namespaces) {
                    // In most pods, nothing listens.
                    advise(&pod, &ranges).ok();
                }
            };
            tokio::task::spawn_blocking(advise_all).await.ok();
            tokio::time::sleep(ADVICE_INTERVAL).await;
        }
    }
}

fn advise(namespace: &Path, ranges: &str) -> io::Result<usize> {
    let socket = netns::within(namespace, UnixDatagram::unbound)?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(ranges.as_bytes(), &SocketAddr::from_abstract_name(ADVICE_SOCKET)?)
}

/// In Prometheus' text format.
pub fn metrics_text() -> String {
    let mut out = Exposition::default();
    for ImpairedPeer { node, symptom, loss_percent } in PUBLISHED.lock().iter() {
        let symptom = match symptom {
            Symptom::Loss => "loss",
            Symptom::LargePackets => "large-packets",
        };
        let help = "1 while this node avoids a peer that loses packets.";
        out.add("kontiki_node_peer_impaired", help, &[("peer", node), ("symptom", symptom)], 1);
        let help = "The share of probes that such a peer has lost.";
        out.add("kontiki_node_peer_loss_ratio", help, &[("peer", node)], f64::from(*loss_percent) / 100.0);
    }
    out.finish()
}
