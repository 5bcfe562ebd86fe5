//! The election timer.
//!
//! openraft's own timer waits for the leader's lease and a random time. This one knows more. The order of the members decides
//! who goes first, so that two do not split the vote. How long silence must last follows from how regularly the leader was
//! heard: on a machine that is short of CPU time, late heartbeats are no reason to change the leader. And silence is
//! counted in the time in which this member itself was awake: where processes wait long for their turn, a member that was asleep
//! cannot tell who was late. A lost connection to the leader is a reason: then only the lease is waited for. Being wrong costs
//! little: while a quorum hears of the leader, no vote is granted and no term is raised.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use openraft::{ServerState, rt::watch::WatchReceiver as _};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

use crate::{
    config::Timing,
    consensus::replica::Replica,
    env::{Random, Subject},
    raft::{
        quorum::{MEMORY, Monitor, PAUSES, SILENCE_MAX},
        type_config::Vote,
    },
};

/// Between two looks while a heartbeat is late, or there is no quorum.
const TICK: Duration = Duration::from_millis(10);
/// Between two looks at most, however rare heartbeats are.
const REST_MAX: Duration = Duration::from_millis(50);
/// The next in order waits this long for the one before.
const HEAD_START: Duration = Duration::from_millis(40);
/// However little this member was awake, silence of this length on the clock counts.
const SILENCE_ON_THE_CLOCK_MAX: Duration = Duration::from_secs(2);

/// After a start, the first election waits so long at most for the latency to a quorum to be measured.
const MEASURING_MAX: Duration = Duration::from_secs(3);
/// How often the timeouts double while elections fail.
const DOUBLINGS_MAX: u64 = 3;

/// What this member has heard of a leader.
#[derive(Debug)]
struct Heard {
    leader: Option<Vote>,
    at: Instant,
    /// How long this member has been awake since.
    silent: Duration,
    /// The longest recent pause between two messages, fading.
    pause: Duration,
    /// The connection to it was lost since.
    lost: bool,
}

impl Heard {
    fn message(&mut self, leader: Vote, now: Instant) {
        if self.leader.is_some_and(|known| known.leader_id.term > leader.leader_id.term) {
            return;
        }
        // While the connection was being made again nothing could be heard: that says nothing of how regularly the
        // leader speaks.
        if self.leader == Some(leader) && !self.lost {
            let pause = std::mem::take(&mut self.silent);
            let fading = (pause.as_secs_f64() / MEMORY.as_secs_f64()).min(1.0);
            self.pause = self.pause.mul_f64(1.0 - fading).max(pause);
        }
        (self.leader, self.at, self.silent, self.lost) = (Some(leader), now, Duration::ZERO, false);
    }

    /// This member has been awake for so much longer.
    fn awake(&mut self, time: Duration) {
        self.silent += time;
    }

    fn is_due(&self, timing: Timing, rank: u32, now: Instant) -> bool {
        self.silent > self.timeout(timing, rank)
            || now.saturating_duration_since(self.at)
                > SILENCE_ON_THE_CLOCK_MAX.max(timing.election_max * 4) + head_start(timing, rank)
    }

    /// How long silence must last before the member of this rank stands for election.
    fn timeout(&self, timing: Timing, rank: u32) -> Duration {
        let longest = SILENCE_MAX.max(timing.election_max * 5 / 2);
        let silence = if self.lost { Duration::ZERO } else { self.pause * PAUSES };
        silence.clamp(timing.election_max, longest) + head_start(timing, rank)
    }
}

/// Shared by the services, which hear, and the loop, which decides.
#[derive(Debug)]
pub(crate) struct Election {
    heard: Mutex<Heard>,
    retired: AtomicBool,
    /// When leadership was last transferred to this member.
    transferred: Mutex<Option<Instant>>,
    /// When this member last stood as the first in order.
    stood_first: Mutex<Option<Instant>>,
}

impl Default for Election {
    fn default() -> Self {
        let (at, zero) = (Instant::now(), Duration::ZERO);
        let heard = Heard { leader: None, at, silent: zero, pause: zero, lost: false };
        Self {
            heard: Mutex::new(heard),
            retired: AtomicBool::new(false),
            transferred: Mutex::default(),
            stood_first: Mutex::default(),
        }
    }
}

impl Election {
    /// A message of the leader arrived.
    pub(crate) fn heard(&self, leader: Vote) {
        self.heard.lock().message(leader, Instant::now());
    }

    /// Somebody got this member's vote, and gets the time to use it.
    pub(crate) fn voted(&self) {
        let mut heard = self.heard.lock();
        (heard.at, heard.silent) = (Instant::now(), Duration::ZERO);
    }

    /// How long no leader was heard.
    pub(crate) fn silence(&self) -> Duration {
        self.heard.lock().at.elapsed()
    }

    /// This member stands for election no more: it is about to stop.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed)
    }

    /// Leadership is being transferred to this member.
    pub(crate) fn transferred(&self) {
        *self.transferred.lock() = Some(Instant::now());
    }

    /// The time since that last happened.
    pub(crate) fn since_transfer(&self) -> Option<Duration> {
        self.transferred.lock().map(|at| at.elapsed())
    }

    /// Whether this member's own pre-votes are on their way. If the leader's last heartbeat has missed the next in order, that
    /// one stands at the same moment, and granting its pre-vote would split the vote.
    pub(crate) fn has_just_stood_first(&self) -> bool {
        self.stood_first.lock().is_some_and(|at| at.elapsed() < HEAD_START / 2)
    }

    /// A connection of this member was lost.
    fn lost(&self, member: u64) {
        let mut heard = self.heard.lock();
        heard.lost |= heard.leader.is_some_and(|leader| leader.leader_id.voted_for == member);
    }

    fn awake(&self, time: Duration) {
        self.heard.lock().awake(time);
    }

    fn is_due(&self, timing: Timing, rank: u32) -> bool {
        self.heard.lock().is_due(timing, rank, Instant::now())
    }
}

/// Takes note of connections that end.
pub(crate) async fn watch_connections(election: Arc<Election>, mut closed: mpsc::Receiver<Subject>) {
    while let Some(subject) = closed.recv().await {
        if let Subject::Member(member) = subject {
            election.lost(member);
        }
    }
}

/// Starts elections, sends the leader's heartbeats, and tracks contact with the quorum.
pub(crate) async fn run(replica: Weak<Replica>) {
    let mut looked = Instant::now();
    let mut rest = Duration::ZERO;
    let mut heartbeat_at = looked;
    let (mut quorum, mut campaign) = (Monitor::default(), Campaign::new());
    loop {
        sleep_until(looked + rest).await;
        let Some(replica) = replica.upgrade() else { return };
        let elapsed = std::mem::replace(&mut looked, Instant::now()).elapsed();
        let awake = time_awake(elapsed, rest).min(replica.election.silence());
        let timing = replica.timing();
        replica.election.awake(awake);
        replica.health.woke(elapsed.saturating_sub(rest));
        quorum.tick(&replica.raft, &replica.wal, &replica.peers.quorum, timing, awake);
        rest = time_to_rest(replica.peers.quorum.silence(), timing);

        let vote = replica.raft.server_metrics().borrow_watched().vote;
        // On the real clock, not on openraft's slowed one: a follower nearby expects the configured interval.
        if vote.committed && vote.leader_id.voted_for == replica.id() {
            if looked >= heartbeat_at {
                heartbeat_at = looked + timing.heartbeat;
                if replica.raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
            // The silence that a leader sees at a look is that of its own rest, so it rests until the next heartbeat.
            let is_acknowledged = replica.peers.quorum.silence().is_some_and(|it| it < timing.heartbeat + TICK);
            rest = (heartbeat_at - looked).min(if is_acknowledged { REST_MAX } else { TICK });
        }

        let Some(alone) = campaign.is_due(&replica, timing) else { continue };
        // A single voter needs no pre-vote.
        if let Err(error) = replica.raft.trigger().elect(!alone).await {
            tracing::debug!(%error, "cannot start an election");
            return;
        }
    }
}

/// How much of the time between two looks this member was running, if it meant to rest for a part of it.
fn time_awake(elapsed: Duration, rest: Duration) -> Duration {
    elapsed.min(rest + TICK)
}

/// While heartbeats come on time, a follower looks only when the next one would be late.
fn time_to_rest(silence: Option<Duration>, timing: Timing) -> Duration {
    silence.map_or(TICK, |silence| (timing.heartbeat + TICK).saturating_sub(silence).clamp(TICK, REST_MAX))
}

/// Paces this member's attempts to be elected.
struct Campaign {
    started: Instant,
    not_before: Instant,
    term: u64,
    /// The last term that had a leader, or the term at start.
    settled: Option<u64>,
}

impl Campaign {
    fn new() -> Self {
        let now = Instant::now();
        Self { started: now, not_before: now, term: 0, settled: None }
    }

    /// `Some` when an attempt is due, with whether this member is the only voter.
    fn is_due(&mut self, replica: &Replica, timing: Timing) -> Option<bool> {
        let vote = replica.raft.server_metrics().borrow_watched().vote;
        let (term, now) = (vote.leader_id.term, Instant::now());
        let settled = *self.settled.insert(self.settled.filter(|_| !vote.committed).unwrap_or(term));
        let timing = backed_off(timing, term.saturating_sub(settled));
        let retry = || now + random_between(replica.env.random.as_ref(), timing.election_min, timing.election_max);
        let is_new_term = std::mem::replace(&mut self.term, term) < term;
        if is_new_term && term > settled && vote.leader_id.voted_for == replica.id() {
            // The pre-vote passed. Another attempt would void the votes that are on their way.
            self.not_before = retry();
        }
        let (rank, voters) = standing(replica)?;
        let alone = voters == 1;
        if now < self.not_before || !(alone || replica.election.is_due(timing, rank)) {
            return None;
        }
        let is_measuring = now < self.started + MEASURING_MAX && !replica.has_measured_a_quorum();
        // A candidate must flush its own vote first.
        if is_measuring || replica.wal.fsync_pending() > timing.heartbeat {
            return None;
        }
        tracing::info!(rank, voters, "starting an election");
        *replica.election.stood_first.lock() = (rank == 0).then_some(now);
        self.not_before = retry();
        Some(alone)
    }
}

/// Doubles the timeouts for each term beyond the second that elected nobody: something is slower than was measured.
fn backed_off(timing: Timing, terms_without_leader: u64) -> Timing {
    let factor = 1 << terms_without_leader.saturating_sub(2).min(DOUBLINGS_MAX);
    Timing { election_min: timing.election_min * factor, election_max: timing.election_max * factor, ..timing }
}

/// How long the member of this rank waits for those before it: two round trips and flushes, where those are slow.
fn head_start(timing: Timing, rank: u32) -> Duration {
    let slower = timing.election_max.saturating_sub(timing.heartbeat * 5);
    (HEAD_START + slower / 2) * rank
}

fn random_between(random: &Random, from: Duration, to: Duration) -> Duration {
    let span = to.saturating_sub(from).as_micros().max(1);
    from + Duration::from_micros(u64::try_from(u128::from(random()) % span).unwrap_or_default())
}

/// This member's place among the voters that could follow the last leader, and how many voters there are; `None` when it
/// leads itself, has no vote, or is about to stop.
fn standing(replica: &Replica) -> Option<(u32, usize)> {
    let state = replica.raft.server_metrics().borrow_watched().state;
    if state == ServerState::Leader || replica.election.is_retired() {
        return None;
    }
    let last = replica.election.heard.lock().leader.map(|leader| leader.leader_id.voted_for);
    let voters = replica.voters_by_handicap();
    let place = voters.iter().filter(|voter| Some(**voter) != last).position(|voter| *voter == replica.id());
    // The last leader itself, after a restart, goes last.
    let place = place.or_else(|| voters.contains(&replica.id()).then_some(voters.len()))?;
    Some((u32::try_from(place).unwrap_or(u32::MAX), voters.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard_every(millis: &[u64]) -> Heard {
        let start = Instant::now();
        let leader = Vote::new_committed(1, 1);
        let zero = Duration::ZERO;
        let mut heard = Heard { leader: Some(leader), at: start, silent: zero, pause: zero, lost: false };
        for pause in millis {
            let at = heard.at + Duration::from_millis(*pause);
            wait(&mut heard, *pause);
            heard.message(leader, at);
        }
        heard
    }

    /// In a member that always gets its turn.
    fn wait(heard: &mut Heard, millis: u64) {
        (0..millis).for_each(|_| heard.awake(Duration::from_millis(1)));
    }

    #[test]
    fn timeout_follows_how_regularly_the_leader_was_heard() {
        let timing = Timing::default();
        let ms = Duration::from_millis;
        let regular = heard_every(&[40; 50]);
        assert_eq!(regular.timeout(timing, 0), ms(200));
        assert_eq!(regular.timeout(timing, 2), ms(280));
        let mut late = heard_every(&[40, 150, 40]);
        assert!(late.timeout(timing, 0) > ms(430));
        late.lost = true;
        assert_eq!(late.timeout(timing, 0), ms(200), "a lost connection says enough");
        let recovered = heard_every(&[&[150][..], &[40; 1000][..]].concat());
        assert_eq!(recovered.timeout(timing, 0), ms(200));
        assert_eq!(heard_every(&[5000]).timeout(timing, 0), SILENCE_MAX);
    }

    #[test]
    fn long_timeouts_are_kept_and_failed_elections_lengthen_them() {
        let ms = Duration::from_millis;
        let slow = Timing { election_min: ms(1500), election_max: ms(3000), ..Timing::default() };
        let heard = heard_every(&[40; 50]);
        assert_eq!(heard.timeout(slow, 0), ms(3000));
        assert!(heard.timeout(slow, 1) >= ms(3000 + 2 * 600), "two round trips for the first candidate");
        assert!(!heard.is_due(slow, 0, heard.at + ms(2900)));
        let timeouts = [0, 2, 3, 4, 99].map(|terms| backed_off(Timing::default(), terms).election_max);
        assert_eq!(timeouts, [200, 200, 400, 800, 1600].map(ms));
    }

    #[test]
    fn silence_counts_in_the_time_this_member_was_awake() {
        let timing = Timing::default();
        let ms = Duration::from_millis;
        let mut awake = heard_every(&[40; 50]);
        wait(&mut awake, 201);
        assert!(awake.is_due(timing, 0, awake.at + ms(201)) && !awake.is_due(timing, 1, awake.at + ms(201)));
        // It gets its turn twice in the same time: so little says nothing about the leader.
        let mut asleep = heard_every(&[40; 50]);
        (0..2).for_each(|_| asleep.awake(time_awake(ms(100), TICK)));
        assert!(!asleep.is_due(timing, 0, asleep.at + ms(201)));
        // Its own pauses are no reason to be more patient with the leader.
        asleep.message(Vote::new_committed(1, 1), asleep.at + ms(200));
        assert_eq!(asleep.timeout(timing, 0), ms(200));
        assert!(asleep.is_due(timing, 0, asleep.at + SILENCE_ON_THE_CLOCK_MAX + ms(1)));
    }

    #[test]
    fn a_follower_rests_only_until_a_heartbeat_is_late() {
        let ms = Duration::from_millis;
        let silences = [Some(ms(0)), Some(ms(10)), Some(ms(45)), Some(ms(190)), None];
        assert_eq!(silences.map(|silence| time_to_rest(silence, Timing::default())), [50, 40, 10, 10, 10].map(ms));
    }

    #[test]
    fn the_time_without_a_connection_is_not_a_pause_of_the_leader() {
        let mut heard = heard_every(&[40; 10]);
        let leader = heard.leader.unwrap();
        heard.lost = true;
        wait(&mut heard, 900);
        heard.message(leader, heard.at + Duration::from_millis(900));
        assert_eq!(heard.timeout(Timing::default(), 0), Duration::from_millis(200));
    }

    #[test]
    fn the_time_without_a_leader_is_not_a_pause_of_the_next_one() {
        let mut heard = heard_every(&[40; 10]);
        let next = Vote::new_committed(2, 3);
        wait(&mut heard, 3000);
        heard.message(next, heard.at + Duration::from_secs(3));
        assert_eq!(heard.timeout(Timing::default(), 0), Duration::from_millis(200));
    }
}
