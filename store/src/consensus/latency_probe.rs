//! Measures round trips to the other members and exchanges flush times and health reports with them, whether or not there is a leader.
//!
//! Both connections are probed. That also keeps them open, so that votes and entries need not wait for handshakes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
    time::Duration,
};

use bytes::Bytes;
use proto::raftpb::Frame;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    health::{link::Link, verdict::Report},
    replica::Replica,
};
use crate::{env::Traffic, polls, raft::network::CallKind, storage::wal::Flushes};

/// On a busy machine the timeouts change every second, and would crowd all else out of the log.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// Between two probes of a member that responds.
pub(crate) const PROBE_EVERY: Duration = Duration::from_millis(500);
/// The same while a link is in doubt. The connection for entries is probed half as often.
const IN_DOUBT_EVERY: Duration = Duration::from_millis(100);
/// Between two probes of one that does not, and between two looks at the membership.
const RETRY: Duration = Duration::from_millis(250);
/// A disk that was slow is tried again when the log has been idle for so long.
const RETIME_AFTER: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a probe carries each way on the connection for entries: more than one full packet.
static LOAD: [u8; 2000] = [0; 2000];

/// The response to a probe without a load, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeResponse {
    #[serde(flatten)]
    flushes: Flushes,
    report: Report,
}

/// The result of one probe.
pub(crate) struct Probed {
    pub(crate) round_trip: Duration,
    pub(crate) flushes: Flushes,
    pub(crate) report: Report,
}

impl Replica {
    /// Probes one member; `None` when it does not respond in time.
    pub(crate) async fn probe(&self, id: u64, limit: Duration) -> Option<Probed> {
        let mut client = self.peers.client(id, Traffic::Control).ok()?;
        let sent = Instant::now();
        let probe = Frame { kind: CallKind::Probe as u32, body: Bytes::new() };
        let response = timeout(limit, client.call(probe)).await.ok()?.ok()?;
        let ProbeResponse { flushes, report } = serde_json::from_slice(&response.into_inner().body).ok()?;
        Some(Probed { round_trip: sent.elapsed(), flushes, report })
    }

    pub(crate) fn probe_response(&self) -> ProbeResponse {
        ProbeResponse { flushes: self.flushes(), report: self.health_report() }
    }

    fn probe_interval(&self) -> Duration {
        if self.health.is_in_doubt() { IN_DOUBT_EVERY } else { PROBE_EVERY }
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

    /// Draws the conclusions from the probes so far. No election waits for an impaired member.
    fn evaluate_probes(&self) {
        self.judge_health();
        let voters = self.raft.voter_ids().filter(|id| self.health.verdict_on(*id).is_none()).collect();
        self.peers.latency.update(&voters, self.flushes().typical, self.config.timing);
    }
}

/// Keeps one task for each other member, so that a silent one delays no other.
pub(crate) async fn run(weak: Weak<Replica>) {
    let mut tasks: BTreeMap<u64, DropGuard> = BTreeMap::new();
    let (mut logged, mut quiet_until) = (None, Instant::now());
    loop {
        let Some(replica) = weak.upgrade() else { return };
        let others: BTreeSet<u64> = replica.nodes().into_keys().filter(|id| *id != replica.id()).collect();
        replica.peers.latency.track(&others);
        replica.health.track(&others);
        tasks.retain(|id, _| others.contains(id));
        for id in others {
            tasks.entry(id).or_insert_with(|| {
                let removed = CancellationToken::new();
                let both =
                    futures_util::future::join(probe_member(weak.clone(), id), probe_with_load(weak.clone(), id));
                let probing = removed.clone().run_until_cancelled_owned(both);
                replica.spawn(async move {
                    probing.await;
                });
                removed.drop_guard()
            });
        }
        replica.evaluate_probes();
        let election_timeout = replica.timing().election_max;
        let before = *logged.get_or_insert(replica.config.timing.election_max);
        if (election_timeout >= before * 2 || election_timeout * 2 <= before) && Instant::now() >= quiet_until {
            let delay = replica.peers.latency.delay();
            tracing::info!(?delay, ?election_timeout, "adjusted timeouts to the measured round trip and flush times");
            (logged, quiet_until) = (Some(election_timeout), Instant::now() + LOG_EVERY);
        }
        replica.retime_slow_disk().await;
        drop(replica);
        polls::wait(RETRY).await;
    }
}

async fn probe_member(weak: Weak<Replica>, id: u64) {
    let mut is_connected = false;
    loop {
        let Some(replica) = weak.upgrade() else { return };
        let sent = Instant::now();
        replica.health.with_link(id, |link| link.sent(Traffic::Control));
        let probed = replica.probe(id, replica.peers.latency.at_least(PROBE_TIMEOUT)).await;
        let was_connected = std::mem::replace(&mut is_connected, probed.is_some());
        let pause = match probed {
            // It may have waited for the TCP and TLS handshakes.
            Some(_) if !was_connected => continue,
            Some(Probed { round_trip, flushes, report }) => {
                replica.health.with_link(id, |link| link.reported(report, round_trip));
                replica.peers.latency.record(id, round_trip, flushes.typical);
                replica.evaluate_probes();
                replica.probe_interval()
            }
            None => RETRY,
        };
        drop(replica);
        sleep_until(polls::due_after(sent, pause)).await;
    }
}

/// This probe shares the fate of entries and proposals: it queues behind them, and fails when their connection stalls.
async fn probe_with_load(weak: Weak<Replica>, id: u64) {
    let mut load_due = Instant::now();
    while let Some(replica) = weak.upgrade() {
        let (sent, mut pause) = (Instant::now(), RETRY);
        replica.health.with_link(id, |link| link.sent(Traffic::Bulk));
        // The further probes of a link in doubt are small, or they would congest a narrow one.
        let is_loaded = sent >= load_due;
        let load = if is_loaded { &LOAD[..] } else { &LOAD[..1] };
        let probe = Frame { kind: CallKind::Probe as u32, body: Bytes::from_static(load) };
        if let Ok(mut client) = replica.peers.client(id, Traffic::Bulk)
            && client.call(probe).await.is_ok()
        {
            replica.health.with_link(id, Link::echoed);
            // Only this probe tells a follower without clients that writes have stopped.
            let load_every = if replica.leader() == Some(id) { PROBE_EVERY } else { PROBE_EVERY * 2 };
            pause = load_every.min(replica.probe_interval() * 2);
            if is_loaded {
                load_due = polls::due_after(sent, load_every);
            }
        }
        drop(replica);
        sleep_until(polls::due_after(sent, pause)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_times_stand_beside_the_report() {
        let time = Duration::from_millis(3);
        let flushes = Flushes { typical: time, worst: time, pending: time, since_last: None };
        let json = serde_json::to_vec(&ProbeResponse { flushes, report: Report::default() }).unwrap();
        assert_eq!(serde_json::from_slice::<Flushes>(&json).unwrap(), flushes);
        assert_eq!(serde_json::from_slice::<ProbeResponse>(&json).unwrap().flushes, flushes);
    }
}
