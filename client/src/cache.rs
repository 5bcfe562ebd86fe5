//! An informer cache for one resource: maps each key to the object and a small projection of it.
//!
//! The object is the source's own `Arc` (on a master, the API server's), so a cache costs one map entry and the
//! projection `P` per object. Listeners are notified after a change is visible, and only mark keys dirty. Reads are
//! level-triggered: they see the current state.
//!
//! A panic in a projection, an index or a listener is reported for its object, and the feed goes on. A version without a
//! projection is skipped, so the cache keeps the one before it.

use std::any::Any;
use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Duration;

use apimachinery::stored::{Header, StoredObject};
use futures_util::StreamExt;
use parking_lot::{Mutex, RwLock};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::panics::guard;
use crate::source::{Selection, Source, SourceEvent};

/// A cache that has not [reached](Cache::reach) a revision in this time is so far behind that a list is no slower.
pub const BOOKMARK_TIMEOUT: Duration = Duration::from_secs(1);
/// A feed lets other tasks run after this many objects: a source that has more at hand never makes it wait.
const STRETCH: usize = 256;
/// How many changes [`Cache::changed_last`] goes back.
const CHANGED_LAST: usize = 64;

/// Namespace and name; the namespace is empty for cluster-scoped objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// Empty when the resource has no namespace.
    pub namespace: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

impl Key {
    /// A key from its parts.
    pub fn new(namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    /// The key of an object.
    pub fn of(object: &StoredObject) -> Self {
        Self::new(&*object.header().namespace, &*object.header().name)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            formatter.write_str(&self.name)
        } else {
            write!(formatter, "{}/{}", self.namespace, self.name)
        }
    }
}

/// An object of a cache.
pub struct Entry<P> {
    /// Header and bytes.
    pub object: Arc<StoredObject>,
    /// What the owner of the cache wants at hand.
    pub projection: P,
    /// When this revision arrived here, by the local monotonic clock.
    pub received: Instant,
}

impl<P> Entry<P> {
    /// The typed form, for one reconcile.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        decode(&self.object)
    }
}

/// The typed form of an object, `metadata.resourceVersion` included. A failure is reported: see [`crate::decode`].
pub fn decode<T: DeserializeOwned>(object: &StoredObject) -> Result<T, serde_json::Error> {
    crate::decode::decode(&object.json_with_revision())
}

/// What happened to a key.
pub struct Change<P> {
    /// Which object.
    pub key: Key,
    /// What was there.
    pub before: Option<Arc<Entry<P>>>,
    /// What is there now.
    pub after: Option<Arc<Entry<P>>>,
}

type Listener<P> = dyn Fn(&Change<P>) + Send + Sync;

/// The terms under which [`Cache::by_term`] finds an object. It must give the same ones each time.
pub type Terms<P> = fn(&Entry<P>) -> Vec<String>;

/// The mirror. Cheap to clone; clones share everything.
pub struct Cache<P> {
    inner: Arc<Inner<P>>,
}

impl<P> Clone for Cache<P> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

struct Inner<P> {
    selection: Selection,
    project: Box<dyn Fn(&StoredObject) -> P + Send + Sync>,
    terms: Terms<P>,
    state: RwLock<State>,
    /// `None` until the first list.
    revision: watch::Sender<Option<i64>>,
    /// The revision of the last list or bookmark. That of an event says less: a revision may have several.
    reached: watch::Sender<i64>,
    /// How many lists were asked for, and up to which of these requests one came.
    relists: watch::Sender<(u64, u64)>,
    listeners: Mutex<Vec<(u64, Arc<Listener<P>>)>>,
}

/// An [`Entry`] with any projection, so that the B-trees of [`State`] are compiled once for all caches.
trait AnyEntry: Any + Send + Sync {
    fn object(&self) -> &Arc<StoredObject>;
}

impl<P: Send + Sync + 'static> AnyEntry for Entry<P> {
    fn object(&self) -> &Arc<StoredObject> {
        &self.object
    }
}

fn typed<P: Send + Sync + 'static>(entry: &Arc<dyn AnyEntry>) -> Arc<Entry<P>> {
    let entry: Arc<dyn Any + Send + Sync> = entry.clone();
    entry.downcast().expect("a cache holds only its own entries")
}

/// The objects of one namespace by name.
type Names = BTreeMap<Arc<str>, Arc<dyn AnyEntry>>;

#[derive(Default)]
struct State {
    /// The names of one namespace are compared without it, and share one copy of it.
    namespaces: BTreeMap<Arc<str>, Names>,
    by_owner: HashMap<Box<str>, BTreeSet<Key>>,
    by_term: BTreeMap<String, BTreeSet<Key>>,
    /// Newest first.
    changed_last: VecDeque<Key>,
    /// Whether an object was ever left out because its projection panicked.
    has_skipped: bool,
    last_deletion: Option<Instant>,
}

/// Listens as long as it lives.
#[must_use]
pub struct Subscription {
    remove: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Some(remove) = self.remove.take() {
            remove();
        }
    }
}

impl<P: Send + Sync + 'static> Cache<P> {
    /// An empty cache; [`Cache::run`] fills it.
    pub fn new(selection: Selection, project: impl Fn(&StoredObject) -> P + Send + Sync + 'static) -> Self {
        Self::indexed(selection, project, |_| Vec::new())
    }

    /// As [`Cache::new`], with an index of the objects by their `terms`.
    pub fn indexed(
        selection: Selection,
        project: impl Fn(&StoredObject) -> P + Send + Sync + 'static,
        terms: Terms<P>,
    ) -> Self {
        let inner = Inner {
            selection,
            project: Box::new(project),
            terms,
            state: RwLock::default(),
            revision: watch::channel(None).0,
            reached: watch::channel(0).0,
            relists: watch::channel((0, 0)).0,
            listeners: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Mirrors `source` until `shutdown`.
    pub async fn run(self, source: Arc<dyn Source>, shutdown: CancellationToken) {
        let mut relists = self.inner.relists.subscribe();
        loop {
            let (asked, _) = *relists.borrow_and_update();
            let known = self.inner.state.read().objects();
            let mut events = source.relist_and_watch(self.inner.selection.clone(), known);
            for count in 1_usize.. {
                let event = tokio::select! {
                    () = shutdown.cancelled() => return,
                    event = events.next() => event,
                    _ = relists.wait_for(|(now, _)| *now != asked) => break,
                };
                // A source ends only with the component that feeds it.
                let Some(event) = event else { return };
                if let SourceEvent::Reset(objects, revision) = event {
                    if shutdown.run_until_cancelled(self.put_in_stretches(&objects)).await.is_none() {
                        return;
                    }
                    self.end_list(&objects, revision);
                    self.inner.relists.send_modify(|(_, done)| *done = asked);
                } else {
                    self.apply(event);
                }
                if count.is_multiple_of(STRETCH) {
                    yield_now().await;
                }
            }
        }
    }

    async fn put_in_stretches(&self, objects: &[Arc<StoredObject>]) {
        for (count, object) in (1_usize..).zip(objects) {
            self.put(object.clone());
            if count.is_multiple_of(STRETCH) {
                yield_now().await;
            }
        }
    }

    /// Waits until every change up to a revision from [`Source::request_bookmarks`] is visible and announced. Unlike
    /// [`Cache::relist`], it costs nothing for the objects that have not changed.
    pub async fn reach(&self, revision: i64) {
        let mut reached = self.inner.reached.subscribe();
        // The sender lives in `self`: waiting cannot fail.
        reached.wait_for(|reached| *reached >= revision).await.ok();
    }

    /// Lists again and waits for it. Afterwards everything is visible that was in the source before the call: a new
    /// leader must not decide by what it had heard of so far. Objects that did not change are not announced.
    pub async fn relist(&self) {
        let mut relists = self.inner.relists.subscribe();
        let mut wanted = 0;
        self.inner.relists.send_modify(|(asked, _)| {
            *asked += 1;
            wanted = *asked;
        });
        // The sender lives in `self`: waiting cannot fail.
        relists.wait_for(|(_, done)| *done >= wanted).await.ok();
    }

    /// Takes one event: what [`Cache::run`] does, and what tests do by hand.
    pub fn apply(&self, event: SourceEvent) {
        match event {
            SourceEvent::Reset(objects, revision) => {
                objects.iter().for_each(|object| self.put(object.clone()));
                self.end_list(&objects, revision);
            }
            SourceEvent::Applied(object) => {
                let revision = object.revision();
                self.put(object);
                self.inner.revision.send_replace(Some(revision));
            }
            SourceEvent::Deleted(object, revision) => {
                self.remove(&Key::of(&object));
                self.inner.revision.send_replace(Some(revision));
            }
            SourceEvent::Bookmark(revision) => self.set_reached(revision),
        }
    }

    fn set_reached(&self, revision: i64) {
        self.inner.revision.send_replace(Some(revision));
        self.inner.reached.send_replace(revision);
    }

    /// Follows the `put` of all objects of a list.
    fn end_list(&self, objects: &[Arc<StoredObject>], revision: i64) {
        self.remove_absent(objects);
        self.set_reached(revision);
    }

    fn remove_absent(&self, objects: &[Arc<StoredObject>]) {
        // A list names each object once, so nothing is absent if the numbers agree.
        if self.len() == objects.len() && !self.inner.state.read().has_skipped {
            return;
        }
        let mut absent: BTreeSet<Key> = self.inner.state.read().keys().collect();
        for object in objects {
            absent.remove(&Key::of(object));
        }
        for key in absent {
            self.remove(&key);
        }
    }

    fn put(&self, object: Arc<StoredObject>) {
        if self.inner.state.read().has(&object) {
            return;
        }
        let received = Instant::now();
        let Some(projection) = guard("a cache", &object, || (self.inner.project)(&object)) else {
            self.inner.state.write().has_skipped = true;
            return;
        };
        let after = Arc::new(Entry { object, projection, received });
        let terms = self.terms(&after);
        let mut state = self.inner.state.write();
        let Some((key, before)) = state.put(after.clone()) else { return };
        state.index(&key, before.as_deref(), Some(&*after));
        let before = before.as_ref().map(typed);
        state.index_terms(&key, before.as_deref().map_or_default(|before| self.terms(before)), terms);
        state.changed_last.truncate(CHANGED_LAST - 1);
        state.changed_last.push_front(key.clone());
        drop(state);
        self.announce(Change { key, before, after: Some(after) });
    }

    fn remove(&self, key: &Key) {
        let mut state = self.inner.state.write();
        let Some((key, before)) = state.remove(key) else { return };
        state.last_deletion = Some(Instant::now());
        state.index(&key, Some(&*before), None);
        let before = typed(&before);
        state.index_terms(&key, self.terms(&before), Vec::new());
        drop(state);
        self.announce(Change { key, before: Some(before), after: None });
    }

    fn terms(&self, entry: &Entry<P>) -> Vec<String> {
        guard("an index", &entry.object, || (self.inner.terms)(entry)).unwrap_or_default()
    }

    fn announce(&self, change: Change<P>) {
        let Some(entry) = change.after.as_ref().or(change.before.as_ref()) else { return };
        let listeners = self.inner.listeners.lock().clone();
        for (_, listener) in listeners {
            guard("an event handler", &entry.object, || listener(&change));
        }
    }

    /// Calls `listener` for every change from now on. It runs in the feed: it may only mark things.
    pub fn subscribe(&self, listener: impl Fn(&Change<P>) + Send + Sync + 'static) -> Subscription {
        let mut listeners = self.inner.listeners.lock();
        let id = listeners.last().map_or(0, |(id, _)| id + 1);
        listeners.push((id, Arc::new(listener)));
        drop(listeners);
        let inner: Weak<Inner<P>> = Arc::downgrade(&self.inner);
        let remove = move || {
            if let Some(inner) = inner.upgrade() {
                inner.listeners.lock().retain(|(other, _)| *other != id);
            }
        };
        Subscription { remove: Some(Box::new(remove)) }
    }

    /// Whether one is a clone of the other.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    /// What it mirrors.
    pub fn selection(&self) -> &Selection {
        &self.inner.selection
    }

    /// True once the first list is in.
    pub fn has_synced(&self) -> bool {
        self.inner.revision.borrow().is_some()
    }

    /// Waits for the first list.
    pub async fn synced(&self) {
        let mut revision = self.inner.revision.subscribe();
        // The sender lives in `self`: waiting cannot fail.
        revision.wait_for(Option::is_some).await.ok();
    }

    /// The last revision seen; 0 before the first list.
    pub fn revision(&self) -> i64 {
        self.inner.revision.borrow().unwrap_or_default()
    }

    /// One object.
    pub fn get(&self, key: &Key) -> Option<Arc<Entry<P>>> {
        self.inner.state.read().get(key).map(typed)
    }

    /// All objects in the order of their keys.
    pub fn list(&self) -> Vec<Arc<Entry<P>>> {
        self.inner.state.read().namespaces.values().flat_map(BTreeMap::values).map(typed).collect()
    }

    /// The objects of the last few changes that still exist, newest first. One may occur several times.
    pub fn changed_last(&self) -> Vec<Arc<Entry<P>>> {
        let state = self.inner.state.read();
        state.changed_last.iter().filter_map(|key| state.get(key).map(typed)).collect()
    }

    /// When an object last left the cache.
    pub fn last_deletion(&self) -> Option<Instant> {
        self.inner.state.read().last_deletion
    }

    /// All objects of a namespace.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<Entry<P>>> {
        let state = self.inner.state.read();
        state.namespaces.get(namespace).into_iter().flat_map(BTreeMap::values).map(typed).collect()
    }

    /// All objects with an owner reference to `uid`.
    pub fn owned_by(&self, uid: &str) -> Vec<Arc<Entry<P>>> {
        let state = self.inner.state.read();
        let keys = state.by_owner.get(uid).into_iter().flatten();
        keys.filter_map(|key| state.get(key).map(typed)).collect()
    }

    /// The objects of a namespace whose names begin with `prefix`.
    pub fn with_name_prefix(&self, namespace: &str, prefix: &str) -> Vec<Arc<Entry<P>>> {
        let state = self.inner.state.read();
        let Some(names) = state.namespaces.get(namespace) else { return Vec::new() };
        let from = names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(|(name, _)| name.starts_with(prefix)).map(|(_, entry)| typed(entry)).collect()
    }

    /// The objects that have a term, in the order of their keys.
    pub fn by_term(&self, term: &str) -> Vec<Arc<Entry<P>>> {
        let state = self.inner.state.read();
        state.by_term.get(term).into_iter().flatten().filter_map(|key| state.get(key).map(typed)).collect()
    }

    /// How many objects have a term.
    pub fn count_by_term(&self, term: &str) -> usize {
        self.inner.state.read().by_term.get(term).map_or(0, BTreeSet::len)
    }

    /// The terms in use that begin with `prefix`, without it.
    pub fn terms_after(&self, prefix: &str) -> Vec<String> {
        let state = self.inner.state.read();
        let from = state.by_term.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map_while(|(term, _)| term.strip_prefix(prefix)).map(str::to_owned).collect()
    }

    /// How many objects there are.
    pub fn len(&self) -> usize {
        self.inner.state.read().namespaces.values().map(BTreeMap::len).sum()
    }

    /// True when there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl State {
    fn objects(&self) -> Vec<Arc<StoredObject>> {
        self.namespaces.values().flat_map(BTreeMap::values).map(|entry| entry.object().clone()).collect()
    }

    /// Whether this revision of the object is here.
    fn has(&self, object: &StoredObject) -> bool {
        let Header { namespace, name, .. } = object.header();
        let known = self.namespaces.get(&**namespace).and_then(|names| names.get(&**name));
        known.is_some_and(|known| known.object().revision() == object.revision())
    }

    fn index_terms(&mut self, key: &Key, before: Vec<String>, after: Vec<String>) {
        if before == after {
            return;
        }
        for term in before {
            if let Some(keys) = self.by_term.get_mut(&term) {
                keys.remove(key);
                if keys.is_empty() {
                    self.by_term.remove(&term);
                }
            }
        }
        for term in after {
            self.by_term.entry(term).or_default().insert(key.clone());
        }
    }

    fn keys(&self) -> impl Iterator<Item = Key> {
        let all = self.namespaces.iter();
        all.flat_map(|(namespace, names)| names.keys().map(|name| Key::new(namespace.clone(), name.clone())))
    }

    fn get(&self, key: &Key) -> Option<&Arc<dyn AnyEntry>> {
        self.namespaces.get(&key.namespace)?.get(&key.name)
    }

    /// The key as it stands in the map and what stood there; `None` when that is of the same revision.
    fn put(&mut self, entry: Arc<dyn AnyEntry>) -> Option<(Key, Option<Arc<dyn AnyEntry>>)> {
        let Header { namespace, name, .. } = entry.object().header();
        let known = self.namespaces.get_key_value(&**namespace).map(|(known, _)| known.clone());
        let namespace = known.unwrap_or_else(|| Arc::from(&**namespace));
        match self.namespaces.entry(namespace.clone()).or_default().entry(Arc::from(&**name)) {
            MapEntry::Occupied(there) if there.get().object().revision() == entry.object().revision() => None,
            MapEntry::Occupied(mut there) => {
                let key = Key { namespace, name: there.key().clone() };
                Some((key, Some(there.insert(entry))))
            }
            MapEntry::Vacant(free) => {
                let key = Key { namespace, name: free.key().clone() };
                free.insert(entry);
                Some((key, None))
            }
        }
    }

    fn remove(&mut self, key: &Key) -> Option<(Key, Arc<dyn AnyEntry>)> {
        let names = self.namespaces.get_mut(&key.namespace)?;
        let (name, entry) = names.remove_entry(&key.name)?;
        if names.is_empty() {
            self.namespaces.remove(&key.namespace);
        }
        Some((Key { namespace: key.namespace.clone(), name }, entry))
    }

    fn index(&mut self, key: &Key, before: Option<&dyn AnyEntry>, after: Option<&dyn AnyEntry>) {
        for owner in before.iter().flat_map(|entry| entry.object().header().owner_references.iter()) {
            if let Some(keys) = self.by_owner.get_mut(&*owner.uid) {
                keys.remove(key);
                if keys.is_empty() {
                    self.by_owner.remove(&*owner.uid);
                }
            }
        }
        for owner in after.iter().flat_map(|entry| entry.object().header().owner_references.iter()) {
            self.by_owner.entry(Box::from(&*owner.uid)).or_default().insert(key.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;
    use serde_json::json;

    use super::*;
    use crate::source::Resource;
    use crate::source::wire::stored_object;

    fn object(namespace: &str, name: &str, revision: i64, owner: Option<&str>) -> Arc<StoredObject> {
        let owners: Vec<_> = owner
            .map(|uid| json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid}))
            .into_iter()
            .collect();
        let value = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {
            "namespace": namespace, "name": name, "uid": format!("uid-{name}"),
            "resourceVersion": revision.to_string(), "ownerReferences": owners,
        }});
        Arc::new(stored_object(&value.to_string()).unwrap())
    }

    fn names(entries: &[Arc<Entry<()>>]) -> Vec<&str> {
        entries.iter().map(|entry| &*entry.object.header().name).collect()
    }

    /// Every list finds what is in the map at that moment; no changes are told.
    struct Lists(Arc<Mutex<Vec<Arc<StoredObject>>>>);

    impl Source for Lists {
        fn list_and_watch(&self, _selection: Selection) -> futures_util::stream::BoxStream<'static, SourceEvent> {
            let now = SourceEvent::Reset(self.0.lock().clone(), 1);
            futures_util::stream::iter([now]).chain(futures_util::stream::pending()).boxed()
        }
    }

    #[tokio::test]
    async fn after_a_relist_everything_is_visible() {
        let objects = Arc::new(Mutex::new(vec![object("a", "x", 1, None)]));
        let cache = Cache::new(Selection::all(Resource::new("", "v1", "pods")), |_| ());
        let shutdown = CancellationToken::new();
        let feed = tokio::spawn(cache.clone().run(Arc::new(Lists(objects.clone())), shutdown.clone()));
        cache.relist().await;
        assert_eq!(names(&cache.list()), ["x"]);
        objects.lock().push(object("a", "y", 2, None));
        cache.relist().await;
        assert_eq!(names(&cache.list()), ["x", "y"]);
        shutdown.cancel();
        feed.await.unwrap();
    }

    #[test]
    fn a_revision_is_reached_by_a_bookmark_and_not_by_one_of_its_events() {
        let cache = Cache::new(Selection::all(Resource::new("", "v1", "pods")), |_| ());
        let has_reached = |revision| cache.reach(revision).now_or_never().is_some();
        cache.apply(SourceEvent::Reset(Vec::new(), 5));
        cache.apply(SourceEvent::Applied(object("a", "x", 6, None)));
        assert!(has_reached(5) && !has_reached(6));
        cache.apply(SourceEvent::Applied(object("a", "y", 6, None)));
        cache.apply(SourceEvent::Bookmark(7));
        assert!(has_reached(6) && !has_reached(8));
    }

    #[tokio::test]
    async fn other_tasks_run_while_a_long_list_is_applied() {
        let objects: Vec<_> = (0..STRETCH * 3).map(|number| object("a", &number.to_string(), 1, None)).collect();
        let cache = Cache::new(Selection::all(Resource::new("", "v1", "pods")), |_| ());
        let mut feed =
            Box::pin(cache.clone().run(Arc::new(Lists(Arc::new(Mutex::new(objects)))), CancellationToken::new()));
        assert!(feed.as_mut().now_or_never().is_none());
        assert_eq!((cache.len(), cache.has_synced()), (STRETCH, false));
        tokio::spawn(feed);
        tokio::time::timeout(Duration::from_secs(60), cache.synced()).await.unwrap();
        assert_eq!(cache.len(), STRETCH * 3);
    }

    #[test]
    fn only_the_last_changes_are_remembered() {
        let cache = Cache::new(Selection::all(Resource::new("", "v1", "pods")), |_| ());
        for revision in 1..=100 {
            cache.apply(SourceEvent::Applied(object("a", &format!("p{revision}"), revision, None)));
        }
        cache.apply(SourceEvent::Deleted(object("a", "p99", 99, None), 101));
        let changed = cache.changed_last();
        assert_eq!(changed.len(), CHANGED_LAST - 1);
        assert_eq!(names(&changed[..2]), ["p100", "p98"]);
    }

    #[test]
    fn indices_follow_changes_and_a_reset_keeps_what_did_not_change() {
        let cache = Cache::new(Selection::all(Resource::new("", "v1", "pods")), |_| ());
        let changes = Arc::new(AtomicUsize::new(0));
        let counter = changes.clone();
        let subscription = cache.subscribe(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        assert!(!cache.has_synced());
        cache.apply(SourceEvent::Reset(vec![object("a", "x", 1, Some("o")), object("b", "y", 2, Some("o"))], 5));
        assert!(cache.has_synced());
        assert_eq!(names(&cache.owned_by("o")), ["x", "y"]);
        assert_eq!(names(&cache.in_namespace("a")), ["x"]);
        cache.apply(SourceEvent::Applied(object("a", "x", 6, None)));
        assert_eq!(names(&cache.owned_by("o")), ["y"]);
        assert_eq!(changes.load(Ordering::Relaxed), 3);
        cache.apply(SourceEvent::Reset(vec![object("a", "x", 6, None)], 7));
        assert_eq!(changes.load(Ordering::Relaxed), 4, "only the absent one was announced");
        drop(subscription);
        cache.apply(SourceEvent::Deleted(object("a", "x", 6, None), 8));
        assert_eq!((changes.load(Ordering::Relaxed), cache.len(), cache.revision()), (4, 0, 8));
    }

    #[test]
    fn a_panic_in_a_projection_an_index_or_a_listener_affects_only_its_object() {
        let cache = Cache::indexed(
            Selection::all(Resource::new("", "v1", "pods")),
            |object| assert_ne!(&*object.header().name, "projection"),
            |entry| {
                assert_ne!(&*entry.object.header().name, "index");
                vec!["all".to_owned()]
            },
        );
        let heard = Arc::new(AtomicUsize::new(0));
        let counter = heard.clone();
        let _broken = cache.subscribe(|change| assert_ne!(&*change.key.name, "listener"));
        let _sound = cache.subscribe(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        let objects = ["projection", "index", "listener", "sound"].map(|name| object("a", name, 1, None));
        cache.apply(SourceEvent::Reset(objects.into(), 1));
        assert_eq!(names(&cache.list()), ["index", "listener", "sound"]);
        assert_eq!(names(&cache.by_term("all")), ["listener", "sound"]);
        assert_eq!(heard.load(Ordering::Relaxed), 3);

        // The numbers agree, and yet "index" is gone.
        let objects = ["projection", "listener", "sound"].map(|name| object("a", name, 1, None));
        cache.apply(SourceEvent::Reset(objects.into(), 2));
        assert_eq!(names(&cache.list()), ["listener", "sound"]);
    }
}
