//! Which members and links respond, but do not keep up with their work (docs/decisions/0139).
//!
//! A member compares its own [`link`]s with each other, and complains of those that stand out. The responses to probes carry the
//! complaints, so all members reach about the same [`verdict`]. An impaired member withdraws, and loses its leadership by a
//! [`takeover`]. Only liveness depends on any of this.

pub(super) mod link;
mod placement;
mod stall;
pub(crate) mod takeover;
pub(crate) mod verdict;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{OnceLock, Weak},
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use self::{
    link::{LATE_MIN, Link, Recent},
    verdict::{Impairment, Report, Symptom},
};
use super::{proposals::TIMEOUT, replica::Replica};
use crate::{raft::type_config::Vote, storage::wal::SLOW_FLUSH};

/// How often a member makes a linearizable read of its own, and how long that may take.
const READ_EVERY: Duration = Duration::from_secs(1);
const READ_MAX: Duration = Duration::from_secs(2);
/// Clocks that differ by more seconds than this disagree.
const SKEW_MAX: u64 = 30;
/// A timer that fires so late has waited for the CPU.
const OVERSLEPT: Duration = Duration::from_millis(60);

/// What one member knows of the health of all.
#[derive(Default)]
pub(crate) struct Health {
    state: Mutex<State>,
    pub(crate) wall_clock: OnceLock<Box<dyn Fn() -> SystemTime + Send + Sync>>,
}

#[derive(Default)]
struct State {
    links: BTreeMap<u64, Link>,
    own: Report,
    impairments: Vec<Impairment>,
    /// The voters that are far from a quorum.
    far: BTreeSet<u64>,
    /// How long this member has been waiting for the leader.
    waited: Duration,
    /// The leader under which its writes have stopped, until there is a new one.
    stalled_under: Option<u64>,
    /// Whether its writes have stopped, and those of the others go on.
    is_cut_off: bool,
    overslept: Recent,
    /// When the last read began that succeeded.
    read: Option<Instant>,
    quorum_since: Option<Instant>,
}

impl State {
    /// Judges each link by those to the best quorum without its member. So a member whose own machine is slow complains of nobody.
    fn complaints(&mut self, voters: &BTreeSet<u64>, time: Option<i64>) -> Vec<(u64, Symptom)> {
        let skew = |link: &Link| Some(link.time()?.saturating_sub(time?)).filter(|it| it.unsigned_abs() > SKEW_MAX);
        let responsive = || self.links.iter().filter(|(id, link)| voters.contains(id) && link.responds());
        let needed = (voters.len() / 2).max(1);
        let is_on_time = responsive().filter(|(_, it)| it.time().is_some() && skew(it).is_none()).count() >= needed;
        let usual_beside = |(id, link): (&u64, &Link)| {
            let others = responsive().filter(|(other, _)| *other != id);
            let mut ranked = Vec::from_iter(others.map(|(_, other)| other.lateness_beside(link)));
            ranked.sort_unstable();
            ranked.get(needed - 1).copied()
        };
        let usual = Vec::from_iter(self.links.iter().map(usual_beside));

        let complaints = self.links.iter_mut().zip(usual).filter_map(|((id, link), usual)| {
            let slow = link.symptom(usual);
            let clock = skew(link).filter(|_| is_on_time).map(|ahead_seconds| Symptom::Clock { ahead_seconds });
            Some((*id, clock.or(slow)?))
        });
        complaints.collect()
    }
}

impl Health {
    pub(super) fn with_link<T>(&self, id: u64, change: impl FnOnce(&mut Link) -> T) -> T {
        change(self.state.lock().links.entry(id).or_default())
    }

    /// Keeps the links to these members only.
    pub(super) fn track(&self, members: &BTreeSet<u64>) {
        self.state.lock().links.retain(|id, _| members.contains(id));
    }

    /// Whether a link needs a closer look. Then all are probed more often, so that they can be compared.
    pub(super) fn is_in_doubt(&self) -> bool {
        let state = self.state.lock();
        state.waited > stall::STALLED / 4 || state.links.values().any(Link::is_in_doubt)
    }

    /// Records how long this member has been waiting for the leader, and the leader's vote if writes have stopped.
    fn note_wait(&self, waited: Duration, stalled: Option<Vote>) {
        let mut state = self.state.lock();
        state.waited = waited;
        state.stalled_under = stalled.map(|vote| vote.leader_id.voted_for);
        state.own.stalled_in = stalled.map(|vote| vote.leader_id.term);
    }

    /// A timer has fired this much too late.
    pub(super) fn woke(&self, late: Duration) {
        if late > OVERSLEPT {
            self.state.lock().overslept.add(late);
        }
    }

    pub(crate) fn impairments(&self) -> Vec<Impairment> {
        self.state.lock().impairments.clone()
    }

    /// What a majority says of the member.
    pub(crate) fn verdict_on(&self, id: u64) -> Option<Symptom> {
        let state = self.state.lock();
        state.impairments.iter().find(|it| it.peer.is_none() && it.hinders(id)).map(|it| it.symptom)
    }

    /// Whether the others find nothing wrong with the member and its links.
    pub(crate) fn is_fit(&self, id: u64) -> bool {
        !self.state.lock().impairments.iter().any(|it| it.hinders(id))
    }

    /// The wall clock in Unix seconds, if the store has been given one.
    fn time(&self) -> Option<i64> {
        let since_epoch = self.wall_clock.get()?().duration_since(SystemTime::UNIX_EPOCH);
        since_epoch.unwrap_or_default().as_secs().try_into().ok()
    }
}

impl Replica {
    /// What this member tells one that probes it.
    pub(super) fn health_report(&self) -> Report {
        let (run, time) = (self.proposals.session, self.health.time());
        let last_index = self.wal.last().map(|last| last.index);
        Report { run, time, last_index, ..self.health.state.lock().own.clone() }
    }

    /// Brings this member's complaints and the verdict up to date.
    pub(super) fn judge_health(&self) {
        let (voters, time) = (self.raft.voter_ids().collect(), self.health.time());
        let (has_quorum, symptom) = (*self.peers.quorum.subscribe().borrow(), self.own_symptom());
        let quorum_round_trip = self.peers.latency.quorum_round_trip(&voters);
        let state = &mut *self.health.state.lock();
        state.own.quorum_round_trip = quorum_round_trip;
        state.far = state.far_voters(self.id(), &voters);
        state.quorum_since = has_quorum.then(|| state.quorum_since.unwrap_or_else(Instant::now));
        // Nobody can read without a quorum, or in its first moment.
        let could_read = state.quorum_since.is_some_and(|since| since.elapsed() > READ_MAX);
        state.own.symptom = symptom.filter(|symptom| could_read || *symptom != Symptom::Behind);
        state.own.is_starved = state.overslept.count() >= LATE_MIN;
        state.own.complaints = state.complaints(&voters, time);
        let others = state.links.iter().filter_map(|(id, link)| Some((*id, link.report()?)));
        let now = verdict::of(&others.chain([(self.id(), &state.own)]).collect(), &voters);
        log_changes(&state.impairments, &now);
        state.impairments = now;
    }

    /// See [`crate::Store::withdrawal`].
    pub(crate) fn withdrawal(&self) -> Option<Symptom> {
        // As long as a slow member leads, no other one is faster.
        let leads = self.leads();
        let verdict = self.health.verdict_on(self.id());
        verdict.filter(|symptom| !leads || matches!(symptom, Symptom::Clock { .. })).or_else(|| self.own_symptom())
    }

    /// See [`crate::Store::lags_on_its_disk`].
    pub(crate) fn lags_on_its_disk(&self) -> bool {
        self.wal.is_stalled() && self.peers.latency.fastest_flush().is_some_and(|flush| flush * 4 <= SLOW_FLUSH)
    }

    fn own_symptom(&self) -> Option<Symptom> {
        if self.lags_on_its_disk() {
            return Some(Symptom::SlowDisk);
        }
        let limit = READ_EVERY + self.peers.latency.at_least(READ_MAX);
        let state = self.health.state.lock();
        (state.is_cut_off || state.read.is_none_or(|begun| begun.elapsed() > limit)).then_some(Symptom::Behind)
    }
}

fn log_changes(before: &[Impairment], now: &[Impairment]) {
    for (these, those, change) in [(now, before, "begins"), (before, now, "ends")] {
        for it in these.iter().filter(|it| !those.iter().any(|that| (that.member, that.peer) == (it.member, it.peer))) {
            let (member, peer) = (format!("{:016x}", it.member), it.peer.map(|peer| format!("{peer:016x}")));
            tracing::warn!(member, peer, symptom = it.symptom.name(), "an impairment {change}");
        }
    }
}

/// Reads as a client would, for as long as the store runs.
pub(crate) async fn keep_reading(replica: Weak<Replica>) {
    while let Some(replica) = replica.upgrade() {
        if replica.peers.quorum.subscribe().wait_for(|present| *present).await.is_err() {
            return;
        }
        let begun = Instant::now();
        if replica.read_barrier(TIMEOUT).await.is_ok() {
            replica.health.state.lock().read = Some(begun);
        }
        drop(replica);
        sleep_until(crate::polls::due_after(begun, READ_EVERY)).await;
    }
}
