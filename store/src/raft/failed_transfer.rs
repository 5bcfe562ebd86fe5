//! Ends a leadership transfer that does not complete.
//!
//! From the start of a transfer, openraft's leader refuses writes and sends no heartbeats. Only openraft's own election timer ends
//! that state, and the store does not run it. If no other voter can win an election, the cluster has no working leader for good. So
//! the leader steps down after a while, and can then stand for election like any other voter.

use std::time::Duration;

use openraft::{ServerState, raft::VoteRequest, rt::watch::WatchReceiver as _};
use tokio::sync::watch;

use crate::raft::{
    Raft,
    latency::Latency,
    type_config::{LogId, Vote},
};

/// Longer than a graceful shutdown spends on finding a successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The first leadership transfer of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Transfer {
    term: u64,
    successor: u64,
}

/// The transfers that this member began. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Transfers(watch::Sender<Option<Transfer>>);

impl Transfers {
    /// Records that openraft announces a transfer. Further ones in the same term do not extend the timeout.
    pub(crate) fn begun(&self, term: u64, successor: u64) {
        self.0.send_if_modified(|last| {
            let is_first = last.is_none_or(|last| last.term < term);
            if is_first {
                *last = Some(Transfer { term, successor });
            }
            is_first
        });
    }

    /// Steps down whenever a transfer times out.
    pub(crate) async fn supervise(self, raft: Raft, latency: Latency) {
        let mut transfers = self.0.subscribe();
        loop {
            let transfer = *transfers.borrow_and_update();
            if let Some(transfer) = transfer {
                // A graceful shutdown gives each of two successors the time of one request.
                let limit = TRANSFER_TIMEOUT.max(latency.at_least(Duration::ZERO) * 2);
                if tokio::time::timeout(limit, transfers.changed()).await.is_ok() {
                    continue;
                }
                step_down(&raft, transfer).await;
            }
            if transfers.changed().await.is_err() {
                return;
            }
        }
    }
}

/// openraft ignores a leader's request for an election, so the leader gives its vote of the next term to the successor.
///
/// That is safe whatever the successor's log holds: the response goes to nobody, and when the successor asks for the vote itself, its
/// log is compared first. If the term has ended in the meantime, the vote is refused or changes nothing.
async fn step_down(raft: &Raft, Transfer { term, successor }: Transfer) {
    let still_leads = {
        let metrics = raft.server_metrics();
        let server = metrics.borrow_watched();
        server.state == ServerState::Leader && server.vote.leader_id.term == term
    };
    if !still_leads || successor == *raft.node_id() {
        return;
    }
    tracing::warn!(successor = format!("{successor:016x}"), "the leadership transfer timed out; stepping down");
    let request = VoteRequest {
        vote: Vote::new(term + 1, successor),
        last_log_id: Some(LogId::new_term_index(term, u64::MAX)),
        leadership_transfer_from: Some(Vote::new_committed(term, *raft.node_id())),
    };
    if let Err(error) = raft.vote(request).await {
        tracing::debug!(%error, "cannot step down");
    }
}
