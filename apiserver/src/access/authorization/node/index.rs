//! An index of one resource's storage keys by a term, such as pods by their node.
//!
//! It only names candidates, which are read from the local replica and checked again: it cannot grant anything. Each search first
//! reads the changes that the index lacks, so it misses nothing that the replica has. While there is no index, at the start and
//! after the history it needed was compacted, a search goes through the replica's objects. It remembers its last removals, so it
//! also serves lists at a recent revision.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use apimachinery::stored::StoredObject;
use bytes::Bytes;
use parking_lot::Mutex;
use store::{Event, WatchRange, WatchStream, mvccpb::KeyValue, watch::Step};
use tokio::task::yield_now;

use crate::registry::{resource::Resource, storage::Storage};

/// Without searches, changes are read this often. Waking for each of them would cost more than reading it.
const PERIOD: Duration = Duration::from_secs(1);
/// Building lets other tasks run after this many rows, which take a few milliseconds.
const STRETCH: usize = 1024;
/// So many removals are remembered, in some 200 KiB. A list at a revision before them goes through all objects.
const REMOVALS_MAX: usize = 1024;

/// The term of an object, if it has one. Each part of it between slashes occurs in the object's JSON.
type TermOf = fn(&Resource, &StoredObject) -> Option<String>;

/// See the module's documentation.
pub(super) struct Index {
    storage: Storage,
    resource: Arc<Resource>,
    term_of: TermOf,
    /// The JSON key, with its quotes, of the string that is the term. With it most rows need no decoding.
    member: Option<&'static str>,
    built: Mutex<Option<Built>>,
}

struct Built {
    keys: Keys,
    /// What has happened since.
    changes: WatchStream,
}

#[derive(Default)]
struct Keys {
    /// The keys share their bytes with the store.
    by_term: BTreeMap<String, BTreeSet<Bytes>>,
    /// The revision, term and key of the last removals, oldest first.
    removals: VecDeque<(i64, String, Bytes)>,
    /// No removal after this revision is forgotten.
    since: i64,
}

impl Keys {
    /// False if the key had the term already.
    fn insert(&mut self, term: String, key: Bytes) -> bool {
        self.by_term.entry(term).or_default().insert(key)
    }

    fn remove(&mut self, term: String, key: &[u8], revision: i64) {
        if let Some(keys) = self.by_term.get_mut(&term) {
            keys.remove(key);
            if keys.is_empty() {
                self.by_term.remove(&term);
            }
        }
        if self.removals.len() == REMOVALS_MAX
            && let Some((forgotten, ..)) = self.removals.pop_front()
        {
            self.since = forgotten;
        }
        self.removals.push_back((revision, term, Bytes::copy_from_slice(key)));
    }

    /// The keys that had the term at a revision or have had it since; `None` if that is too long ago.
    fn candidates(&self, term: &str, prefix: &str, revision: i64) -> Option<BTreeSet<Bytes>> {
        let removals = self.removals.iter().rev().take_while(|(at, ..)| *at > revision);
        let removed = removals.filter(|(_, own, _)| own == term).map(|(.., key)| key);
        let keys = self.by_term.get(term).into_iter().flatten().chain(removed);
        (revision >= self.since).then(|| keys.filter(|key| key.starts_with(prefix.as_bytes())).cloned().collect())
    }
}

impl Index {
    /// For a resource of the core group. [`Self::follow`] builds it.
    pub(super) fn new(storage: Storage, plural: &str, member: Option<&'static str>, term_of: TermOf) -> Self {
        let resource = storage.resources().get("", plural).expect("the resource is built in");
        Self { storage, resource, term_of, member, built: Mutex::new(None) }
    }

    /// Whether `test` holds for an object that has the term, in a namespace or, if that is empty, in any.
    pub(super) fn any(&self, term: &str, namespace: &str, test: impl Fn(&StoredObject) -> bool) -> bool {
        let holds = |object: &StoredObject| {
            (self.term_of)(&self.resource, object).is_some_and(|own| own == term) && test(object)
        };
        let Some(keys) = self.candidates(term, namespace, i64::MAX) else {
            let (mut found, part) = (false, term.rsplit('/').next().unwrap_or_default());
            self.storage.visit_local_containing("", self.resource.kind.plural, namespace, part, |_, object| {
                found = holds(object);
                !found
            });
            return found;
        };
        let mut rows = keys.iter().filter_map(|key| self.storage.view().get(key));
        rows.any(|row| self.storage.decode(&self.resource, &row).is_ok_and(|object| holds(&object)))
    }

    /// The keys of all objects that had the term at a revision, and perhaps of others. `None` if the index does not know them.
    pub(super) fn candidates(&self, term: &str, namespace: &str, revision: i64) -> Option<BTreeSet<Bytes>> {
        let present = self.storage.view().revision();
        while self.step_towards(present) {}
        let built = self.built.lock();
        // One that was built meanwhile may be of an earlier revision.
        let built = built.as_ref().filter(|built| built.changes.reached() >= present)?;
        built.keys.candidates(term, &self.resource.prefix(namespace), revision)
    }

    /// Builds the index whenever there is none, and keeps it close to the replica. Never returns.
    pub(super) async fn follow(&self) {
        loop {
            let is_missing = self.built.lock().is_none();
            if is_missing {
                let built = self.build().await;
                *self.built.lock() = built;
            }
            let present = self.storage.view().revision();
            while self.step_towards(present) {
                yield_now().await;
            }
            store::polls::wait(PERIOD).await;
        }
    }

    async fn build(&self) -> Option<Built> {
        let root = &self.resource.root;
        let page = self.storage.view().prefix(root.as_bytes(), b"", usize::MAX, 0).ok()?;
        let range = WatchRange::prefix(root, page.revision + 1);
        let keys = Keys { since: page.revision, ..Keys::default() };
        let mut built = Built { keys, changes: self.storage.store().watch(range) };
        for (count, row) in (1_usize..).zip(page.kvs) {
            if let Some(term) = self.term_of_row(&row) {
                built.keys.insert(term, row.key);
            }
            if count.is_multiple_of(STRETCH) {
                yield_now().await;
            }
        }
        Some(built)
    }

    /// Reads one batch of changes if the index is behind a revision of the replica; false if there was nothing to do.
    fn step_towards(&self, revision: i64) -> bool {
        let mut guard = self.built.lock();
        let Some(built) = guard.as_mut().filter(|built| built.changes.reached() < revision) else { return false };
        let is_intact = match built.changes.step() {
            Ok(Step::Events(batch)) => batch.events.iter().all(|event| self.apply(&mut built.keys, event)),
            Ok(Step::Behind | Step::Idle) => true,
            Err(_) => false,
        };
        if !is_intact {
            *guard = None;
        }
        true
    }

    /// False if a compaction has taken the version that the event replaced.
    fn apply(&self, keys: &mut Keys, event: &Event) -> bool {
        // Most changes leave the term as it is, and then the previous version is not read.
        if !event.is_delete()
            && let Some(term) = self.term_of_row(&event.record.kv)
            && !keys.insert(term, event.key().clone())
        {
            return true;
        }
        let Some(previous) = &event.previous else { return event.is_create() };
        if let Some(term) = self.term_of_row(&previous.kv) {
            keys.remove(term, event.key(), event.revision());
        }
        true
    }

    fn term_of_row(&self, row: &KeyValue) -> Option<String> {
        if let Some(member) = self.member
            && let Some(term) = only_string(&self.storage.text(row).ok()?, member)
        {
            return (!term.is_empty()).then(|| term.to_owned());
        }
        (self.term_of)(&self.resource, &self.storage.decode(&self.resource, row).ok()?)
    }
}

/// The value of a member, at whatever depth: empty if there is none, and `None` if it takes a parser to tell.
/// If that is not the member that was meant, such as a label of its name, the object becomes a needless candidate.
fn only_string<'a>(json: &'a [u8], member: &str) -> Option<&'a str> {
    let Some(at) = memchr::memmem::find(json, member.as_bytes()) else { return Some("") };
    let rest = std::str::from_utf8(&json[at + member.len()..]).ok()?;
    let (value, rest) = rest.strip_prefix(":\"")?.split_once('"')?;
    (!value.contains('\\') && !rest.contains(member)).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_read_without_a_parser_only_if_it_is_plain_and_stands_once() {
        for (json, expected) in [
            (r#"{"spec":{"nodeName":"one"}}"#, Some("one")),
            (r#"{"note":"{\"nodeName\":\"two\"}","f:nodeName":{},"fieldPath":"spec.nodeName"}"#, Some("")),
            (r#"{"labels":{"nodeName":"two"},"spec":{"nodeName":"one"}}"#, None),
            (r#"{"name":"nodeName","spec":{"nodeName":"one"}}"#, None),
            (r#"{"spec":{"nodeName": "one"}}"#, None),
            (r#"{"spec":{"nodeName":"o\u006ee"}}"#, None),
        ] {
            assert_eq!(only_string(json.as_bytes(), "\"nodeName\""), expected, "{json}");
        }
    }

    #[test]
    fn a_removed_key_stays_a_candidate_for_earlier_revisions_until_it_is_forgotten() {
        let mut keys = Keys { since: 5, ..Keys::default() };
        for (term, key) in [("one", "a/x"), ("one", "a/y"), ("one", "b/x"), ("two", "a/z")] {
            keys.insert(term.to_owned(), key.into());
        }
        keys.remove("one".to_owned(), b"a/x", 10);
        keys.remove("two".to_owned(), b"a/z", 11);
        let found = |keys: &Keys, revision| keys.candidates("one", "a/", revision).map(Vec::from_iter);
        assert_eq!(found(&keys, 4), None);
        assert_eq!(found(&keys, 9).unwrap(), ["a/x", "a/y"]);
        assert_eq!(found(&keys, 10).unwrap(), ["a/y"]);
        (1..REMOVALS_MAX).for_each(|_| keys.remove("two".to_owned(), b"a/z", 12));
        assert_eq!((found(&keys, 9), keys.removals.len()), (None, REMOVALS_MAX));
        assert_eq!(found(&keys, 10).unwrap(), ["a/y"]);
    }
}
