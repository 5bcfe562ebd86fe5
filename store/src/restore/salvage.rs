//! Which entries of a damaged log may follow the state.
//!
//! Raft commits entries in order, so none may be skipped. An entry behind something that cannot be read follows if the state holds
//! everything before it, or if the entry before it is there and of the same term: one leader wrote both then, in this order.
//! Otherwise what is missing may have replaced the entries before it.

use std::{collections::BTreeMap, path::Path};

use bytes::Bytes;

use crate::{
    config::Owner,
    env::Disk,
    state_machine::Position,
    storage::wal::{Entry, Part, WalError, salvage},
};

/// Entries that can be read and were left out, since one before them cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeftOut {
    /// How many.
    pub entries: u64,
    /// The index of the first one.
    pub first: u64,
    /// That of the last one.
    pub last: u64,
}

/// The entries after the state.
pub(super) struct Salvage {
    /// The first entry that the state does not hold.
    next: u64,
    /// The term of the last one that it holds.
    term: u64,
    following: BTreeMap<u64, Entry>,
    /// Those behind a hole, as long as nothing tells that they follow.
    apart: BTreeMap<u64, Entry>,
    behind_hole: bool,
}

impl Salvage {
    /// Nothing yet; the state ends with this entry.
    pub(super) fn after(state: Option<Position>) -> Self {
        let (next, term) = state.map_or((0, 0), |state| (state.index + 1, state.term));
        Self { next, term, following: BTreeMap::new(), apart: BTreeMap::new(), behind_hole: false }
    }

    /// Reads a log.
    pub(super) fn read(mut self, disk: &dyn Disk, log: &Path, owner: Owner) -> Result<Self, WalError> {
        salvage(disk, log, owner, |part| self.take(part))?;
        Ok(self)
    }

    fn take(&mut self, part: Part) {
        match part {
            Part::Entry(entry) => self.take_entry(entry),
            Part::Truncate(last) => self.truncate_from(last.map_or(0, |last| last.index + 1)),
            Part::Hole => self.behind_hole = true,
        }
    }

    fn take_entry(&mut self, entry: Entry) {
        let index = entry.index;
        if index >= self.next && entry.term < self.term {
            // The state holds what took its place.
            return;
        }
        let is_known = |at: u64| self.following.get(&at).is_some_and(|known| known.term == entry.term);
        if index <= self.next || is_known(index) || is_known(index - 1) {
            self.behind_hole = false;
        }
        // What stood here and behind it was taken out before, even if the record of that cannot be read.
        self.truncate_from(index);
        // A copy, so that a few entries do not keep a whole segment in memory.
        let entry = Entry { data: Bytes::copy_from_slice(&entry.data), ..entry };
        if self.behind_hole {
            self.apart.insert(index, entry);
            return;
        }
        self.apart.clear();
        if index > self.next && !self.following.contains_key(&(index - 1)) {
            // Nothing is missing here: a snapshot took the place of all entries before.
            self.following.clear();
        }
        if index >= self.next {
            self.following.insert(index, entry);
        }
    }

    fn truncate_from(&mut self, index: u64) {
        drop((self.following.split_off(&index), self.apart.split_off(&index)));
    }

    /// The entries that follow the state without a gap, and what is left out.
    pub(super) fn finish(mut self) -> (Vec<Entry>, Option<LeftOut>) {
        let mut entries = Vec::new();
        while let Some(entry) = self.following.remove(&self.next) {
            entries.push(entry);
            self.next += 1;
        }
        let mut rest = self.following;
        rest.append(&mut self.apart);
        let ends = rest.first_key_value().zip(rest.last_key_value());
        let left_out =
            ends.map(|((first, _), (last, _))| LeftOut { entries: rest.len() as u64, first: *first, last: *last });
        (entries, left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::wal::{self, EntryKind};

    fn entry(term: u64, index: u64) -> Part {
        Part::Entry(Entry { term, index, kind: EntryKind::Blank, data: Bytes::new() })
    }

    /// What follows a state that ends with entry 3 of term 1, as terms and indexes, and which entries are left out.
    fn check(parts: &[Part], follows: &[(u64, u64)], apart: Option<(u64, u64, u64)>) {
        let mut salvage = Salvage::after(Some(Position { term: 1, index: 3 }));
        parts.iter().cloned().for_each(|part| salvage.take(part));
        let (entries, left_out) = salvage.finish();
        let entries: Vec<_> = entries.iter().map(|entry| (entry.term, entry.index)).collect();
        assert_eq!(entries, follows, "{parts:?}");
        assert_eq!(left_out.map(|left| (left.entries, left.first, left.last)), apart, "{parts:?}");
    }

    #[test]
    fn no_entry_is_skipped_and_none_that_may_have_been_replaced_is_followed() {
        use Part::Hole;
        let cut = |index| Part::Truncate(Some(wal::Position { term: 1, index }));
        // An entry is missing.
        check(&[entry(1, 4), Hole, entry(1, 6), entry(1, 7)], &[(1, 4)], Some((2, 6, 7)));
        // The state holds what is missing.
        check(&[entry(1, 2), Hole, entry(1, 4), entry(1, 5)], &[(1, 4), (1, 5)], None);
        check(&[entry(1, 2), Hole, entry(1, 5)], &[], Some((1, 5, 5)));
        // What is missing was no entry: whoever wrote number 5 in term 1 had this number 4.
        check(&[entry(1, 4), Hole, entry(1, 5)], &[(1, 4), (1, 5)], None);
        // Another number 4 may be missing.
        check(&[entry(1, 4), Hole, entry(2, 5)], &[(1, 4)], Some((1, 5, 5)));
        // What was there has been replaced, be it known when or not.
        check(&[entry(1, 4), entry(1, 5), entry(1, 6), Hole, entry(2, 5)], &[(1, 4)], Some((1, 5, 5)));
        check(&[entry(1, 4), entry(2, 5), entry(2, 6), Hole, entry(2, 5)], &[(1, 4), (2, 5)], None);
        // What came later replaced everything from the hole on.
        check(&[entry(1, 4), Hole, entry(1, 6), cut(3), entry(2, 4)], &[(2, 4)], None);
        // Without a hole, terms may change.
        check(&[entry(1, 4), entry(2, 5), cut(4), entry(3, 5)], &[(1, 4), (3, 5)], None);
        // The state is of a later term.
        check(&[entry(0, 4), entry(0, 5)], &[], None);
        // A snapshot came in between.
        check(&[entry(1, 4), entry(2, 9)], &[], Some((1, 9, 9)));
        // The log begins too late.
        check(&[entry(1, 8), entry(1, 9)], &[], Some((2, 8, 9)));
    }
}
