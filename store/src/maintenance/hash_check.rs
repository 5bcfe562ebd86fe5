//! Corruption detection: a majority decides whose state is right when hashes differ.
//!
//! A hash check in the log tells every member what the leader held at the check before. One that held something else knows by
//! that alone that somebody is wrong, not who. So it asks the voters what they held at the same entry, and the leader does so
//! after every check. What a majority of the voters holds is the state of the group: a member that holds anything else leaves,
//! and those that say so are a quorum without it. Where no majority can be told nobody leaves. Whoever differs from the leader
//! then serves no reads, and asks again.

use std::{collections::BTreeSet, time::Duration};

use prost::Message as _;
use proto::raftpb::{Frame, HashCheck};
use tokio::time::Instant;

use crate::{consensus::replica::Replica, env::Traffic, raft::network::CallKind};

/// Between two rounds of questions.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// How long an answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// What a member remembers from one look to the next.
#[derive(Default)]
pub(crate) struct Agreement {
    asked_at: Option<Instant>,
    /// The last hash check at which a majority held what this member did.
    agreed_at: u64,
    /// The last one that was reported to be undecided.
    undecided_at: u64,
}

impl Agreement {
    /// Whether a majority of the voters holds another state than this member. Asks them where that is in question.
    pub(crate) async fn is_outvoted(&mut self, replica: &Replica) -> bool {
        let ours = replica.state.hash_check();
        let differs = replica.state.hash_differs();
        let is_due = differs || replica.leadership.borrow().acting && ours.index > self.agreed_at;
        // While the voters change, a majority of all of them need not be a quorum.
        if !is_due || replica.voters_changing() || self.asked_at.is_some_and(|at| at.elapsed() < ASK_EVERY) {
            return false;
        }
        self.asked_at = Some(Instant::now());
        let voters: BTreeSet<u64> = replica.raft.voter_ids().collect();
        let theirs = ask(replica, &voters, &ours).await;
        let verdict = verdict(&ours, &theirs, voters.len(), voters.contains(&replica.id()));
        match verdict {
            Some(true) => {
                self.agreed_at = ours.index;
                replica.state.confirm(ours.index);
                if differs {
                    tracing::error!(
                        index = ours.index,
                        "the leader's state differs from the majority's, and not this member's"
                    );
                }
            }
            Some(false) => {}
            None if self.undecided_at < ours.index && (differs || theirs.iter().any(|note| *note != ours)) => {
                self.undecided_at = ours.index;
                tracing::error!(
                    index = ours.index,
                    "members' states differ, and too few respond to determine the correct one"
                );
            }
            None => {}
        }
        // A snapshot may have taken the state's place meanwhile.
        verdict == Some(false) && replica.state.noted_at(ours.index) == ours
    }
}

/// What the other voters held at a hash check, as far as they answer and know.
async fn ask(replica: &Replica, voters: &BTreeSet<u64>, ours: &HashCheck) -> Vec<HashCheck> {
    let questions = voters.iter().copied().filter(|id| *id != replica.id()).map(|id| {
        let client = replica.client(id, Traffic::Control);
        let question = Frame { kind: CallKind::HashCheck as u32, body: ours.encode_to_vec().into() };
        async move {
            let mut client = client?;
            let answer = tokio::time::timeout(replica.peers.latency.at_least(ANSWER_TIMEOUT), client.call(question))
                .await
                .ok()?
                .ok()?;
            HashCheck::decode(answer.into_inner().body).ok()
        }
    });
    let answers = futures_util::future::join_all(questions).await;
    answers.into_iter().flatten().filter(|note| note.index == ours.index).collect()
}

/// Whether a majority of so many voters holds what this member does (`true`), or all the same other state (`false`); `None` when
/// neither can be told. `votes` says whether this member is one of them.
fn verdict(ours: &HashCheck, theirs: &[HashCheck], voters: usize, votes: bool) -> Option<bool> {
    let holders = |state: &HashCheck| theirs.iter().filter(|note| *note == state).count();
    let majority = voters / 2 + 1;
    if holders(ours) + usize::from(votes) >= majority {
        return Some(true);
    }
    theirs.iter().any(|state| state != ours && holders(state) >= majority).then_some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_decides_who_is_right() {
        let held = |hash_low| HashCheck { index: 7, hash_low, hash_high: 0 };
        for (theirs, voters, votes, expected) in [
            // This member holds 1.
            (&[1, 1][..], 3, true, Some(true)),
            (&[1, 2], 3, true, Some(true)),
            (&[2, 2], 3, true, Some(false)),
            (&[1], 3, true, Some(true)),
            // One silent, two that differ: either may be right.
            (&[2], 3, true, None),
            (&[2, 3], 3, true, None),
            (&[], 3, true, None),
            (&[2, 2, 1], 5, true, None),
            (&[2, 2, 2], 5, true, Some(false)),
            (&[2], 2, true, None),
            // Alone, or a learner, which decides nothing.
            (&[], 1, true, Some(true)),
            (&[2], 1, false, Some(false)),
            (&[1], 1, false, Some(true)),
            (&[1, 2], 3, false, None),
        ] {
            let theirs: Vec<_> = theirs.iter().copied().map(held).collect();
            assert_eq!(verdict(&held(1), &theirs, voters, votes), expected, "{theirs:?} of {voters}, votes: {votes}");
        }
    }
}
