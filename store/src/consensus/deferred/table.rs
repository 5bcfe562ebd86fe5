//! The deferred puts that a leader keeps during one term.

use std::{collections::BTreeMap, ops::Bound, time::Duration};

use bytes::Bytes;
use proto::{
    etcdserverpb::{
        Compare, PutRequest, RequestOp, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
    },
    mvccpb::KeyValue,
    raftpb::DeferredPut,
};
use tokio::time::Instant;

use crate::state_machine::View;

/// More keys are not kept; their puts are written as usual.
const KEYS_MAX: usize = 20_000;
/// Nor is a larger put.
const PUT_BYTES_MAX: usize = 4096;
/// Puts in one transaction, which is limited to 128 operations.
const TRANSACTION_MAX: usize = 100;
/// A value that nothing has replaced for so long is probably the last.
const QUIET: Duration = Duration::from_secs(10);

pub(super) fn fits(put: &DeferredPut) -> bool {
    put.key.len() + put.value.len() <= PUT_BYTES_MAX
}

/// Which values are written.
#[derive(Clone, Copy)]
pub(crate) enum Flush<'a> {
    All,
    Key(&'a [u8]),
    /// Those that are no longer being replaced.
    Quiet,
}

impl<'a> Flush<'a> {
    /// An empty key stands for all.
    pub(crate) fn of(key: &'a [u8]) -> Self {
        if key.is_empty() { Self::All } else { Self::Key(key) }
    }
}

pub(super) struct Table {
    term: u64,
    /// After this member was elected.
    since: Instant,
    entries: BTreeMap<Bytes, Entry>,
}

struct Entry {
    value: Bytes,
    /// When the put was kept.
    at: Instant,
    /// The key's revision when it was last looked at.
    revision: i64,
    /// The value that was last proposed, which may have made a later revision.
    proposed: Option<Bytes>,
}

impl Entry {
    /// Whether nobody else has written the key since.
    fn follows(&self, row: &KeyValue) -> bool {
        row.mod_revision == self.revision || self.proposed.as_ref() == Some(&row.value)
    }
}

impl Table {
    pub(super) fn new(term: u64, since: Instant) -> Self {
        Self { term, since, entries: BTreeMap::new() }
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// Whether the put is kept: its key exists, and nobody else has written it since the put's revision.
    pub(super) fn keep(&mut self, view: &View, put: &DeferredPut, now: Instant) -> bool {
        let Some(row) = view.get(&put.key).filter(|_| fits(put)) else { return false };
        // Copied, so that the table does not keep whole messages in memory.
        let value = || Bytes::copy_from_slice(&put.value);
        let (is_current, has_room) = (put.revision == row.mod_revision, self.entries.len() < KEYS_MAX);
        match self.entries.get_mut(&put.key) {
            Some(entry) if is_current || (put.revision == entry.revision && entry.follows(&row)) => {
                (entry.value, entry.at, entry.revision) = (value(), now, row.mod_revision);
            }
            None if is_current && has_room => {
                let entry = Entry { value: value(), at: now, revision: row.mod_revision, proposed: None };
                self.entries.insert(Bytes::copy_from_slice(&put.key), entry);
            }
            _ => return false,
        }
        true
    }

    /// See [`crate::Store::last_deferred`]. Writing a deferred value is no new put, however late it happens.
    pub(super) fn last(&self, view: &View, key: &[u8], stored: Instant) -> Instant {
        match self.entries.get(key) {
            Some(entry) if view.get(key).is_some_and(|row| entry.follows(&row)) => entry.at,
            Some(entry) => entry.at.max(stored),
            None => self.since.max(stored),
        }
    }

    /// What writes the chosen values that are not stored yet. The entries of deleted keys are dropped.
    pub(super) fn transactions(&mut self, view: &View, flush: Flush<'_>, now: Instant) -> Vec<TxnRequest> {
        let bound = match flush {
            Flush::Key(key) => Bound::Included(key),
            Flush::All | Flush::Quiet => Bound::Unbounded,
        };
        let (mut puts, mut deleted) = (Vec::new(), Vec::new());
        for (key, entry) in self.entries.range_mut::<[u8], _>((bound, bound)) {
            if matches!(flush, Flush::Quiet) && now.saturating_duration_since(entry.at) < QUIET {
                continue;
            }
            match view.get(key) {
                Some(row) if entry.follows(&row) && row.value != entry.value => {
                    (entry.revision, entry.proposed) = (row.mod_revision, Some(entry.value.clone()));
                    puts.push(put_if_unchanged(key, entry));
                }
                Some(_) => {}
                None => deleted.push(key.clone()),
            }
        }
        for key in deleted {
            self.entries.remove(&key);
        }
        puts.chunks(TRANSACTION_MAX)
            .map(|puts| TxnRequest { success: puts.to_vec(), ..TxnRequest::default() })
            .collect()
    }
}

/// A transaction of its own, so that a key that has changed keeps no other from being written.
fn put_if_unchanged(key: &Bytes, entry: &Entry) -> RequestOp {
    let unchanged = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::ModRevision(entry.revision)),
    };
    let put = PutRequest { key: key.clone(), value: entry.value.clone(), ignore_lease: true, ..PutRequest::default() };
    let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
    RequestOp {
        request: Some(Request::RequestTxn(TxnRequest { compare: vec![unchanged], success, failure: Vec::new() })),
    }
}

#[cfg(test)]
mod tests {
    use proto::raftpb::{Command, command::Body};

    use super::*;
    use crate::state_machine::StateMachine;

    /// A table over a state with the key `k`, at revision 2.
    struct Case {
        state: StateMachine,
        table: Table,
        start: Instant,
    }

    impl Case {
        fn new() -> Self {
            let start = Instant::now();
            let case = Self { state: StateMachine::new(), table: Table::new(1, start), start };
            case.put("stored");
            case
        }

        fn apply(&self, body: Body) {
            let index = self.state.view().position().map_or(1, |last| last.index + 1);
            self.state.apply(1, index, &Command { body: Some(body), ..Command::default() }).unwrap();
        }

        fn put(&self, value: &'static str) {
            self.apply(Body::Put(PutRequest { key: "k".into(), value: value.into(), ..PutRequest::default() }));
        }

        fn at(&self, seconds: u64) -> Instant {
            self.start + Duration::from_secs(seconds)
        }

        fn row(&self) -> KeyValue {
            self.state.view().get(b"k").unwrap()
        }

        fn keep(&mut self, value: &'static str, revision: i64, seconds: u64) -> bool {
            let now = self.at(seconds);
            self.table.keep(&self.state.view(), &DeferredPut { key: "k".into(), value: value.into(), revision }, now)
        }

        fn propose(&mut self, flush: Flush<'_>, seconds: u64) -> Vec<TxnRequest> {
            let now = self.at(seconds);
            self.table.transactions(&self.state.view(), flush, now)
        }

        fn write(&mut self, flush: Flush<'_>, seconds: u64) -> Bytes {
            self.propose(flush, seconds).into_iter().for_each(|txn| self.apply(Body::Txn(txn)));
            self.row().value
        }

        /// In seconds, if the stored value was seen after so many.
        fn last(&self, stored: u64) -> u64 {
            (self.table.last(&self.state.view(), b"k", self.at(stored)) - self.start).as_secs()
        }
    }

    #[test]
    fn only_the_last_value_is_written_and_only_once() {
        let mut case = Case::new();
        let revision = case.row().mod_revision;
        assert!(case.keep("a", revision, 1) && case.keep("b", revision, 4));
        assert_eq!(case.write(Flush::Key(b"other"), 5), "stored");
        assert_eq!(case.write(Flush::Quiet, 13), "stored");
        assert_eq!(case.write(Flush::Quiet, 14), "b");
        assert_eq!(case.propose(Flush::All, 15), []);
        assert_eq!(case.last(14), 4, "writing it is no sign of life");
    }

    #[test]
    fn a_put_that_crosses_a_write_of_the_table_is_not_lost() {
        let mut case = Case::new();
        let revision = case.row().mod_revision;
        assert!(case.keep("a", revision, 1));
        let under_way = case.propose(Flush::All, 2);
        assert!(case.keep("b", revision, 3));
        under_way.into_iter().for_each(|txn| case.apply(Body::Txn(txn)));
        assert!(case.keep("c", revision, 4), "made by a member that has not applied the write");
        assert_eq!(case.write(Flush::Key(b"k"), 5), "c");
    }

    #[test]
    fn another_write_of_the_key_wins_and_counts_as_a_put() {
        let mut case = Case::new();
        let revision = case.row().mod_revision;
        assert!(case.keep("a", revision, 1));
        let under_way = case.propose(Flush::All, 2);
        case.put("other");
        under_way.into_iter().for_each(|txn| case.apply(Body::Txn(txn)));
        assert!(!case.keep("b", revision, 3));
        assert_eq!(case.write(Flush::All, 4), "other");
        assert_eq!((case.last(2), case.last(0)), (2, 1));
    }

    #[test]
    fn a_key_without_an_entry_counts_from_the_start_of_the_term() {
        let mut case = Case::new();
        case.table = Table::new(2, case.at(7));
        assert_eq!((case.last(0), case.last(9)), (7, 9));
    }
}
