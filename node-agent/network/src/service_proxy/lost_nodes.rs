//! Ends the TCP connections with the pods of a lost node at both ends. Otherwise a database's clients would wait for minutes.
//!
//! The end on this node is reset at the leader's verdict. The other end learns of that with its node's first reply, before Services
//! use that node again. So a server releases the connection's locks, and hands it no more work.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use super::reset::{self, Connections};
use crate::network::PodNetwork;
use crate::network::observations::LostNode;
use crate::network::peer_health::Reach;
use crate::tasks::blocking;

/// Each step is repeated, because the kernel rations the acknowledgements that it relies on.
const ROUNDS: u32 = 3;
/// A round searches the kernel's whole table of connections, so all nodes that are lost within this time share one.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The progress with one lost node.
#[derive(Default)]
struct Outage {
    /// Those that were reset here.
    connections: Connections,
    resets: u32,
    notifications: u32,
}

type Outages = BTreeMap<LostNode, Outage>;

/// Runs until it is dropped. A lost node that this one still reaches keeps its connections.
pub(crate) async fn run(table: &str, network: &PodNetwork) {
    let mut health = network.peer_health();
    let mut outages = Outages::new();
    loop {
        let peers = health.borrow_and_update().clone();
        let is_silent = |node: &LostNode| peers.get(node.name()).is_some_and(|it| it.reach == Reach::Silent);
        let is_lost = |node: &LostNode| peers.get(node.name()).is_some_and(|it| it.verdict.is_some());
        outages.retain(|node, outage| is_silent(node) || outage.notifications < ROUNDS);
        for node in peers.values().filter_map(|it| it.verdict.as_ref()).filter(|node| is_silent(node)) {
            outages.entry(node.clone()).or_default();
        }

        let (mut away, mut back): (Vec<_>, Vec<_>) = outages.iter_mut().partition(|(node, _)| is_silent(node));
        away.retain(|(node, outage)| outage.resets < ROUNDS && is_lost(node));
        if away.is_empty() && back.is_empty() {
            health.changed().await.ok();
            continue;
        }

        notify_far_ends(&mut back).await;
        reset_near_ends(table, network, &mut away).await;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

async fn reset_near_ends(table: &str, network: &PodNetwork, away: &mut [(&LostNode, &mut Outage)]) {
    let mut ranges = BTreeMap::new();
    for (node, _) in away.iter() {
        let own = network.ranges_of(|name| name == node.name());
        ranges.extend(own.into_iter().map(|(range, _)| (range, (*node).clone())));
    }
    let table = table.to_owned();
    let mut found = attempt(move || reset::reset_ranges(&table, &ranges)).await;

    for (node, outage) in away {
        let connections = found.remove(*node).unwrap_or_default();
        if outage.resets == 0 {
            tracing::info!(node = node.name(), count = connections.len(), "reset the connections with a lost node");
        }
        outage.resets = if connections.is_empty() { ROUNDS } else { outage.resets + 1 };
        outage.connections.extend(connections);
        outage.notifications = 0;
    }
}

async fn notify_far_ends(back: &mut [(&LostNode, &mut Outage)]) {
    let mut all = Connections::new();
    let mut fresh = Connections::new();
    for (_, outage) in back {
        all.extend(&outage.connections);
        if outage.notifications == 0 {
            fresh.extend(&outage.connections);
        }
        outage.notifications += 1;
        // The node may be lost again before this outage is forgotten.
        outage.resets = 0;
    }
    attempt(move || reset::forget(&fresh).and_then(|()| reset::notify_far_ends(&all))).await;
}

/// Runs a blocking step, and logs its failure.
async fn attempt<T: Default + Send + 'static>(step: impl FnOnce() -> io::Result<T> + Send + 'static) -> T {
    blocking(step).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot reset the connections with a lost node, so they have to time out");
        T::default()
    })
}
