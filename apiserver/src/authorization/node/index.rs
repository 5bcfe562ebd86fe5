//! An index of one resource's storage keys by a term, such as pods by their node.
//!
//! It only names candidates, which are read from the local replica and checked again: it cannot grant anything. Each search first
//! reads the changes that the index lacks, so it misses nothing that the replica has. While there is no index, at the start and
//! after the history it needed was compacted, a search goes through the replica's objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use api::stored::StoredObject;
use bytes::Bytes;
use parking_lot::Mutex;
use store::{Event, WatchRange, WatchStream, mvccpb::KeyValue, watch::Step};
use tokio::{task::yield_now, time::sleep};

use crate::registry::{resource::Resource, storage::Storage};

/// Without searches, changes are read this often. Waking for each of them would cost more than reading it.
const PERIOD: Duration = Duration::from_secs(1);
/// Building lets other tasks run after this many rows, which take a few milliseconds.
const STRETCH: usize = 1024;

/// The term of an object, if it has one. Each part of it between slashes occurs in the object's JSON.
type TermOf = fn(&Resource, &StoredObject) -> Option<String>;

/// See the module's documentation.
pub(super) struct Index {
    storage: Storage,
    resource: Arc<Resource>,
    term_of: TermOf,
    built: Mutex<Option<Built>>,
}

struct Built {
    /// The keys share their bytes with the store.
    keys: BTreeMap<String, BTreeSet<Bytes>>,
    /// What has happened since.
    changes: WatchStream,
}

impl Index {
    /// For a resource of the core group. [`Self::follow`] builds it.
    pub(super) fn new(storage: Storage, plural: &str, term_of: TermOf) -> Self {
        let resource = storage.resources().get("", plural).expect("the resource is built in");
        Self { storage, resource, term_of, built: Mutex::new(None) }
    }

    /// Whether `test` holds for an object that has the term, in a namespace or, if that is empty, in any.
    pub(super) fn any(&self, term: &str, namespace: &str, test: impl Fn(&StoredObject) -> bool) -> bool {
        let holds = |object: &StoredObject| {
            (self.term_of)(&self.resource, object).is_some_and(|own| own == term) && test(object)
        };
        let Some(keys) = self.candidates(term, &self.resource.prefix(namespace)) else {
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

    /// `None` while there is no index.
    fn candidates(&self, term: &str, prefix: &str) -> Option<Vec<Bytes>> {
        let present = self.storage.view().revision();
        while self.step_towards(present) {}
        let built = self.built.lock();
        // One that was built meanwhile may be of an earlier revision.
        let built = built.as_ref().filter(|built| built.changes.reached() >= present)?;
        let keys = built.keys.get(term).into_iter().flatten();
        Some(keys.filter(|key| key.starts_with(prefix.as_bytes())).cloned().collect())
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
            sleep(PERIOD).await;
        }
    }

    async fn build(&self) -> Option<Built> {
        let root = self.resource.root.as_bytes();
        let page = self.storage.view().prefix(root, b"", usize::MAX, 0).ok()?;
        // The root ends with a slash, so the end of its range ends with the byte after it.
        let mut end = root.to_vec();
        *end.last_mut()? += 1;
        let (key, start_revision) = (Bytes::copy_from_slice(root), page.revision + 1);
        let range = WatchRange { key, range_end: end.into(), start_revision, ..WatchRange::default() };
        let mut built = Built { keys: BTreeMap::new(), changes: self.storage.store().watch(range) };
        for (count, row) in (1_usize..).zip(page.kvs) {
            if let Some(term) = self.term_of_row(&row) {
                built.keys.entry(term).or_default().insert(row.key);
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
    fn apply(&self, keys: &mut BTreeMap<String, BTreeSet<Bytes>>, event: &Event) -> bool {
        // Most changes leave the term as it is, and then the previous version is not read.
        if !event.is_delete()
            && let Some(term) = self.term_of_row(&event.record.kv)
            && !keys.entry(term).or_default().insert(event.key().clone())
        {
            return true;
        }
        let Some(previous) = &event.previous else { return event.is_create() };
        if let Some(term) = self.term_of_row(&previous.kv)
            && let Some(others) = keys.get_mut(&term)
        {
            others.remove(event.key());
            if others.is_empty() {
                keys.remove(&term);
            }
        }
        true
    }

    fn term_of_row(&self, row: &KeyValue) -> Option<String> {
        (self.term_of)(&self.resource, &self.storage.decode(&self.resource, row).ok()?)
    }
}
