//! What this node knows of the health of the others: the probes' suspicions, and the leader's verdicts (docs/decisions/0147).

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;

use super::{PodNetwork, impairment::ImpairedPeer, observations::LostNode};

/// Whether a node replies to probes. Services use only the endpoints of a reachable one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Reach {
    #[default]
    Reachable,
    Silent,
    /// It has replied again since this tick of the detector, and is still avoided.
    Returning(u64),
}

/// The state of one node. The default is that of a healthy one, which has no entry in the map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerHealth {
    pub(crate) reach: Reach,
    pub(crate) impairment: Option<ImpairedPeer>,
    /// This node has just booted, and the other has not reported on its pods yet.
    pub(crate) is_unheard: bool,
    pub(crate) verdict: Option<LostNode>,
}

impl PeerHealth {
    pub(crate) fn is_unreachable(&self) -> bool {
        self.reach != Reach::Reachable
    }
}

/// The names of the nodes whose state passes `test`.
pub(crate) fn nodes_that(peers: &BTreeMap<String, PeerHealth>, test: fn(&PeerHealth) -> bool) -> BTreeSet<String> {
    peers.iter().filter(|(_, health)| test(health)).map(|(node, _)| node.clone()).collect()
}

impl PodNetwork {
    /// Follows the states of the other nodes, by their names.
    pub fn peer_health(&self) -> watch::Receiver<BTreeMap<String, PeerHealth>> {
        self.peer_health.subscribe()
    }

    pub(crate) fn unreachable_peers(&self) -> BTreeSet<String> {
        nodes_that(&self.peer_health.borrow(), PeerHealth::is_unreachable)
    }

    /// Waits until the unreachable nodes are others than `known`.
    pub(crate) async fn unreachable_peers_differ(&self, known: &BTreeSet<String>) {
        self.peer_health().wait_for(|peers| nodes_that(peers, PeerHealth::is_unreachable) != *known).await.ok();
    }

    /// Changes the state of one node, and returns the previous one.
    pub(crate) fn update_peer(&self, node: &str, change: impl FnOnce(&mut PeerHealth)) -> PeerHealth {
        let mut before = PeerHealth::default();
        self.peer_health.send_if_modified(|peers| {
            let mut health = peers.remove(node).unwrap_or_default();
            before = health.clone();
            change(&mut health);

            let has_changed = health != before;
            if health != PeerHealth::default() {
                peers.insert(node.to_owned(), health);
            }
            has_changed
        });
        before
    }

    /// Changes, in one step, the states of `nodes` and of all that have an entry.
    pub(crate) fn update_peers(&self, nodes: impl IntoIterator<Item = String>, change: impl Fn(&str, &mut PeerHealth)) {
        self.peer_health.send_modify(|peers| {
            for node in nodes {
                peers.entry(node).or_default();
            }
            peers.retain(|node, health| {
                change(node, health);
                *health != PeerHealth::default()
            });
        });
    }
}
