//! Keeps the host at a topology with few passes, since each reads a route for every node. See docs/decisions/0153.
//!
//! What a pass has found holds until the kernel notifies a change. So long, a check reads no routes, and a join only adds its own.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::notifications::{Additions, Notifications};
use super::reconcile::{Found, PeerCidrs, Topology};
use super::{NetworkError, PodNetwork};

/// After this time there is a pass anyway, in case the kernel has changed something without a notification.
const TRUSTED_MAX: Duration = Duration::from_secs(60);

/// Runs a full pass when the host's network may differ from the topology.
pub(super) struct Resync {
    network: Arc<PodNetwork>,
    /// Without them, every check and every join needs a pass.
    notifications: Option<Notifications>,
    settled: Option<Settled>,
}

/// The host is at this topology.
struct Settled {
    topology: Arc<Topology>,
    found: Found,
    read_at: Instant,
}

impl Resync {
    pub(super) fn new(network: Arc<PodNetwork>) -> Self {
        let notifications = Notifications::open();
        if let Err(error) = &notifications {
            tracing::warn!(%error, "the kernel will not notify changes of routes, so each check reads them all");
        }
        Self { network, notifications: notifications.ok(), settled: None }
    }

    /// Makes a pass. Returns whether every other node has its routes.
    pub(super) async fn reconcile(&mut self, topology: Arc<Topology>) -> Result<bool, NetworkError> {
        // The pass sees whatever has happened until now.
        self.take_settled();
        let pass = self.network.reconcile(&topology).await?;
        if let Some(found) = pass.found {
            self.settle(Settled { topology, found, read_at: Instant::now() });
        }
        Ok(pass.is_complete)
    }

    /// Restores rules and kernel parameters. Returns false if the rest needs a pass.
    pub(super) async fn check(&mut self) -> bool {
        let Some(settled) = self.take_settled() else { return false };
        let is_intact = self.network.restore_unannounced(&settled.topology).await.is_ok();
        self.settled = is_intact.then_some(settled);
        is_intact
    }

    /// Brings the host to `topology` if nodes have only joined. Returns false if that needs a pass, which also reports any failure.
    pub(super) async fn extend(&mut self, topology: &Arc<Topology>) -> bool {
        let Some(mut settled) = self.take_settled() else { return false };
        let Some(joined) = joined(&settled.topology, topology) else { return false };
        if settled.topology != *topology {
            if !matches!(self.network.add_peers(&settled.found, topology, &joined).await, Ok(true)) {
                return false;
            }
            settled.topology = topology.clone();
        }
        self.settle(settled);
        true
    }

    /// `None` if the kernel may differ by now.
    fn take_settled(&mut self) -> Option<Settled> {
        let settled = self.settled.take();
        let tunnel = settled.as_ref().and_then(|settled| settled.found.tunnel);
        let has_changed = self.notifications.as_ref()?.take(tunnel, Additions::Foreign);
        settled.filter(|settled| !has_changed && settled.read_at.elapsed() < TRUSTED_MAX)
    }

    /// Any change but an added route or tunnel entry calls for a further pass, even if it was this agent's: a route vanishes with its link.
    fn settle(&mut self, settled: Settled) {
        let Some(notifications) = &self.notifications else { return };
        let has_changed = notifications.take(settled.found.tunnel, Additions::Own);
        self.settled = (!has_changed).then_some(settled);
    }
}

/// The new peers; `None` if a peer has left or moved, or if anything else that routes depend on differs.
fn joined(before: &Topology, now: &Topology) -> Option<PeerCidrs> {
    // The first peer brings the VXLAN device.
    if before.own != now.own || before.overlay != now.overlay || before.peers.is_empty() != now.peers.is_empty() {
        return None;
    }

    // Both are in order.
    let mut known = before.peers.iter().peekable();
    let new = now.peers.iter().filter(|peer| known.next_if_eq(peer).is_none());
    let new = new.map(|(cidr, node)| (*cidr, node.clone())).collect();
    known.peek().is_none().then_some(new)
}

#[cfg(test)]
mod tests;
