//! Feeds in-process caches with the stored bytes and headers, without any encoding.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use apimachinery::{env::InjectedBug, stored::StoredObject};
use futures_util::Stream;
use tokio::{sync::watch, task::yield_now};

use super::{
    hub::{Cursor, Event},
    hubs::Hubs,
};
use crate::{
    error::Result,
    registry::{resource::Resource, storage::read::Selection},
    request::options::ListOptions,
};

/// A list lets other tasks run after this many rows, which take a few milliseconds.
const STRETCH: usize = 1024;

/// What a cache has to do.
#[derive(Debug, Clone)]
pub enum SourceEvent {
    /// Forget everything and begin with these, which are all there is at this revision.
    Reset(Vec<Arc<StoredObject>>, i64),
    /// An object is new or has changed.
    Applied(Arc<StoredObject>),
    /// An object is gone since this revision; this is what it was.
    Deleted(Arc<StoredObject>, i64),
}

/// An event, or the response to a request for bookmarks.
#[derive(Debug, Clone)]
pub enum SourceItem {
    /// A list or a change. A list makes a bookmark of its revision unnecessary.
    Event(SourceEvent),
    /// Every change up to this revision has been told.
    Bookmark(i64),
}

impl SourceItem {
    fn of(event: &Event) -> Option<Self> {
        Some(Self::Event(match &event.object {
            Some(object) => SourceEvent::Applied(object.clone()),
            None => SourceEvent::Deleted(event.previous.clone()?, event.revision),
        }))
    }

    /// The event, unless this item is a bookmark.
    pub fn into_event(self) -> Option<SourceEvent> {
        match self {
            Self::Event(event) => Some(event),
            Self::Bookmark(_) => None,
        }
    }
}

/// Which resource is meant.
pub(crate) enum Target {
    /// This one, which stays.
    BuiltIn(Arc<Resource>),
    /// Whatever is served under this group, version and plural name: now nothing, now one kind, now another.
    Custom(String, String, String),
}

/// All objects of a resource, and then every change. After a gap it begins again, and so it does when a resource that
/// users define comes or changes; it ends when the store stops. Those of `known` that are current are not decoded again.
///
/// A version that is not served has no bookmarks and no list, not even an empty one: its objects may live on in another version.
pub(crate) fn stream(
    hubs: Arc<Hubs>,
    target: Target,
    known: Vec<Arc<StoredObject>>,
) -> impl Stream<Item = SourceItem> + Send {
    let (changes, requested) = (hubs.storage.resources().changes(), hubs.requested.subscribe());
    let state = State {
        hubs,
        target,
        known,
        changes,
        requested,
        bookmarked: 0,
        following: None,
        interrupted: None,
        ready: VecDeque::new(),
    };
    futures_util::stream::unfold(state, |mut state| async move {
        let event = state.next().await?;
        Some((event, state))
    })
}

struct State {
    hubs: Arc<Hubs>,
    target: Target,
    /// What the cache holds; for the first list only.
    known: Vec<Arc<StoredObject>>,
    changes: watch::Receiver<u64>,
    /// The revision for which a bookmark is wanted.
    requested: watch::Receiver<i64>,
    /// The revision of the last list or bookmark.
    bookmarked: i64,
    following: Option<(Arc<Resource>, Cursor)>,
    /// Where `following` has stopped, until the next list.
    interrupted: Option<Cursor>,
    ready: VecDeque<SourceItem>,
}

impl State {
    async fn next(&mut self) -> Option<SourceItem> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            let Some((resource, cursor)) = &mut self.following else {
                match self.begin().await {
                    Ok(Some(event)) => return Some(SourceItem::Event(event)),
                    Ok(None) => self.idle().await?,
                    Err(error) => {
                        tracing::error!(%error, "cannot list for a cache");
                        return None;
                    }
                }
                continue;
            };
            let requested = *self.requested.borrow_and_update();
            let owes_bookmark = requested > self.bookmarked;
            let next = async { if owes_bookmark { cursor.next_towards(requested).await } else { cursor.next().await } };
            let batch = tokio::select! {
                () = resource.gone.cancelled() => None,
                batch = next => Some(batch),
                Ok(()) = self.requested.changed() => continue,
            };
            match batch {
                Some(Ok(batch)) => {
                    self.ready.extend(batch.events.iter().filter_map(|(_, event)| SourceItem::of(event)));
                    if owes_bookmark && batch.revision >= requested {
                        self.bookmarked = batch.revision;
                        self.ready.push_back(SourceItem::Bookmark(batch.revision));
                    }
                }
                None | Some(Err(store::Error::Compacted { .. })) => {
                    self.interrupted = self.following.take().map(|(_, cursor)| cursor);
                }
                Some(Err(_)) => return None,
            }
        }
    }

    /// While the resource is not served: queues its last changes, or else waits for a change of what is served.
    async fn idle(&mut self) -> Option<()> {
        // The deletions of a kind's last objects come just before its end.
        if let Some(mut cursor) = self.interrupted.take() {
            cursor.reached();
            while let Some(batch) = cursor.last() {
                self.ready.extend(batch.events.iter().filter_map(|(_, event)| SourceItem::of(event)));
                cursor.rewind(batch.revision + 1);
            }
        }

        if self.ready.is_empty() {
            self.changes.changed().await.ok()?;
        }
        Some(())
    }

    /// Begins again; `None` while the resource is not served.
    async fn begin(&mut self) -> Result<Option<SourceEvent>> {
        self.changes.borrow_and_update();
        let storage = &self.hubs.storage;
        let resource = match &self.target {
            Target::BuiltIn(resource) => Some(resource.clone()),
            Target::Custom(group, version, plural) => storage.resources().served(group, version, plural),
        };
        let Some(resource) = resource else {
            let lies = self.hubs.env.has(InjectedBug::TakeUnservedForEmpty) && self.interrupted.take().is_some();
            return Ok(lies.then(|| SourceEvent::Reset(Vec::new(), storage.view().revision())));
        };
        self.interrupted = None;
        let hub = self.hubs.get(&resource);
        let options = ListOptions { resource_version: "0".to_owned(), ..ListOptions::default() };
        let everything = Arc::new(Selection::default());
        let page = storage.rows(&resource, "", &options).await?;
        // An object is a part of its row's bytes, unless they are encrypted, so its address identifies the row.
        let known = std::mem::take(&mut self.known).into_iter();
        let mut known: HashMap<usize, _> = known.map(|object| (object.json().as_ptr().addr(), object)).collect();
        let mut objects = Vec::with_capacity(page.rows.len());
        for row in &page.rows {
            objects.push(match row.value.get(1..).and_then(|text| known.remove(&text.as_ptr().addr())) {
                Some(object) if object.revision() == row.mod_revision => object,
                _ => Arc::new(storage.decode(&resource, row)?),
            });
            if objects.len().is_multiple_of(STRETCH) {
                yield_now().await;
            }
        }
        self.bookmarked = page.about.revision;
        self.following = Some((resource, hub.cursor(page.about.revision, "", &everything)));
        Ok(Some(SourceEvent::Reset(objects, page.about.revision)))
    }
}
