//! A request for a vote, in the form that members of every release exchange.

use openraft::raft::VoteRequest;
use serde::{Deserialize, Serialize};

use super::type_config::{LogId, Types, Vote};

/// Unlike openraft's request, it does not name the leader that began a leadership transfer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) vote: Vote,
    last_log_id: Option<LogId>,
    #[serde(default)]
    leadership_transfer: bool,
}

impl From<VoteRequest<Types>> for Ballot {
    fn from(request: VoteRequest<Types>) -> Self {
        let leadership_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, leadership_transfer }
    }
}

impl Ballot {
    /// Attributes a transfer to the leader that the voter follows, so the voter does not wait for that leader's lease.
    ///
    /// A late transfer from an earlier leader can only cause an election, because no read relies on the lease.
    pub(crate) fn into_request(self, voters_own: Vote) -> VoteRequest<Types> {
        let leadership_transfer_from = self.leadership_transfer.then_some(voters_own);
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}
