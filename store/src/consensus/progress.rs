//! Replication progress and liveness of the members, from openraft's metrics.

use std::{collections::BTreeSet, time::Duration};

use openraft::{Instant as _, rt::watch::WatchReceiver as _};

use super::replica::Replica;

/// Three of etcd's election timeouts.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A learner this many entries behind is in sync: what it lacks is sent in a moment.
const LAG_ENTRIES_MAX: u64 = 500;
/// A member heard of within this time is alive.
pub(crate) const ALIVE: Duration = Duration::from_secs(2);

impl Replica {
    /// Whether the membership is a joint one: the first half of a change of the voters.
    pub(crate) fn voters_changing(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let server = metrics.borrow_watched();
        server.membership_config.get_joint_config().len() > 1
    }

    /// Learners that have nearly all of the log.
    pub(crate) fn in_sync(&self) -> BTreeSet<u64> {
        let learners: BTreeSet<u64> = self.raft.learner_ids().collect();
        let metrics = self.raft.data_metrics();
        let data = metrics.borrow_watched();
        let last = data.last_log.map_or(0, |last| last.index);
        let matched = data.replication.iter().flatten();
        matched
            .filter(|(id, at)| learners.contains(id) && at.is_some_and(|at| at.index + LAG_ENTRIES_MAX >= last))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Whether the leader knows that the member's log reaches this index.
    pub(crate) fn has_replicated(&self, id: u64, index: u64) -> bool {
        let metrics = self.raft.data_metrics();
        let data = metrics.borrow_watched();
        let matched = data.replication.as_ref().and_then(|replication| *replication.get(&id)?);
        matched.is_some_and(|matched| matched.index >= index)
    }

    /// Whether the leader has heard of the member lately.
    pub(crate) fn is_alive(&self, id: u64) -> bool {
        id == self.id() || self.silence(id).is_some_and(|silence| silence < self.peers.latency.at_least(ALIVE))
    }

    /// Whether the member is alive, and no majority finds it impaired.
    pub(crate) fn is_healthy(&self, id: u64) -> bool {
        self.is_alive(id) && self.health.verdict_on(id).is_none()
    }

    /// How long the leader has not heard of the member; `None` when it never has since it leads.
    pub(crate) fn silence(&self, id: u64) -> Option<Duration> {
        let metrics = self.raft.data_metrics();
        let data = metrics.borrow_watched();
        let heard = data.heartbeat.as_ref().and_then(|heartbeat| heartbeat.get(&id).cloned()).flatten();
        heard.map(|at| at.elapsed())
    }

    /// Whether this member has been without a leader for long: it heard of none, or leads and nobody follows. The leader
    /// that it last knew may be gone.
    pub(crate) fn lacks_leader(&self) -> bool {
        let unknown = self.election.silence();
        let silence = if !self.leads() {
            unknown
        } else if self.raft.voter_ids().count() == 1 {
            Duration::ZERO
        } else {
            let metrics = self.raft.data_metrics();
            let acknowledged = metrics.borrow_watched().last_quorum_acked;
            acknowledged.map_or(unknown, |at| at.elapsed())
        };
        silence > TIMEOUT.max(self.timing().election_max * 3)
    }
}
