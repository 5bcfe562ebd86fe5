//! Physical compaction: waits until compacted revisions are freed.
//!
//! Old versions go with the commands that follow a compaction. Who wants to see them gone sends such commands.

use futures_util::future::try_join_all;
use proto::raftpb::{SessionEnd, command::Body};

use crate::{
    consensus::{proposals::Proposal, replica::Replica},
    error::Error,
    state_machine::View,
};

/// Commands under way at once.
const COMMANDS: usize = 32;

/// Returns when no version is left that was compacted before this call.
pub(crate) async fn forget_compacted(replica: &Replica) -> Result<(), Error> {
    let compacted = replica.state.view().compacted();
    let is_left = |view: View| view.forgets() && view.state().mvcc.history_start() <= compacted;
    while is_left(replica.state.view()) {
        // No session is older than the log: this changes nothing itself.
        let nothing = || replica.propose(Body::SessionEnd(SessionEnd { idle_since: 0 }), Proposal::default());
        try_join_all((0..COMMANDS).map(|_| nothing())).await?;
    }
    Ok(())
}
