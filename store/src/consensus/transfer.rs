//! Leadership transfer.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::rt::watch::WatchReceiver as _;
use tokio::time::Instant;

use super::{replica::Replica, role_changes::Transition};
use crate::error::Error;

/// How long a leader that stops waits for somebody to follow it.
const HAND_OVER: Duration = Duration::from_secs(1);
/// A successor that has not taken leadership by then does not: another one is asked. It takes two round trips, two flushes on
/// each of two members, and what of the log is still on its way.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_millis(250);

impl Replica {
    /// Hands leadership over, if this member has it and somebody can take it.
    pub(crate) async fn resign(&self) {
        self.election.retire();
        let mut leadership = self.leadership.clone();
        let leads = |leader: Option<u64>| leader == Some(self.id());
        if !leads(leadership.borrow().leader) {
            return;
        }
        let per_successor = self.peers.latency.at_least(SUCCESSOR_TIMEOUT);
        let deadline = Instant::now() + HAND_OVER.max(per_successor * 2);
        let mut asked = BTreeSet::new();
        while let Some(successor) = self.best_successor_but(&asked).filter(|voter| self.is_alive(*voter)) {
            asked.insert(successor);
            if self.raft.trigger().transfer_leader(successor).await.is_err() {
                return;
            }
            let moved = leadership.wait_for(|now| now.leader.is_some_and(|leader| !leads(Some(leader))));
            let attempt_deadline = deadline.min(Instant::now() + per_successor);
            if tokio::time::timeout_at(attempt_deadline, moved).await.is_ok() {
                tracing::info!(to = ?self.leader(), "leadership transferred");
                return;
            }
            tracing::warn!(successor, "leadership transfer to this successor timed out");
        }
    }

    /// Reports why this member steps down, and asks the successor to lead. It does not wait for the result.
    pub(crate) async fn offer_leadership(&self, successor: u64, reason: &'static str) {
        self.report_role_change(self.id(), Transition::SteppedDown, reason);
        if let Err(error) = self.raft.trigger().transfer_leader(successor).await {
            tracing::debug!(%error, "cannot transfer leadership");
        }
    }

    /// Leadership is offered to this member, which refuses while it stops.
    pub(crate) fn accepts_leadership(&self) -> Result<(), Error> {
        if self.election.is_retired() {
            return Err(Error::Stopped);
        }
        self.election.transferred();
        Ok(())
    }

    /// The voter, other than this member and `others`, that has most of the log. Impaired and far ones come last. It is never a
    /// tie-breaker, which would only hand leadership back.
    pub(crate) fn best_successor_but(&self, others: &BTreeSet<u64>) -> Option<u64> {
        let may = |voter: &u64| *voter != self.id() && !others.contains(voter);
        let voters = self.raft.voter_ids().filter(may).map(|voter| (voter, self.handicap(voter)));
        let handicaps: BTreeMap<u64, _> = voters.filter(|(_, handicap)| !handicap.is_tie_breaker).collect();

        let metrics = self.raft.data_metrics();
        let data = metrics.borrow_watched();
        let candidates = data.replication.iter().flatten().filter(|(id, _)| handicaps.contains_key(id));
        candidates.max_by_key(|(id, at)| (Reverse(handicaps[*id]), at.map(|at| at.index))).map(|(id, _)| *id)
    }
}
