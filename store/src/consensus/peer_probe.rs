//! Announces this member's address.
//!
//! Every member probes every other one now and then, and says where it is. So members that have moved are found even when nobody
//! leads, and a new one that was added at a wrong address is found at all.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use openraft::rt::watch::WatchReceiver as _;
use proto::raftpb::Frame;
use tokio::time::{Instant, timeout};

use crate::{consensus::replica::Replica, env::Traffic, raft::network::CallKind};

/// How often members probe each other.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Probes all members until the store ends.
pub(crate) async fn run(replica: Weak<Replica>) {
    let mut ticks = crate::polls::every(PROBE_INTERVAL);
    loop {
        ticks.tick().await;
        let Some(replica) = replica.upgrade() else { return };
        let mut others: BTreeSet<u64> = replica.nodes().into_keys().collect();
        if others.is_empty() {
            others.extend(replica.peers.introduced());
        }
        others.remove(&replica.id());
        let here = bytes::Bytes::from(replica.config.peer_url.clone());
        let probes = others.into_iter().map(|id| {
            let client = replica.client(id, Traffic::Control);
            let hello = Frame { kind: CallKind::Hello as u32, body: here.clone() };
            let limit = replica.peers.latency.at_least(PROBE_INTERVAL);
            let rtt_samples = &replica.peers.rtt_samples;
            async move {
                let Some(mut client) = client else { return };
                let begun = Instant::now();
                // Who does not answer now is probed again; who needs an answer asks by itself.
                let answered = matches!(timeout(limit, client.call(hello)).await, Ok(Ok(_)));
                rtt_samples.note(id, answered.then(|| begun.elapsed()));
            }
        });
        futures_util::future::join_all(probes).await;
    }
}

/// See [`crate::Store::look_for`].
pub(crate) async fn look_for(replica: Arc<Replica>, moved: BTreeMap<String, String>) {
    let mut metrics = replica.raft.server_metrics();
    while replica.nodes().is_empty() {
        if metrics.changed().await.is_err() {
            return;
        }
    }
    let nodes = replica.nodes();
    for (name, url) in moved {
        match nodes.iter().find(|(_, info)| info.name == name) {
            Some((id, info)) => {
                replica.peers.learn(*id, info);
                replica.peers.hear(*id, &url);
            }
            None => tracing::warn!(name, "no member of this name is known here"),
        }
    }
}
