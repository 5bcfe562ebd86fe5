//! Leadership transfer.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use openraft::rt::watch::WatchReceiver as _;
use tokio::time::Instant;

use super::replica::Replica;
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

    /// Leadership is offered to this member, which refuses while it stops.
    pub(crate) fn accepts_leadership(&self) -> Result<(), Error> {
        if self.election.is_retired() {
            return Err(Error::Stopped);
        }
        self.election.transferred();
        Ok(())
    }

    /// The voter, other than this member, that has most of the log. Impaired and far ones come last.
    pub(crate) fn best_successor(&self) -> Option<u64> {
        self.best_successor_but(&BTreeSet::new())
    }

    /// The same without some.
    pub(crate) fn best_successor_but(&self, others: &BTreeSet<u64>) -> Option<u64> {
        let may = |voter: &u64| *voter != self.id() && !others.contains(voter);
        let voters: BTreeSet<u64> = self.raft.voter_ids().filter(may).collect();
        let metrics = self.raft.data_metrics();
        let data = metrics.borrow_watched();
        let candidates = data.replication.iter().flatten().filter(|(id, _)| voters.contains(id));
        candidates
            .max_by_key(|(id, at)| (Reverse(self.health.handicap(**id)), at.map(|at| at.index)))
            .map(|(id, _)| *id)
    }
}
