//! Which records are new since a checkpoint, and which are gone.
//!
//! The live ones are compared by key. The old ones are not: their index changes all over, and as long as somebody holds an earlier
//! version of it, each write has to copy one of its leaves. Every old version is named by exactly one event, though, as what that
//! replaced or as its deletion. And the log of events changes at its two ends only.

use crate::{
    env::throttle::RateLimit,
    mvcc::{
        Mvcc,
        index::Tree,
        revision::{Batch, Record, RecordAt},
    },
    state_machine::{State, View},
};

/// What a checkpoint needs of a state: all but the index of old versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outline {
    pub(super) state: State,
    /// How many records the state has, live and old.
    records: usize,
}

impl Outline {
    pub(crate) fn of(view: &View) -> Self {
        let mut state = view.state().clone();
        let records = state.mvcc.current.len() + state.mvcc.past.len();
        state.mvcc.past = Tree::default();
        Self { state, records }
    }

    /// See [`View::bytes`].
    pub(crate) fn bytes(&self) -> u64 {
        self.state.mvcc.bytes
    }
}

/// The records of two states that differ.
#[derive(Default)]
pub(super) struct Differences<'a> {
    /// In the order of their places, which stand beside them so that sorting need not fetch them from memory again.
    pub(super) new: Vec<(RecordAt, &'a Record)>,
    pub(super) gone: Vec<&'a Record>,
}

impl<'a> Differences<'a> {
    /// `after` has grown out of `before`, or that is empty.
    pub(super) fn between(before: &'a Outline, after: &'a Outline, rate_limit: &mut RateLimit<'_>) -> Self {
        let found = Self::of_key_spaces(&before.state.mvcc, &after.state.mvcc, rate_limit);
        debug_assert_eq!(before.records + found.new.len(), after.records + found.gone.len());
        found
    }

    fn of_key_spaces(before: &'a Mvcc, after: &'a Mvcc, rate_limit: &mut RateLimit<'_>) -> Self {
        let mut found = Self::default();
        // Live before and old now: they are in the rows already.
        let mut aged = Vec::new();
        before.log.diff(&after.log, |was, is| {
            match (was, is) {
                (Some(was), None) => found.gone.extend(old_versions(was)),
                // At the compacted revision itself deletions stay.
                (Some(was), Some(_)) => found.gone.extend(old_versions(was).filter(|record| !record.tombstone)),
                (None, is) => {
                    for record in is.into_iter().flat_map(old_versions) {
                        if record.kv.mod_revision > before.revision {
                            found.new.push((record.at(), record));
                        } else {
                            aged.push(record.at());
                        }
                    }
                }
            }
            rate_limit.small_step();
        });
        aged.sort_unstable();
        before.current.diff(&after.current, |was, is| {
            found.gone.extend(was.map(|was| &*was.0).filter(|was| aged.binary_search(&was.at()).is_err()));
            found.new.extend(is.map(|is| (is.0.at(), &*is.0)));
            rate_limit.small_step();
        });
        found.new.sort_unstable_by_key(|(at, _)| *at);
        found
    }
}

/// The records that go when the batch does.
fn old_versions(batch: &Batch) -> impl Iterator<Item = &Record> {
    batch.events.iter().flat_map(|event| {
        let deletion = Some(&*event.record).filter(|record| record.tombstone);
        event.previous.as_deref().into_iter().chain(deletion)
    })
}
