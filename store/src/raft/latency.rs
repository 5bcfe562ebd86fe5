//! Measured latency to the other members, and the timeouts that follow from it (docs/decisions/0042).
//!
//! A member's *delay* is a round trip to it plus a flush of the log: the time to get one message acknowledged. [`Timing`] assumes
//! that a delay fits in a heartbeat interval. When it does not, the election timeouts grow by the same factor.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::clock::Clock;
use crate::config::Timing;

/// A member's round trip time is the median of so many probes, so that one pause does not change it.
const SAMPLES: usize = 5;
/// Measurements of a member that has not responded for this long no longer count.
const STALE: Duration = Duration::from_secs(10);
/// Timeouts stop growing at this delay.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// A request to another member may take so many delays: it may open a stream, and wait for a round of heartbeats there.
const DELAYS_PER_REQUEST: u32 = 6;

/// The measurements of one member; clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latency {
    state: Arc<Mutex<State>>,
    /// Slowed down with the timeouts.
    pub(crate) clock: Clock,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<u64, Peer>,
    /// The delay within which a quorum responds, even after the loss of one more voter.
    quorum: Duration,
    /// The delay of the slowest member.
    slowest: Duration,
}

#[derive(Debug)]
struct Peer {
    round_trips: VecDeque<Duration>,
    /// Its typical flush, as it reported.
    flush: Duration,
    /// Its last response, or the first attempt to reach it.
    heard: Instant,
}

impl Peer {
    fn new() -> Self {
        Self { round_trips: VecDeque::new(), flush: Duration::ZERO, heard: Instant::now() }
    }

    fn round_trip(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.round_trips.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied().filter(|_| self.heard.elapsed() < STALE)
    }
}

impl Latency {
    /// Keeps measurements of exactly these members.
    pub(crate) fn track(&self, members: &BTreeSet<u64>) {
        let mut state = self.state.lock();
        state.peers.retain(|id, _| members.contains(id));
        for id in members {
            state.peers.entry(*id).or_insert_with(Peer::new);
        }
    }

    /// A member responded after `round_trip`, and reported its typical flush time.
    pub(crate) fn record(&self, id: u64, round_trip: Duration, flush: Duration) {
        let mut state = self.state.lock();
        let Some(peer) = state.peers.get_mut(&id) else { return };
        if peer.heard.elapsed() >= STALE {
            peer.round_trips.clear();
        } else if peer.round_trips.len() == SAMPLES {
            peer.round_trips.pop_front();
        }
        peer.round_trips.push_back(round_trip);
        (peer.flush, peer.heard) = (flush, Instant::now());
    }

    /// Derives the timeouts from the measurements. `voters` may include this member; `flush` is its own typical flush time.
    pub(crate) fn update(&self, voters: &BTreeSet<u64>, flush: Duration, configured: Timing) {
        let mut state = self.state.lock();
        let delay = |peer: &Peer| Some((peer.round_trip()? + peer.flush.max(flush)).min(DELAY_MAX));
        let mut delays: Vec<_> = voters.iter().filter_map(|id| delay(state.peers.get(id)?)).collect();
        delays.sort_unstable();
        // A quorum takes `voters / 2` others, and any one of them may be the next to fail.
        state.quorum = delays.get(voters.len() / 2).or(delays.last()).copied().unwrap_or_default();
        state.slowest = state.peers.values().filter_map(delay).max().unwrap_or_default();
        self.clock.slow_down(factor(state.quorum, configured));
    }

    /// The time within which a quorum acknowledges a message; zero before the first measurement.
    pub(crate) fn delay(&self) -> Duration {
        self.state.lock().quorum
    }

    /// The configured timing, with election timeouts that fit the measurements.
    pub(crate) fn timing(&self, configured: Timing) -> Timing {
        let factor = factor(self.delay(), configured);
        Timing {
            election_min: configured.election_min.mul_f64(factor),
            election_max: configured.election_max.mul_f64(factor),
            ..configured
        }
    }

    /// A timeout for a request to another member: `on_a_lan`, or longer where members are slow.
    pub(crate) fn at_least(&self, on_a_lan: Duration) -> Duration {
        on_a_lan.max(self.state.lock().slowest * DELAYS_PER_REQUEST)
    }

    /// The member's round trip time, if it has responded lately.
    pub(crate) fn round_trip(&self, id: u64) -> Option<Duration> {
        self.state.lock().peers.get(&id)?.round_trip()
    }

    /// The shortest recent round trip in which this voter reaches a majority of `voters`. Load seldom lengthens the shortest.
    pub(crate) fn quorum_round_trip(&self, voters: &BTreeSet<u64>) -> Option<Duration> {
        let state = self.state.lock();
        let peers = voters.iter().filter_map(|id| state.peers.get(id)).filter(|peer| peer.heard.elapsed() < STALE);
        let mut round_trips: Vec<Duration> = peers.filter_map(|peer| peer.round_trips.iter().min().copied()).collect();
        round_trips.sort_unstable();
        round_trips.get((voters.len() / 2).checked_sub(1)?).copied()
    }

    /// The typical flush of the other member whose disk is fastest, among those that have responded lately.
    pub(crate) fn fastest_flush(&self) -> Option<Duration> {
        self.state.lock().peers.values().filter(|peer| peer.round_trip().is_some()).map(|peer| peer.flush).min()
    }

    /// How long the member has not responded to probes; `None` before the first is sent.
    pub(crate) fn silence(&self, id: u64) -> Option<Duration> {
        Some(self.state.lock().peers.get(&id)?.heard.elapsed())
    }
}

fn factor(delay: Duration, configured: Timing) -> f64 {
    delay.div_duration_f64(configured.heartbeat.max(Duration::from_millis(1))).max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Member 0's measurements of voters 1, 2, ..., each with these round trips.
    fn measured(round_trips: &[&[u64]], flush: u64) -> Latency {
        let (latency, voters) = (Latency::default(), (0..=round_trips.len() as u64).collect::<BTreeSet<_>>());
        latency.track(&voters);
        for (id, samples) in (1..).zip(round_trips) {
            for sample in *samples {
                latency.record(id, ms(*sample), ms(2));
            }
        }
        latency.update(&voters, ms(flush), Timing::default());
        latency
    }

    #[tokio::test(start_paused = true)]
    async fn the_election_timeout_is_five_delays_but_no_less_than_configured() {
        let cases: [(&[&[u64]], u64, u64, &str); 9] = [
            (&[&[1], &[1]], 5, 200, "a LAN"),
            (&[&[], &[]], 5, 200, "nothing measured"),
            (&[&[1, 1, 900, 1, 900], &[1]], 5, 200, "pauses are no delay"),
            (&[&[1, 1, 1, 1, 150, 150, 150], &[1]], 10, 800, "the network became slow"),
            (&[&[150, 150, 150, 1, 1, 1], &[1]], 10, 200, "and fast again"),
            (&[&[1], &[1]], 119, 600, "a slow disk"),
            (&[&[1], &[1], &[1], &[150]], 10, 200, "one distant voter of five is not needed"),
            (&[&[1], &[1], &[150], &[150]], 10, 800, "one of two is, after a failure"),
            (&[&[9000], &[1]], 5, 5000, "the upper bound"),
        ];
        for (round_trips, flush, expected, what) in cases {
            assert_eq!(measured(round_trips, flush).timing(Timing::default()).election_max, ms(expected), "{what}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_is_gone_no_longer_lengthens_timeouts() {
        let latency = measured(&[&[1], &[298]], 2);
        assert_eq!(latency.at_least(ms(1000)), ms(1800));
        tokio::time::sleep(STALE).await;
        latency.record(1, ms(1), ms(2));
        latency.update(&[0, 1, 2].into(), ms(2), Timing::default());
        assert_eq!((latency.timing(Timing::default()), latency.at_least(ms(1000))), (Timing::default(), ms(1000)));
        assert_eq!((latency.silence(1), latency.silence(2)), (Some(Duration::ZERO), Some(STALE)));
    }
}
