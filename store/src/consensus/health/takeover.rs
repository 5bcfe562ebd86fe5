//! A healthy follower takes leadership from a leader that is impaired, or under which writes have stopped.
//!
//! It stands as if the leader had named it its successor, so the voters do not wait for the leader's lease. That needs no message
//! from the leader, whose link may be the trouble. It is an ordinary election otherwise, and no read relies on the lease. A follower
//! whose log is too short to win leaves it to the next in order. If none stands, its higher term still ends the leader's, and the
//! impaired member gets no pre-vote.

use std::{sync::Weak, time::Duration};

use futures_util::future::join_all;
use openraft::{ServerState, raft::TransferLeaderRequest, rt::watch::WatchReceiver as _};
use tokio::time::{Instant, sleep};

use super::{
    link::{Link, WINDOW},
    stall::{Look, Stall},
    verdict::Symptom,
};
use crate::{consensus::replica::Replica, raft::type_config::Vote};

/// Between two looks, and the same while the leader is in doubt.
const TICK: Duration = Duration::from_millis(200);
const WAITING_TICK: Duration = Duration::from_millis(50);
/// The next in order waits this long for the one before.
const HEAD_START: Duration = Duration::from_millis(300);
/// How long a follower that has stood waits for votes, beyond what distance and disks explain, before it stands once more.
const VOTES_WAIT: Duration = Duration::from_millis(150);
/// A bad link may yet turn out to be a bad follower, for which the leader need not change.
const LINK_WAIT: Duration = Duration::from_millis(1200);
/// How long a new leader is kept although writes have stopped, or although it is impaired. Each further leader that does no
/// better is kept twice as long, since the cause is then likely to be the load.
const KEPT_STALLED: Duration = Duration::from_secs(2);
const KEPT_IMPAIRED: Duration = Duration::from_secs(20);
const DOUBLINGS_MAX: u32 = 5;
/// After so long without a leader, an impaired one is better than none.
const LEADERLESS: Duration = Duration::from_secs(2);

impl Replica {
    /// Whether this member refuses the candidate its pre-vote.
    pub(crate) fn shuns(&self, candidate: u64) -> bool {
        // Any other member is better than a leader under which writes have stopped, and may have the longest log.
        let stalled_under = self.health.state.lock().stalled_under;
        let is_unfit = stalled_under.map_or_else(|| !self.health.is_fit(candidate), |leader| leader == candidate);
        is_unfit && self.election.silence() < self.peers.latency.at_least(LEADERLESS)
    }

    /// The age of this member's oldest proposal, or of its probe on the leader's connection for entries.
    fn wait_for(&self, leader: u64) -> Duration {
        let probe = self.health.state.lock().links.get(&leader).map_or_default(Link::bulk_wait);

        // A proposal also waits for this member to apply what is committed, which is no fault of the leader.
        let committed = self.raft.data_metrics().borrow_watched().local_committed.map_or(0, |id| id.index);
        if committed > self.applied.last().index { probe } else { probe.max(self.proposals.oldest_age()) }
    }

    /// Whether a heartbeat or a probe's response is overdue from the leader, and from no member of a quorum without it.
    fn is_leader_late(&self, leader: u64) -> bool {
        let voters: Vec<u64> = self.raft.voter_ids().collect();
        let silence = self.election.silence().saturating_sub(self.timing().heartbeat);
        let state = self.health.state.lock();

        let is_late = state.links.get(&leader).is_some_and(|link| link.is_late() || link.is_overdue(silence));
        let others = voters.iter().filter(|id| **id != leader).filter_map(|id| state.links.get(id));
        is_late && others.filter(|link| !link.is_late()).count() + 1 > voters.len() / 2
    }

    /// The wait that the distance to the leader and this member's own disk explain. The disk may be shared.
    fn explained_wait(&self, leader: u64) -> Duration {
        let flushes = self.flushes();
        let distance = self.health.state.lock().links.get(&leader).map_or_default(Link::distance);
        (distance + flushes.typical) * 6 + flushes.worst.max(flushes.pending)
    }

    /// Whether writes have stopped for a quorum without the leader, whose links to this member carry large messages.
    fn has_stalled_quorum(&self, term: u64) -> bool {
        let voters: Vec<u64> = self.raft.voter_ids().collect();
        let state = self.health.state.lock();
        let agrees = |link: &&Link| {
            link.responds() && !link.may_be_stuck() && link.report().is_some_and(|it| it.stalled_in == Some(term))
        };
        let others = voters.iter().filter_map(|id| state.links.get(id)).filter(agrees);
        state.own.stalled_in == Some(term) && others.count() + 1 > voters.len() / 2
    }

    /// Whether a quorum without this member responds, and reports no stop of its writes.
    fn has_working_quorum(&self, term: u64) -> bool {
        let voters: Vec<u64> = self.raft.voter_ids().collect();
        let state = self.health.state.lock();
        let works = |link: &&Link| link.responds() && link.report().is_some_and(|it| it.stalled_in != Some(term));
        voters.iter().filter_map(|id| state.links.get(id)).filter(works).count() > voters.len() / 2
    }

    /// Whether so many followers have a longer log that the others are no quorum. A sick leader's entries arrive unevenly.
    async fn is_outlogged(&self, leader: u64) -> bool {
        let voters: Vec<u64> = self.raft.voter_ids().collect();
        let others = voters.iter().filter(|id| ![leader, self.id()].contains(id));
        let limit = |id| WAITING_TICK + self.health.with_link(id, |link| link.distance()) * 2;
        let probes = join_all(others.map(|id| self.probe(*id, limit(*id)))).await;

        let own = self.health_report().last_index;
        let longer = probes.iter().flatten().filter(|probed| probed.report.last_index > own).count();
        let supporters = voters.len().saturating_sub(longer + 1);
        longer > 0 && supporters <= voters.len() / 2
    }

    /// Stands against the leader with this vote. `None` if Raft has stopped.
    async fn take_over(&self, vote: Vote) -> Option<()> {
        let leader = vote.leader_id.voted_for;
        let standing = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, self.id(), None));
        self.peers.latency.clock.clone().scope(standing).await.ok()?.ok();

        // An entry that arrives at the last moment can make two followers stand in one term. The election timer would resolve that
        // late, since the sick leader's round trips have lengthened it.
        sleep(VOTES_WAIT + self.explained_wait(leader)).await;
        let is_candidate = || self.raft.server_metrics().borrow_watched().state == ServerState::Candidate;
        if is_candidate() && !self.is_outlogged(leader).await && is_candidate() {
            self.raft.trigger().elect(true).await.ok()?;
        }
        Some(())
    }
}

/// Each successor has two turns to stand, and all first turns come before the second ones.
#[derive(PartialEq)]
enum Turn {
    /// It stands if its log can win.
    First,
    /// It stands in any case.
    Second,
}

/// The time in which one member has led, as this one has seen it.
struct Tenure {
    vote: Vote,
    began: Instant,
    /// How many leaders have been replaced since one was well for a while.
    replaced: u32,
    /// When the leader was last in trouble.
    troubled: Instant,
    /// Since when it should be replaced.
    due: Option<Instant>,
}

impl Tenure {
    fn after(previous: Option<Self>, vote: Vote) -> Self {
        let now = Instant::now();
        let replaced = previous.map_or(0, |previous| previous.replaced + 1);
        Self { vote, began: now, replaced, troubled: now, due: None }
    }

    fn has_outlasted(&self, first: Duration) -> bool {
        let doublings = self.replaced.checked_sub(1);
        doublings.is_none_or(|doublings| self.began.elapsed() >= first * (1 << doublings.min(DOUBLINGS_MAX)))
    }

    /// `None` unless this member should stand now.
    fn turn(&mut self, replica: &Replica) -> Option<Turn> {
        let health = &replica.health;
        let leader = self.vote.leader_id.voted_for;
        let is_stalled = replica.has_stalled_quorum(self.vote.leader_id.term);
        let is_impaired = !health.is_fit(leader);
        if is_stalled || is_impaired {
            self.troubled = Instant::now();
        } else if self.troubled.elapsed() > WINDOW {
            self.replaced = 0;
        }

        let verdict = health.verdict_on(leader);
        let is_due = is_stalled && self.has_outlasted(KEPT_STALLED)
            || is_impaired && self.has_outlasted(KEPT_IMPAIRED)
            || matches!(verdict, Some(Symptom::Clock { .. }));
        self.due = is_due.then(|| self.due.unwrap_or_else(Instant::now));
        let due = self.due?;

        let is_only_link = !is_stalled && verdict.is_none();
        if is_only_link && health.state.lock().links.values().any(Link::may_be_stuck) {
            // This member's own link to the other end may be no better.
            return None;
        }
        let may_lead = |id: &u64| *id != leader && health.is_fit(*id) && !replica.is_tie_breaker(*id);
        let successors = Vec::from_iter(replica.voters_by_handicap().into_iter().filter(may_lead));
        let rank = successors.iter().position(|id| *id == replica.id())?;
        if replica.election.is_retired() || replica.lags_on_its_disk() {
            return None;
        }

        let wait = if is_only_link { LINK_WAIT } else { Duration::ZERO };
        let step = HEAD_START.max(replica.timing().election_max);
        let has_come = |place: usize| due.elapsed() >= wait + step * u32::try_from(place).unwrap_or(0);
        if has_come(rank + successors.len()) { Some(Turn::Second) } else { has_come(rank).then_some(Turn::First) }
    }
}

/// Runs until the store ends.
pub(crate) async fn run(replica: Weak<Replica>) {
    let mut latest: Option<Tenure> = None;
    let mut stall = Stall::default();
    let mut rest = TICK;
    loop {
        crate::polls::wait(rest).await;
        let Some(replica) = replica.upgrade() else { return };
        let vote = replica.raft.server_metrics().borrow_watched().vote;
        if !vote.committed {
            continue;
        }
        let previous = latest.take_if(|tenure| tenure.vote != vote);
        if previous.is_some() {
            stall.forget_leader();
        }
        let tenure = latest.get_or_insert_with(|| Tenure::after(previous, vote));

        let leader = vote.leader_id.voted_for;
        let waited = if leader == replica.id() { Duration::ZERO } else { replica.wait_for(leader) };
        stall.look(&Look {
            rest,
            oldest_request: waited.min(tenure.began.elapsed()),
            is_leader_late: replica.is_leader_late(leader),
            log_bytes: replica.wal.retained_bytes(),
        });
        let suspicion = waited.max(stall.lateness());
        rest = if suspicion > WAITING_TICK || tenure.due.is_some() { WAITING_TICK } else { TICK };

        let explained = replica.explained_wait(leader);
        let has_stopped = stall.has_stopped(explained);
        replica.health.note_wait(suspicion, has_stopped.then_some(vote));
        let is_cut_off = stall.is_cut_off(explained) && replica.has_working_quorum(vote.leader_id.term);
        replica.health.state.lock().is_cut_off = is_cut_off;

        let Some(turn) = tenure.turn(&replica) else { continue };
        if turn == Turn::First && replica.is_outlogged(leader).await {
            continue;
        }

        tracing::warn!(leader = format!("{leader:016x}"), has_stopped, "the leader is impaired; taking over");
        if replica.take_over(vote).await.is_none() {
            return;
        }
    }
}
