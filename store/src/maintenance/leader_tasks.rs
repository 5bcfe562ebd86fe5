//! The leader's periodic tasks: lease expiry, learner promotion, replacing lost voters, leaving a bad disk.
//!
//! The other members only keep the long times, so that these do not start again when one of them is elected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::FutureExt;
use openraft::{Instant as _, rt::watch::WatchReceiver as _};
use proto::{etcdserverpb::LeaseRevokeRequest, raftpb::command};
use tokio::{task::JoinSet, time::Instant};

use crate::{
    consensus::{progress::ALIVE, proposals::Proposal, replica::Replica},
    env::InjectedBug,
    error::Error,
    maintenance::{alarms::StateChecks, disk_handover::DiskHandover},
    membership::Cluster,
    state_machine::lease::{FixedLeases, LeaseClock},
};

/// How often the leader looks. A lease lives this much longer at most.
const TICK: Duration = Duration::from_millis(100);
/// How often the other members look.
const FOLLOWER_TICK: Duration = Duration::from_secs(1);
/// A follower that has not looked for this long stood still.
const STOOD_STILL: Duration = Duration::from_secs(5);
/// Leases revoked at once, so that a mass expiry does not crowd out everybody else's requests.
const REVOCATIONS_MAX: usize = 64;
/// A change of the voters takes two entries of the log; one that takes longer was left by its leader.
const UNFINISHED_FOR: Duration = Duration::from_secs(1);
/// When a revocation failed.
const REVOKE_AGAIN: Duration = Duration::from_secs(2);
/// A learner must have been in sync this long before it gets a vote.
const IN_SYNC_FOR: Duration = Duration::from_secs(1);
/// A leader that no quorum has acknowledged for this long has lost it.
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The loop of every member.
pub(crate) async fn run(cluster: Weak<Cluster>) {
    let mut ticks = crate::polls::every(TICK);
    let mut revocations = JoinSet::new();
    let mut in_sync_since: Option<(BTreeSet<u64>, Instant)> = None;
    let mut changing_since: Option<Instant> = None;
    let mut checks = StateChecks::default();
    let mut lost = LostVoters::default();
    let mut fixed = FixedLeases::default();
    let mut handover = DiskHandover::default();
    loop {
        ticks.tick().await;
        let Some(cluster) = cluster.upgrade() else { return };
        while revocations.try_join_next().is_some() {}
        let leadership = *cluster.replica.leadership.borrow();
        let view = cluster.replica.state.view();
        fixed.observe(&view, Instant::now());
        drop(view);
        lost.observe(&cluster.replica, leadership.acting);
        if !leadership.acting {
            let ended = cluster.lessor.leases.lock().take();
            // Not under the lock either.
            drop(ended);
            (in_sync_since, changing_since) = (None, None);
            checks.rest();

            let mut leadership = cluster.replica.leadership.clone();
            drop(cluster);
            tokio::select! {
                biased;
                elected = leadership.wait_for(|now| now.acting) => if elected.is_err() { return },
                () = crate::polls::wait(FOLLOWER_TICK) => {}
            }
            continue;
        }
        expire_leases(&cluster, leadership.term, &fixed, &mut revocations);
        checks.look(&cluster);
        lost.replace_one(&cluster).await;
        finish_change(&cluster, &mut changing_since).await;
        promote_learners(&cluster, &mut in_sync_since).await;
        retire_previous_selves(&cluster).await;
        handover.look(&cluster).await;
    }
}

fn expire_leases(cluster: &Arc<Cluster>, term: u64, fixed: &FixedLeases, revocations: &mut JoinSet<()>) {
    let now = Instant::now();
    if cluster.lessor.leases.lock().as_ref().is_none_or(|clock| clock.term() != term) {
        // Neither is made or freed under the lock, for which whoever renews a lease waits: there may be very many of them.
        let begun = LeaseClock::new(term, &cluster.replica.state.view(), fixed, now);
        let ended = cluster.lessor.leases.lock().replace(begun);
        drop(ended);
    }
    let Some(mut clock) = cluster.lessor.lease_clock(now) else { return };
    let room = REVOCATIONS_MAX.saturating_sub(revocations.len());
    // A leader cut off from the others has no say over leases, and may have missed their renewal.
    if room == 0 || quorum_is_silent(cluster) {
        return;
    }
    // It may be deposed without knowing. Then its successor has renewed what seems to have run out, and must not take this on.
    let fence = (!cluster.replica.env.has(InjectedBug::ExpireUnfenced)).then(|| clock.term());
    for id in clock.expired(now, room) {
        clock.retry_at(id, now + REVOKE_AGAIN);
        let cluster = cluster.clone();
        revocations.spawn(FutureExt::boxed(async move {
            let body = command::Body::LeaseRevoke(LeaseRevokeRequest { id });
            match cluster.replica.propose(body, Proposal { fence, ..Proposal::default() }).await {
                Ok(_) | Err(Error::LeaseNotFound | Error::Fenced { .. }) => {}
                Err(error) => tracing::debug!(lease = id, %error, "an expired lease could not be revoked yet"),
            }
        }));
    }
}

fn quorum_is_silent(cluster: &Cluster) -> bool {
    let metrics = cluster.replica.raft.data_metrics();
    let acknowledged = metrics.borrow_watched().last_quorum_acked;
    acknowledged.is_some_and(|at| at.elapsed() > QUORUM_SILENCE_MAX)
}

/// A change of the voters that nobody carries on would stay half done for ever.
async fn finish_change(cluster: &Cluster, since: &mut Option<Instant>) {
    if !cluster.replica.voters_changing() {
        *since = None;
        return;
    }
    if since.get_or_insert_with(Instant::now).elapsed() > cluster.replica.peers.latency.at_least(UNFINISHED_FOR) {
        *since = None;
        let finished = cluster.finish_change().await;
        tracing::info!(finished, "a membership change was left incomplete");
    }
}

/// Learners become voters, but never so that the number of voters is even: a second voter only adds a way to lose both.
async fn promote_learners(cluster: &Arc<Cluster>, since: &mut Option<(BTreeSet<u64>, Instant)>) {
    let voters = cluster.replica.raft.voter_ids().count();
    let ready: BTreeSet<u64> =
        cluster.replica.in_sync().into_iter().filter(|id| cluster.replica.is_alive(*id)).collect();
    let chosen: BTreeSet<u64> = ready.into_iter().take(if voters.is_multiple_of(2) { 1 } else { 2 }).collect();
    if (voters + chosen.len()).is_multiple_of(2) || chosen.is_empty() {
        *since = None;
        return;
    }
    match since {
        Some((waiting, at)) if *waiting == chosen => {
            if at.elapsed() >= IN_SYNC_FOR {
                let promoted = cluster.promote_all(chosen.clone()).await;
                tracing::info!(members = ?chosen, promoted, "promoting learners that are in sync");
                *since = None;
            }
        }
        _ => *since = Some((chosen, Instant::now())),
    }
}

/// A member that lost its data and came back under a new id needs its old place no more, once it has caught up.
async fn retire_previous_selves(cluster: &Cluster) {
    let nodes = cluster.replica.nodes();
    let in_sync = cluster.replica.in_sync();
    for (id, info) in &nodes {
        let Some(previous) = info.replaces.filter(|previous| nodes.contains_key(previous)) else { continue };
        let is_voter = cluster.replica.is_voter(*id);
        if (in_sync.contains(id) || is_voter) && !cluster.replica.is_alive(previous) {
            let retired = cluster.retire_previous(previous, *id).await;
            tracing::info!(
                former = format!("{previous:016x}"),
                now = format!("{id:016x}"),
                retired,
                "a member rejoined with a new ID"
            );
        }
    }
}

/// Voters that are silent. Each member counts what it has observed itself: what others heard it cannot know.
#[derive(Default)]
struct LostVoters {
    silent_since: BTreeMap<u64, Instant>,
    /// The last look, if this member was a follower then. A leader that stands still loses its quorum instead.
    followed_at: Option<Instant>,
}

impl LostVoters {
    /// The leader goes by its heartbeats, and the others by their probes.
    fn observe(&mut self, replica: &Replica, acting: bool) {
        let now = Instant::now();
        let stood_still = self.followed_at.is_some_and(|at| now.duration_since(at) > STOOD_STILL);
        self.followed_at = (!acting).then_some(now);
        // The fault may be this member's own.
        if stood_still || replica.lacks_leader() {
            self.silent_since.clear();
            return;
        }

        let latency = &replica.peers.latency;
        let is_silent = |voter: &u64| match acting {
            true => !replica.is_alive(*voter),
            false => latency.silence(*voter).is_some_and(|silence| silence >= latency.at_least(ALIVE)),
        };
        let silent: BTreeSet<u64> = replica.raft.voter_ids().filter(is_silent).collect();
        self.silent_since.retain(|voter, _| silent.contains(voter));
        for voter in silent {
            self.silent_since.entry(voter).or_insert(now);
        }
    }

    /// Gives the place of one lost voter to a learner in sync. Without a learner nothing changes: a voter that is silent
    /// today may be needed tomorrow.
    async fn replace_one(&self, cluster: &Cluster) {
        let timeout = cluster.replica.config.timing.voter_lost;
        let lost = self.silent_since.iter().find(|(_, since)| since.elapsed() >= timeout);
        let Some((lost, _)) = lost else { return };
        let Some(heir) = cluster.replica.heir() else { return };
        let lost = *lost;
        let replaced = cluster.replace_voter(lost, heir).await;
        tracing::warn!(
            lost = format!("{lost:016x}"),
            heir = format!("{heir:016x}"),
            replaced,
            "replacing a lost voter with a learner"
        );
    }
}
