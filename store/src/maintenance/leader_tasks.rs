//! The leader's periodic tasks: lease expiry, changes of the voters, leaving a bad disk or a distant machine.
//!
//! The other members only keep the long times, so that these do not start again when one of them is elected.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::FutureExt;
use openraft::{Instant as _, rt::watch::WatchReceiver as _};
use proto::{etcdserverpb::LeaseRevokeRequest, raftpb::command};
use tokio::{task::JoinSet, time::Instant};

use crate::{
    consensus::proposals::Proposal,
    env::InjectedBug,
    error::Error,
    maintenance::{
        alarms::StateChecks, disk_handover::DiskHandover, distance_handover::DistanceHandover,
        health_history::HealthHistory, tie_breaker_handover::TieBreakerHandover,
    },
    membership::Cluster,
    state_machine::lease::{FixedLeases, LeaseClock},
};

/// How often the leader looks. A lease lives this much longer at most.
const TICK: Duration = Duration::from_millis(100);
/// How often the other members look.
const FOLLOWER_TICK: Duration = Duration::from_secs(1);
/// Leases revoked at once, so that a mass expiry does not crowd out everybody else's requests.
const REVOCATIONS_MAX: usize = 64;
/// A change of the voters takes two entries of the log; one that takes longer was left by its leader.
const UNFINISHED_FOR: Duration = Duration::from_secs(1);
/// When a revocation failed.
const REVOKE_AGAIN: Duration = Duration::from_secs(2);
/// A leader that no quorum has acknowledged for this long has lost it.
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The loop of every member.
pub(crate) async fn run(cluster: Weak<Cluster>) {
    let mut ticks = crate::polls::every(TICK);
    let mut revocations = JoinSet::new();
    let mut changing_since: Option<Instant> = None;
    let mut checks = StateChecks::default();
    let mut history = HealthHistory::default();
    let mut fixed = FixedLeases::default();
    let mut disk = DiskHandover::default();
    let mut distance = DistanceHandover::default();
    let mut tie_breaker = TieBreakerHandover::default();
    loop {
        ticks.tick().await;
        let Some(cluster) = cluster.upgrade() else { return };
        while revocations.try_join_next().is_some() {}
        let leadership = *cluster.replica.leadership.borrow();
        let view = cluster.replica.state.view();
        fixed.observe(&view, Instant::now());
        drop(view);
        history.observe(&cluster.replica, leadership.acting);
        if !leadership.acting {
            let ended = cluster.lessor.leases.lock().take();
            // Not under the lock either.
            drop(ended);
            changing_since = None;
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
        tie_breaker.look(&cluster.replica, leadership.term).await;
        expire_leases(&cluster, leadership.term, &fixed, &mut revocations);
        checks.look(&cluster);
        finish_change(&cluster, &mut changing_since).await;
        retire_previous_selves(&cluster).await;
        cluster.adjust_voters(|member| history.condition(member, cluster.replica.config.timing)).await;
        disk.look(&cluster).await;
        distance.look(&cluster, leadership.term).await;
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

/// A member that lost its data and came back under a new id needs its old place no more, once it has caught up.
async fn retire_previous_selves(cluster: &Cluster) {
    let nodes = cluster.replica.nodes();
    for (id, info) in &nodes {
        let Some(previous) = info.replaces.filter(|previous| nodes.contains_key(previous)) else { continue };
        if cluster.retire_previous(previous, *id).await {
            tracing::info!(
                previous = format!("{previous:016x}"),
                now = format!("{id:016x}"),
                "a member rejoined with a new ID"
            );
        }
    }
}
