//! One hub per watched resource, which decodes each change once for all watchers.
//!
//! A watcher is a cursor, not a queue. It reads the hub's ring buffer of recent events, or the store's history if it is
//! further behind, so a slow watcher uses no extra memory and loses nothing. Watchers with the same selectors share an
//! [`Audience`], so unrelated events cost them nothing.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use apimachinery::stored::StoredObject;
use parking_lot::Mutex;
use store::{WatchBatch, WatchItem, WatchRange, WatchStream, mvccpb::KeyValue, watch::Step};
use tokio::{
    sync::{Notify, watch},
    task::yield_now,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    audience::{Audience, Told, Topic},
    frame::Cached,
    ring_space::RingSpace,
};
use crate::registry::{
    resource::Resource,
    storage::{Storage, read::Selection},
};

const RING_BYTES: usize = 8 << 20;
const RING_EVENTS: usize = 16_384;
/// One batch in this many goes to the audiences of all nodes, so that they drop old events and the ended ones are removed.
const SWEEP_EVERY: u64 = 64;
/// A watcher has at least this long to read an event that the store has compacted.
const EXPIRY_PAUSE: Duration = Duration::from_secs(4);

/// One change of one object.
pub(crate) struct Event {
    /// The revision the change made.
    pub(crate) revision: i64,
    /// The object afterwards; `None` when it was deleted.
    pub(crate) object: Option<Arc<StoredObject>>,
    /// The object before; `None` when it is new.
    pub(crate) previous: Option<Arc<StoredObject>>,
    /// What was already encoded of it.
    pub(crate) cached: Cached,
}

impl Event {
    fn size(&self) -> usize {
        [&self.object, &self.previous].into_iter().flatten().map(|object| object.json().len()).sum::<usize>() + 256
    }
}

/// Events in order, and what they mean to whom they are told; every change up to `revision` has been told.
pub(crate) struct Batch {
    pub(crate) revision: i64,
    pub(crate) events: Vec<Told>,
}

struct Ring {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    /// Every event from this revision on is here.
    first: i64,
    /// Every event up to this revision is here.
    reached: i64,
    space: Arc<RingSpace>,
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.space.release(self.bytes);
    }
}

impl Ring {
    fn new(reached: i64, space: Arc<RingSpace>) -> Self {
        Self { events: VecDeque::new(), bytes: 0, first: reached + 1, reached, space }
    }

    fn push(&mut self, events: &[Arc<Event>], reached: i64) {
        let bytes = events.iter().map(|event| event.size()).sum::<usize>();
        self.bytes += bytes;
        self.space.take(bytes);
        self.events.extend(events.iter().cloned());
        self.reached = reached;
        self.trim(0);
    }

    /// Drops the oldest events while there is no room for them, and those up to a compacted revision: they would keep the versions
    /// alive that the store has given up.
    fn trim(&mut self, compacted: i64) {
        while let Some(oldest) = self.events.front().map(|event| event.revision) {
            let is_full =
                self.bytes > RING_BYTES || self.events.len() > RING_EVENTS || self.space.is_exceeded_by(self.bytes);
            if oldest > compacted && !is_full {
                return;
            }
            // A revision is never split.
            while let Some(event) = self.events.pop_front_if(|event| event.revision == oldest) {
                self.bytes -= event.size();
                self.space.release(event.size());
            }
            self.first = oldest + 1;
        }
    }

    fn from(&self, revision: i64) -> Vec<Arc<Event>> {
        let start = self.events.partition_point(|event| event.revision < revision);
        self.events.range(start..).cloned().collect()
    }

    /// The object that a row was read as when it was new, if that is not long ago.
    fn read_before(&self, row: &KeyValue) -> Option<Arc<StoredObject>> {
        if row.mod_revision < self.first {
            return None;
        }
        let start = self.events.partition_point(|event| event.revision < row.mod_revision);
        let made = self.events.range(start..).take_while(|event| event.revision == row.mod_revision);
        // An object is a part of its row's bytes, unless they were not JSON.
        let text = row.value.get(1..)?.as_ptr();
        made.filter_map(|event| event.object.as_ref()).find(|object| object.json().as_ptr() == text).cloned()
    }
}

/// How things stood when old events were last dropped.
struct Expiry {
    at: Instant,
    compacted: i64,
}

/// The events of one resource.
pub(crate) struct Hub {
    storage: Storage,
    resource: Arc<Resource>,
    ring: Mutex<Ring>,
    /// Locked before the ring. An audience ends with its last watcher. They are told in the same order each time, so that a
    /// simulation can be repeated.
    audiences: Mutex<BTreeMap<Topic, Weak<Audience>>>,
    /// Has the feed look at the store now. Otherwise a quiet resource learns only every few seconds how far the store is.
    asked: Notify,
    /// Changes after each such look.
    looked: watch::Sender<()>,
}

impl Hub {
    /// A hub, and the task that feeds it until `shutdown`.
    pub(crate) fn new(
        storage: Storage,
        resource: Arc<Resource>,
        space: Arc<RingSpace>,
        shutdown: CancellationToken,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send) {
        let reached = storage.view().revision();
        let ring = Ring::new(reached, space);
        let (asked, looked) = (Notify::new(), watch::Sender::new(()));
        let hub =
            Arc::new(Self { storage, resource, ring: Mutex::new(ring), audiences: Mutex::default(), asked, looked });
        let feed = hub.clone().feed(shutdown);
        (hub, feed)
    }

    async fn feed(self: Arc<Self>, shutdown: CancellationToken) {
        let mut rows = self.rows(self.ring.lock().reached + 1);
        let mut expiry = Expiry { at: Instant::now(), compacted: 0 };
        for turn in 0_u64.. {
            let (item, is_asked) = tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.resource.gone.cancelled() => return,
                item = rows.next() => (item, false),
                () = self.asked.notified() => (at_once(&mut rows), true),
            };
            match item.and_then(complete) {
                Ok(WatchItem::Events(batch)) => {
                    self.publish(&self.events(&batch), batch.revision, turn.is_multiple_of(SWEEP_EVERY))
                }
                Ok(WatchItem::Progress(revision)) => self.ring.lock().reached = revision,
                Err(store::Error::Compacted { .. }) => rows = self.restart(),
                Err(error) => return tracing::debug!(%error, resource = self.resource.kind.plural, "watch ended"),
            }
            self.expire(&mut expiry);
            if is_asked {
                self.looked.send_replace(());
            }
            if rows.is_behind() {
                yield_now().await;
            }
        }
    }

    /// Drops the events that were compacted a while ago, and the audiences that have ended.
    fn expire(&self, last: &mut Expiry) {
        if last.at.elapsed() < EXPIRY_PAUSE {
            return;
        }
        let mut ring = self.ring.lock();
        ring.trim(last.compacted);
        let (kept, reached) = (ring.events.len(), ring.reached);
        ring.events.shrink_to(2 * kept);
        drop(ring);
        self.publish(&[], reached, true);
        *last = Expiry { at: Instant::now(), compacted: self.storage.view().compacted() };
    }

    /// Waits until every event up to a revision of the local replica has been told.
    async fn reach(&self, revision: i64) {
        let mut looked = self.looked.subscribe();
        let is_behind = || self.ring.lock().reached < revision;
        while is_behind() {
            self.asked.notify_one();
            // The sender lives in `self`: waiting cannot fail.
            looked.changed().await.ok();
        }
    }

    /// Tells events. Audiences have them before the ring says how far everything is told.
    fn publish(&self, events: &[Arc<Event>], reached: i64, sweep: bool) {
        let mut audiences = self.audiences.lock();
        let first = self.ring.lock().first;
        let tell = |audience: &Weak<Audience>| audience.upgrade().inspect(|audience| audience.tell(events, first));
        if sweep || audiences.last_key_value().is_none_or(|(topic, _)| topic.node.is_empty()) {
            audiences.retain(|_, audience| tell(audience).is_some());
        } else {
            // Every agent watches the pods of its node. A pod's change must not cost more with each of them.
            let objects = events.iter().flat_map(|event| event.object.iter().chain(&event.previous));
            let nodes = objects.filter_map(|object| self.resource.field(object.header(), "spec.nodeName"));
            for node in nodes.chain([""]).collect::<BTreeSet<&str>>() {
                let of_node = audiences.range(Topic::first_of(node)..).take_while(|(topic, _)| *topic.node == *node);
                for (_, audience) in of_node {
                    tell(audience);
                }
            }
        }
        self.ring.lock().push(events, reached);
    }

    /// Begins again after a snapshot replaced the history; cursors behind it find that out by themselves.
    fn restart(&self) -> WatchStream {
        let reached = self.storage.view().revision();
        let audiences = self.audiences.lock();
        let space = self.ring.lock().space.clone();
        *self.ring.lock() = Ring::new(reached, space);
        audiences.values().filter_map(Weak::upgrade).for_each(|audience| audience.restart(reached));
        drop(audiences);
        self.rows(reached + 1)
    }

    /// Those who watch this.
    fn audience(&self, namespace: &str, selection: &Arc<Selection>) -> Arc<Audience> {
        let topic = Topic::new(namespace, selection);
        let mut audiences = self.audiences.lock();
        if let Some(known) = audiences.get(&topic).and_then(Weak::upgrade) {
            return known;
        }
        let reached = self.ring.lock().reached;
        let audience = Arc::new(Audience::new(namespace, selection.clone(), reached));
        audiences.insert(topic, Arc::downgrade(&audience));
        audience
    }

    fn rows(&self, start_revision: i64) -> WatchStream {
        let range = WatchRange::prefix(&self.resource.root, start_revision);
        self.storage.store().watch(WatchRange { progress: Some(Duration::from_secs(5)), ..range })
    }

    fn events(&self, batch: &WatchBatch) -> Vec<Arc<Event>> {
        let read = |row: &KeyValue| match self.storage.decode(&self.resource, row) {
            Ok(object) => Some(Arc::new(object)),
            Err(error) => {
                tracing::error!(%error, "a stored object cannot be read");
                None
            }
        };
        let event = |event: &store::Event| {
            let object = if event.is_delete() { None } else { read(&event.record.kv) };
            let previous = event.previous.as_ref().and_then(|record| {
                let known = self.ring.lock().read_before(&record.kv);
                known.or_else(|| read(&record.kv))
            });
            Arc::new(Event { revision: event.revision(), object, previous, cached: Cached::default() })
        };
        batch.events.iter().map(event).collect()
    }

    /// A cursor that tells every event after `revision` of what is selected in a namespace, or in all of them.
    pub(crate) fn cursor(self: &Arc<Self>, revision: i64, namespace: &str, selection: &Arc<Selection>) -> Cursor {
        let audience = self.audience(namespace, selection);
        Cursor {
            hub: self.clone(),
            signal: audience.signal(),
            audience,
            next: revision + 1,
            past: None,
            rested: Instant::now(),
        }
    }
}

/// The next events of a watch, or how far it is if there are none.
fn at_once(rows: &mut WatchStream) -> Result<WatchItem, store::Error> {
    Ok(match rows.step()? {
        Step::Events(batch) => WatchItem::Events(batch),
        Step::Behind | Step::Idle => WatchItem::Progress(rows.reached()),
    })
}

/// A compaction keeps the changes of its own revision, but not what they replaced. Without that a deletion cannot be told, nor
/// whether an object left a selection, so such a revision counts as compacted.
fn complete(item: WatchItem) -> Result<WatchItem, store::Error> {
    let WatchItem::Events(batch) = &item else { return Ok(item) };
    first_incomplete(batch).map_or(Ok(item), |compact_revision| Err(store::Error::Compacted { compact_revision }))
}

fn first_incomplete(batch: &WatchBatch) -> Option<i64> {
    batch.events.iter().find(|event| event.previous.is_none() && !event.is_create()).map(store::Event::revision)
}

/// One watcher's place among the events.
pub(crate) struct Cursor {
    hub: Arc<Hub>,
    audience: Arc<Audience>,
    signal: watch::Receiver<()>,
    next: i64,
    past: Option<WatchStream>,
    /// When the next batch may be told.
    rested: Instant,
}

/// What a look at the recent events brought.
enum Look {
    Told(Batch),
    Nothing,
    Behind,
}

impl Cursor {
    /// What happened since the last call, all that is ready at once. Errors are final.
    pub(crate) async fn next(&mut self) -> Result<Batch, store::Error> {
        let mut rang = self.signal.has_changed().unwrap_or(true);
        loop {
            if rang && self.rested > Instant::now() {
                sleep_until(self.rested).await;
            }
            self.signal.mark_unchanged();
            match self.look() {
                Look::Told(batch) => {
                    // Whoever falls behind again begins from here, not from where it caught up.
                    self.past = None;
                    self.rested = Instant::now() + self.audience.pace();
                    return Ok(batch);
                }
                Look::Behind => return self.catch_up().await,
                Look::Nothing => {
                    self.past = None;
                    self.signal.changed().await.map_err(|_| store::Error::Stopped)?;
                    rang = true;
                }
            }
        }
    }

    /// As [`Self::next`], but waits for no event beyond `revision`, which the local replica has. The batch may be empty.
    pub(crate) async fn next_towards(&mut self, revision: i64) -> Result<Batch, store::Error> {
        self.hub.reach(revision).await;
        let batch = match self.look() {
            Look::Told(batch) => batch,
            Look::Nothing => Batch { revision: self.next - 1, events: Vec::new() },
            Look::Behind => return self.catch_up().await,
        };
        self.past = None;
        Ok(batch)
    }

    /// Has the events from this revision on told again.
    pub(crate) fn rewind(&mut self, revision: i64) {
        (self.next, self.past) = (revision, None);
    }

    /// One last batch, at once and from the store itself: the hub may have ended before it told it.
    pub(crate) fn last(&self) -> Option<Batch> {
        let Ok(Step::Events(batch)) = self.hub.rows(self.next).step() else { return None };
        first_incomplete(&batch).is_none().then(|| self.concerning(&batch))
    }

    fn concerning(&self, batch: &WatchBatch) -> Batch {
        Batch { revision: batch.revision, events: self.audience.concerning(&self.hub.events(batch)) }
    }

    fn look(&mut self) -> Look {
        let ring = self.hub.ring.lock();
        let (reached, events) = match self.audience.from(self.next) {
            Some(events) => (ring.reached, events),
            None if self.next < ring.first => return Look::Behind,
            // It began before its audience did.
            None => {
                let (reached, events) = (ring.reached, ring.from(self.next));
                drop(ring);
                (reached, self.audience.concerning(&events))
            }
        };
        // The audience may be ahead of the ring, by whole revisions.
        let reached = events.last().map_or(reached, |(_, event)| event.revision.max(reached));
        self.next = self.next.max(reached + 1);
        if events.is_empty() { Look::Nothing } else { Look::Told(Batch { revision: reached, events }) }
    }

    async fn catch_up(&mut self) -> Result<Batch, store::Error> {
        let rows = self.past.get_or_insert_with(|| self.hub.rows(self.next));
        let batch = match complete(rows.next().await?)? {
            WatchItem::Events(batch) => self.concerning(&batch),
            WatchItem::Progress(revision) => Batch { revision, events: Vec::new() },
        };
        self.next = batch.revision + 1;
        Ok(batch)
    }

    /// Every event up to this revision has been told. Whom nothing concerns is not woken, so how far it is is found out here.
    pub(crate) fn reached(&mut self) -> i64 {
        let reached = self.hub.ring.lock().reached;
        if self.audience.from(self.next).is_some_and(|events| events.is_empty()) {
            self.next = self.next.max(reached + 1);
        }
        self.next - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rings_share_their_space_and_drop_what_is_compacted() {
        let event = |revision| Arc::new(Event { revision, object: None, previous: None, cached: Cached::default() });
        let events: Vec<_> = (1..=100).map(event).collect();
        let space = Arc::new(RingSpace::default());
        space.set_limit(64 * events[0].size() as u64);
        let filled = || {
            let mut ring = Ring::new(0, space.clone());
            ring.push(&events, 100);
            ring
        };
        let mut rings = [filled(), filled(), filled()];
        assert_eq!(rings.each_ref().map(|ring| ring.events.len()), [32, 16, 8]);
        rings[0].trim(98);
        assert_eq!((rings[0].first, rings[0].events.len()), (99, 2));
        drop(rings);
        assert_eq!(filled().events.len(), 32);
    }

    #[test]
    fn an_object_is_read_once_while_it_is_recent() {
        let row = |revision| {
            let json = format!(r#"J{{"kind":"Pod","apiVersion":"v1","metadata":{{"name":"{revision}"}}}}"#);
            KeyValue { value: json.into(), mod_revision: revision, ..KeyValue::default() }
        };
        let mut ring = Ring::new(4, Arc::default());
        // One change of two objects, and one of another.
        let rows = [row(5), row(5), row(6)];
        let objects = rows.clone().map(|row| Arc::new(StoredObject::parse(&row.value, row.mod_revision, &[]).unwrap()));
        let events = objects.clone().map(|object| {
            let (revision, object) = (object.revision(), Some(object));
            Arc::new(Event { revision, object, previous: None, cached: Cached::default() })
        });
        ring.push(&events, 6);
        for (row, object) in rows.iter().zip(&objects) {
            assert!(Arc::ptr_eq(&ring.read_before(row).unwrap(), object));
        }
        for stranger in [row(4), row(5), row(7)] {
            assert!(ring.read_before(&stranger).is_none());
        }
    }
}
