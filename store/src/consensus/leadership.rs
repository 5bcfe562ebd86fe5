//! Tracks the current term and leader.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::{ServerState, rt::watch::WatchReceiver as _};
use tokio::sync::watch;

use super::{replica::Replica, role_changes::Transition};

/// An election so soon after an offer of leadership is its result.
const AFTER_TRANSFER: Duration = Duration::from_secs(2);

/// Who leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term this member is in.
    pub term: u64,
    /// The member that leads it, if known.
    pub leader: Option<u64>,
    /// This member leads, and has applied an entry of its own term: nothing an earlier leader wrote is missing here.
    pub acting: bool,
}

/// Follows the Raft instance. A requested stop cancels this task first, so if consensus ends, it has failed, and the member stops.
pub(crate) async fn follow(replica: Arc<Replica>, leadership: watch::Sender<Leadership>) {
    let Replica { raft, peers, leader_changes, .. } = &*replica;
    let mut applied = replica.applied.follow();
    // On a follower these change with every append, so no other task of the store waits for them for long.
    let mut metrics = raft.server_metrics();
    let mut membership = None;
    let mut previous_leader = None;
    loop {
        let now = {
            let server = metrics.borrow_watched();
            let log_id = *server.membership_config.log_id();
            if membership.replace(log_id) != Some(log_id) {
                let nodes = server.membership_config.nodes();
                peers.set_addresses(nodes.map(|(id, info)| (*id, info.clone())).collect());
            }
            let term = server.vote.leader_id.term;
            let leads = server.state == ServerState::Leader;
            let acting = leads && applied.borrow_and_update().term == term;
            Leadership { term, leader: server.current_leader, acting }
        };
        if now.acting && !leadership.borrow().acting {
            tracing::info!(term = now.term, "leads");
            if let Some(previous) = previous_leader.take() {
                replica.report_role_change(replica.id(), Transition::Elected, cause_of_election(&replica, previous));
            }
        }
        previous_leader = now.leader.filter(|leader| *leader != replica.id()).or(previous_leader);
        if now.leader.is_some() && now.leader != leadership.borrow().leader {
            leader_changes.fetch_add(1, Ordering::Relaxed);
        }
        leadership.send_if_modified(|before| std::mem::replace(before, now) != now);
        let waits_for_own_entry = now.leader == Some(*raft.node_id()) && !now.acting;
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { break },
            changed = applied.changed(), if waits_for_own_entry => if changed.is_err() { break },
        }
    }
    leadership.send_modify(|now| *now = Leadership { leader: None, acting: false, ..*now });

    // openraft reports a state machine that panicked as `Stopped`, and its own panic not at all.
    let error = raft.metrics().borrow_watched().running_state.clone().err();
    tracing::error!(error = error.map(tracing::field::display), "this member has stopped participating");
    replica.shutdown.cancel();
}

fn cause_of_election(replica: &Replica, previous_leader: u64) -> &'static str {
    if replica.election.since_transfer().is_some_and(|since| since < replica.peers.latency.at_least(AFTER_TRANSFER)) {
        "its predecessor handed over"
    } else if replica.health.is_fit(previous_leader) {
        "writes had stopped under its predecessor"
    } else {
        "its predecessor was impaired, or had an impaired link"
    }
}
