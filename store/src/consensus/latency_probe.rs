//! Measures round trips to the other members and exchanges flush times with them, whether or not there is a leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use proto::raftpb::Frame;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Code;

use super::replica::Replica;
use crate::{env::Traffic, raft::network::CallKind, storage::wal::Flushes};

/// Between two probes of a member that responds.
pub(crate) const PROBE_EVERY: Duration = Duration::from_millis(500);
/// Between two probes of one that does not, and between two looks at the membership.
const RETRY: Duration = Duration::from_millis(250);
/// A disk that was slow is tried again when the log has been idle for so long.
const RETIME_AFTER: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of one probe.
pub(crate) struct Probed {
    pub(crate) round_trip: Duration,
    /// `None` from a member of an earlier version.
    pub(crate) flushes: Option<Flushes>,
}

impl Replica {
    /// Probes one member; `None` when it does not respond in time.
    pub(crate) async fn probe(&self, id: u64, limit: Duration) -> Option<Probed> {
        let mut client = self.peers.client(id, Traffic::Control).ok()?;
        let sent = Instant::now();
        let probe = Frame { kind: CallKind::Probe as u32, body: Bytes::new() };
        let flushes = match timeout(limit, client.call(probe)).await.ok()? {
            Ok(response) => serde_json::from_slice(&response.into_inner().body).ok(),
            Err(status) if status.code() == Code::Unimplemented => None,
            Err(_) => return None,
        };
        Some(Probed { round_trip: sent.elapsed(), flushes })
    }

    /// This member's recent flushes. Until the log has been flushed once, the flush that was timed at start stands in.
    pub(crate) fn flushes(&self) -> Flushes {
        self.wal.flushes(self.first_flush)
    }

    /// Whether this member has measured its latency to enough voters for a quorum.
    pub(super) fn has_measured_a_quorum(&self) -> bool {
        let voters: Vec<u64> = self.raft.voter_ids().collect();
        let is_measured = |id: &&u64| **id == self.id() || self.peers.latency.round_trip(**id).is_some();
        voters.iter().filter(is_measured).count() > voters.len() / 2
    }

    /// An idle log flushes about once a minute, so timeouts that a slow spell has lengthened would stay long.
    async fn retime_slow_disk(&self) {
        let Flushes { typical, pending, since_last, .. } = self.flushes();
        let is_idle = pending.is_zero() && since_last.is_some_and(|idle| idle >= RETIME_AFTER);
        if is_idle
            && typical > self.config.timing.heartbeat
            && let Err(error) = self.wal.probe().await
        {
            tracing::debug!(%error, "the log is closed");
        }
    }

    fn update_timeouts(&self) {
        let voters = self.raft.voter_ids().collect();
        self.peers.latency.update(&voters, self.flushes().typical, self.config.timing);
    }
}

/// Keeps one task for each other member, so that a silent one delays no other.
pub(crate) async fn run(weak: Weak<Replica>) {
    let mut tasks: BTreeMap<u64, DropGuard> = BTreeMap::new();
    let mut logged = None;
    loop {
        let Some(replica) = weak.upgrade() else { return };
        let others: BTreeSet<u64> = replica.nodes().into_keys().filter(|id| *id != replica.id()).collect();
        replica.peers.latency.track(&others);
        tasks.retain(|id, _| others.contains(id));
        for id in others {
            tasks.entry(id).or_insert_with(|| {
                let removed = CancellationToken::new();
                let probing = removed.clone().run_until_cancelled_owned(probe_member(Arc::downgrade(&replica), id));
                replica.spawn(async move {
                    probing.await;
                });
                removed.drop_guard()
            });
        }
        replica.update_timeouts();
        let election_timeout = replica.timing().election_max;
        let before = *logged.get_or_insert(replica.config.timing.election_max);
        if election_timeout >= before * 2 || election_timeout * 2 <= before {
            let delay = replica.peers.latency.delay();
            tracing::info!(?delay, ?election_timeout, "adjusted timeouts to the measured round trip and flush times");
            logged = Some(election_timeout);
        }
        replica.retime_slow_disk().await;
        drop(replica);
        sleep(RETRY).await;
    }
}

async fn probe_member(weak: Weak<Replica>, id: u64) {
    let mut is_connected = false;
    loop {
        let Some(replica) = weak.upgrade() else { return };
        let sent = Instant::now();
        let probed = replica.probe(id, replica.peers.latency.at_least(PROBE_TIMEOUT)).await;
        let was_connected = std::mem::replace(&mut is_connected, probed.is_some());
        let pause = match probed {
            // It may have waited for the TCP and TLS handshakes.
            Some(_) if !was_connected => continue,
            Some(Probed { round_trip, flushes }) => {
                let flush = flushes.map_or(Duration::ZERO, |flushes| flushes.typical);
                replica.peers.latency.record(id, round_trip, flush);
                replica.update_timeouts();
                PROBE_EVERY
            }
            None => RETRY,
        };
        drop(replica);
        sleep_until(sent + pause).await;
    }
}
