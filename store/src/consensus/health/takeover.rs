//! A healthy follower takes leadership from an impaired leader.
//!
//! It stands as if the leader had named it its successor, so the voters do not wait for the leader's lease. That needs no message
//! from the leader, whose link may be the trouble. It is an ordinary election otherwise, and no read relies on the lease. If the
//! follower's log is too short to win, its higher term still ends the leader's, and the impaired member gets no pre-vote.

use std::{sync::Weak, time::Duration};

use openraft::{raft::TransferLeaderRequest, rt::watch::WatchReceiver as _};
use tokio::time::Instant;

use super::{
    link::{Link, STUCK, WINDOW},
    verdict::Symptom,
};
use crate::{
    consensus::{proposals::TIMEOUT, replica::Replica},
    raft::type_config::Vote,
};

const TICK: Duration = Duration::from_millis(200);
/// The next in order waits this long for the one before.
const HEAD_START: Duration = Duration::from_millis(600);
/// A bad link may yet turn out to be a bad follower, for which the leader need not change.
const LINK_WAIT: Duration = Duration::from_millis(1200);
/// A leader that is impaired this soon after a takeover suffers from the load, as every leader would. It is tolerated until it has
/// been well for as long.
const TRIAL: Duration = Duration::from_secs(20);
/// Its machine may be the cause after all, so another member is tried after this time.
const TRY_AGAIN: Duration = Duration::from_mins(10);
/// After so long without a leader, an impaired one is better than none.
const LEADERLESS: Duration = Duration::from_secs(2);

impl Replica {
    /// Whether this member refuses the candidate its pre-vote.
    pub(crate) fn shuns(&self, candidate: u64) -> bool {
        !self.health.is_fit(candidate) && self.election.silence() < self.peers.latency.at_least(LEADERLESS)
    }
}

/// What a member remembers between two looks.
#[derive(Default)]
struct Takeover {
    /// The leader that is impaired, and since when.
    impaired: Option<(Vote, Instant)>,
    /// The applied index, and since when.
    applied: Option<(u64, Instant)>,
    /// The leader that this member tried to replace, and when.
    attempt: Option<(u64, Instant)>,
    tolerated: Option<Instant>,
}

/// For how long `seen` has held this value.
fn unchanged<T: PartialEq>(seen: &mut Option<(T, Instant)>, value: T) -> Duration {
    seen.take_if(|(before, _)| *before != value);
    seen.get_or_insert_with(|| (value, Instant::now())).1.elapsed()
}

impl Takeover {
    fn is_due(&mut self, replica: &Replica, vote: Vote) -> bool {
        let (health, leader) = (&replica.health, vote.leader_id.voted_for);
        let stands_still = unchanged(&mut self.applied, replica.applied.last().index) > TIMEOUT;
        if !vote.committed || health.is_fit(leader) {
            self.impaired = None;
            return false;
        }
        let (impaired_for, verdict) = (unchanged(&mut self.impaired, vote), health.verdict_on(leader));
        let must_go = verdict.is_some_and(|symptom| match symptom {
            Symptom::Clock { .. } => true,
            Symptom::Stuck if stands_still => true,
            _ => impaired_for > TRY_AGAIN,
        });
        if self.tolerates(replica, leader) && !must_go {
            return false;
        }
        if verdict.is_none() && health.state.lock().links.values().any(Link::may_be_stuck) {
            // This member's own link to the other end may be no better.
            return false;
        }
        let is_fit = |id: &u64| health.is_fit(*id) && !replica.is_tie_breaker(*id);
        let mut fit = (0..).zip(replica.voters_by_handicap().into_iter().filter(is_fit));
        let Some((rank, _)) = fit.find(|(_, id)| *id == replica.id()) else { return false };
        let wait = if verdict.is_some() { Duration::ZERO } else { LINK_WAIT };
        let is_able = !replica.election.is_retired() && !replica.lags_on_its_disk();
        is_able && impaired_for >= wait + HEAD_START.max(replica.timing().election_max) * rank
    }

    fn tolerates(&mut self, replica: &Replica, leader: u64) -> bool {
        let state = replica.health.state.lock();
        let mut reports = state.links.values().filter_map(Link::report).chain([&state.own]);
        let follows_takeover = reports.any(|report| report.deposed.is_some_and(|deposed| deposed != leader));
        self.tolerated = (follows_takeover || self.tolerated.is_some_and(|at| at.elapsed() < TRIAL)).then(Instant::now);
        self.tolerated.is_some()
    }
}

/// A deposed leader that stays impaired without a leader's load was the cause itself, which ends the trial early.
fn trial(deposed: Option<Symptom>) -> Duration {
    match deposed {
        Some(Symptom::Late | Symptom::Starved) => WINDOW + STUCK,
        Some(_) => STUCK * 3,
        None => TRIAL,
    }
}

/// Runs until the store ends.
pub(crate) async fn run(replica: Weak<Replica>) {
    let mut takeover = Takeover::default();
    loop {
        crate::polls::wait(TICK).await;
        let Some(replica) = replica.upgrade() else { return };
        let vote = replica.raft.server_metrics().borrow_watched().vote;
        takeover.attempt.take_if(|(deposed, at)| at.elapsed() > trial(replica.health.verdict_on(*deposed)));
        replica.health.state.lock().own.deposed = takeover.attempt.map(|(leader, _)| leader);
        if !takeover.is_due(&replica, vote) {
            continue;
        }
        tracing::warn!(leader = format!("{:016x}", vote.leader_id.voted_for), "the leader is impaired; taking over");
        takeover.attempt = Some((vote.leader_id.voted_for, Instant::now()));
        let standing = replica.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, replica.id(), None));
        if replica.peers.latency.clock.clone().scope(standing).await.is_err() {
            return;
        }
    }
}
