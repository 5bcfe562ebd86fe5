//! Tracks which AppendEntries requests each follower has acknowledged, in send order.
//!
//! Only the answer to an append that left after a read began says anything about that read (Raft thesis, section 6.4). openraft
//! 0.10.0-alpha.37 takes an answer for that of the last request that ends with the same entry, which may be a later notice of a
//! commit. So an answer that was long on its way can confirm a leader that has a successor by now, and the store counts for itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;

/// A moment, as the number of appends that had left by then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark(u64);

/// An append on its way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sent {
    term: u64,
    at: Mark,
}

/// Of one member; clones are the same ones.
#[derive(Clone, Default)]
pub(crate) struct Acknowledgements(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    now: Mark,
    /// The newest append that a member has answered.
    answered: BTreeMap<u64, Sent>,
}

impl Acknowledgements {
    pub(crate) fn now(&self) -> Mark {
        self.0.lock().now
    }

    /// An append of this term is about to leave.
    pub(crate) fn send(&self, term: u64) -> Sent {
        let mut state = self.0.lock();
        state.now.0 += 1;
        Sent { term, at: state.now }
    }

    /// The member was in no later term when it got the append.
    pub(crate) fn answered(&self, member: u64, sent: Sent) {
        let mut state = self.0.lock();
        let newest = state.answered.entry(member).or_default();
        *newest = sent.max(*newest);
    }

    /// Forgets those who are members no more.
    pub(crate) fn retain(&self, is_member: impl Fn(&u64) -> bool) {
        self.0.lock().answered.retain(|member, _| is_member(member));
    }

    /// Whether the leader of a term is a quorum with those who have answered what it sent after a moment.
    pub(crate) fn confirm(&self, leader: u64, term: u64, after: Mark, configurations: &[BTreeSet<u64>]) -> bool {
        let state = self.0.lock();
        let has_answered = |voter| state.answered.get(&voter).is_some_and(|sent| sent.term == term && sent.at > after);
        are_quorum(|voter| voter == leader || has_answered(voter), configurations)
    }
}

/// Whether those who agree are a majority of the voters; while those change, of the old ones and of the new ones.
pub(crate) fn are_quorum(agrees: impl Fn(u64) -> bool, configurations: &[BTreeSet<u64>]) -> bool {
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

    #[test]
    fn only_answers_to_what_left_later_and_in_the_same_term_confirm() {
        let acknowledgements = Acknowledgements::default();
        let early = acknowledgements.send(7);
        let read = acknowledgements.now();
        let confirms = |term| acknowledgements.confirm(1, term, read, &[[1, 2, 3].into()]);
        let late = acknowledgements.send(7);

        acknowledgements.answered(2, early);
        acknowledgements.answered(4, late);
        assert!(!confirms(7), "one answers what left before the read, and the other has no vote");

        // Heartbeats and entries overtake each other.
        acknowledgements.answered(3, late);
        acknowledgements.answered(3, early);
        assert!(confirms(7) && !confirms(6) && !confirms(8));
    }
}
