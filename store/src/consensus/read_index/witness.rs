//! ReadIndex without a heartbeat round: one follower counts towards the quorum.
//!
//! A read index needs a quorum whose members were in no later term than the leader at some moment after the read began (Raft thesis,
//! section 6.4): then no later leader had been elected when it began. Heartbeats find that out. But a follower that says its term with
//! its request, or when the leader asks for it, has confirmed as much, and with the leader it is a majority of three. No clock is
//! involved (docs/decisions/0034).

use std::collections::BTreeSet;

use openraft::ServerState;

use crate::{consensus::replica::Replica, env::InjectedBug};

/// A member, and the term that it was in after the reads had begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Witness {
    pub(crate) id: u64,
    pub(crate) term: u64,
}

impl Witness {
    /// The index for the reads, if this member leads that term and the two need nobody else.
    pub(crate) async fn read_index(self, replica: &Replica) -> Option<u64> {
        let leader = replica.id();
        let any_two = replica.env.has(InjectedBug::TwoAreAQuorum);
        // In one look, and not at the metrics, which may be behind.
        let index = replica.raft.with_raft_state(move |state| {
            let leads = state.server_state == ServerState::Leader && state.vote_ref().leader_id.term == self.term;
            let voters = state.membership_state.effective().get_joint_config();
            // Before an entry of its own term is committed, a leader does not know how far the log is.
            let committed = state.local_committed().max(state.cluster_committed());
            let committed = committed.filter(|last| last.leader_id.term == self.term)?;
            (leads && (any_two || are_quorum(|voter| voter == leader || voter == self.id, voters)))
                .then_some(committed.index)
        });
        index.await.ok()?
    }
}

/// Whether those who agree are a majority of the voters; while those change, of the old ones and of the new ones.
fn are_quorum(agrees: impl Fn(u64) -> bool, configurations: &[BTreeSet<u64>]) -> bool {
    configurations.iter().all(|voters| voters.iter().filter(|voter| agrees(**voter)).count() > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_are_a_quorum_of_three_voters_at_most() {
        let cases: [(&[&[u64]], bool); 7] = [
            (&[&[1]], true),
            (&[&[1, 2, 3]], true),
            (&[&[1, 2, 3], &[1, 2, 4]], true),
            // One of the two is a learner, or is about to be.
            (&[&[1, 3, 4]], false),
            (&[&[1, 2, 3], &[1, 3, 4]], false),
            (&[&[1, 2, 3, 4]], false),
            (&[&[1, 2, 3], &[1, 2, 3, 4, 5]], false),
        ];
        for (voters, expected) in cases {
            let voters: Vec<BTreeSet<u64>> = voters.iter().map(|ids| ids.iter().copied().collect()).collect();
            assert_eq!(are_quorum(|voter| voter <= 2, &voters), expected, "{voters:?}");
        }
        assert!(!are_quorum(|voter| voter == 1, &[[1, 2, 3].into()]));
    }
}
