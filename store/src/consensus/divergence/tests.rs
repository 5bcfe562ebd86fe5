//! Which entries and states contradict a member's. The simulation's `rolled_back` has whole clusters.

use proto::etcdserverpb::{CompactionRequest, PutRequest};

use super::*;
use crate::state_machine::StateMachine;

/// Entries 10 to 19 are of term 2, and 20 to 29 of term 4. Those before are purged.
fn log(index: u64) -> Option<EntryFingerprint> {
    (10..30).contains(&index).then_some(EntryFingerprint { term: index / 10 * 2, index, fingerprint: Some(1) })
}

#[test]
fn only_what_no_correct_leader_can_have_is_a_contradiction() {
    let current = Some(u64::MAX);
    for (what, (term, index, fingerprint), binding, expected) in [
        ("a delayed message", (2, 15, Some(1)), current, false),
        ("an ID without contents", (4, 25, None), current, false),
        ("a purged entry", (1, 5, Some(2)), current, false),
        ("an entry that replaces an unapplied one", (5, 26, Some(2)), current, false),
        ("a deposed leader's uncommitted entry", (3, 22, Some(2)), Some(19), false),
        ("the same beyond this log", (3, 40, Some(2)), None, false),
        ("a later term at an applied index", (5, 25, None), current, true),
        ("a later term at a purged index", (5, 5, None), current, true),
        ("an earlier term at an applied index", (2, 22, None), current, true),
        ("an earlier term that has committed more", (3, 40, None), Some(40), true),
        ("an applied ID with other contents", (4, 22, Some(2)), None, true),
        ("an unapplied ID with other contents", (4, 28, Some(2)), current, true),
    ] {
        let found = first_contradiction(
            log,
            Applied { term: 4, index: 25 },
            &[EntryFingerprint { term, index, fingerprint }],
            binding,
        );
        assert_eq!(found, expected.then_some(index), "{what}");
    }
}

#[test]
fn a_log_that_a_snapshot_has_replaced_is_no_evidence() {
    let theirs = [EntryFingerprint { term: 5, index: 22, fingerprint: Some(2) }];
    for index in [25, 50] {
        assert_eq!(first_contradiction(log, Applied { term: 5, index }, &theirs, Some(u64::MAX)), None);
    }
}

/// A letter puts that key, in a session if it is a capital. A dot compacts everything.
fn state_after(steps: &str) -> State {
    let state = StateMachine::new();
    for (index, step) in (1..).zip(steps.bytes()) {
        let body = match step {
            b'.' => Body::Compaction(CompactionRequest { revision: state.view().revision(), physical: false }),
            key => Body::Put(PutRequest { key: vec![key].into(), ..PutRequest::default() }),
        };
        let session = step.is_ascii_uppercase().into();
        state.apply(1, index, &Command { session, sequence: index, body: Some(body), ..Command::default() }).unwrap();
    }
    state.view().state().clone()
}

#[test]
fn no_two_states_of_one_history_contradict_each_other() {
    let steps = "aBab.Bca.ac";
    let states: Vec<State> = (0..=steps.len()).map(|length| state_after(&steps[..length])).collect();
    assert!(states.iter().all(|ours| states.iter().all(|theirs| !cannot_lead_to(ours, theirs))));
}

#[test]
fn a_snapshot_of_another_history_is_told_by_a_lost_key_an_old_key_or_a_session() {
    for (ours, theirs) in [("ab", "acc"), ("ab", "acd."), ("AB", "Acc.")] {
        assert!(cannot_lead_to(&state_after(ours), &state_after(theirs)), "{ours} and {theirs}");
    }
}
