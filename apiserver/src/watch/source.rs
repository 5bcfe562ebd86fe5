//! Feeds in-process caches with the stored bytes and headers, without any encoding.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use api::stored::StoredObject;
use futures_util::Stream;
use store::mvccpb::KeyValue;
use tokio::sync::watch;

use super::{hub::Cursor, hubs::Hubs};
use crate::{
    error::Result,
    registry::{resource::Resource, storage::read::Selection},
    request::options::ListOptions,
};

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

/// Which resource is meant.
pub(crate) enum Target {
    /// This one, which stays.
    BuiltIn(Arc<Resource>),
    /// Whatever is served under this group, version and plural name: now nothing, now one kind, now another.
    Custom(String, String, String),
}

/// All objects of a resource, and then every change. After a gap it begins again, and so it does when a resource that
/// users define comes, changes or goes; it ends when the store stops. Those of `known` that are current are not decoded again.
pub(crate) fn stream(
    hubs: Arc<Hubs>,
    target: Target,
    known: Vec<Arc<StoredObject>>,
) -> impl Stream<Item = SourceEvent> + Send {
    let changes = hubs.storage.resources().changes();
    let state = State { hubs, target, known, changes, following: None, told_of_nothing: false, ready: VecDeque::new() };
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
    following: Option<(Arc<Resource>, Cursor)>,
    /// Whether it was said that there is nothing, as long as there is no such resource.
    told_of_nothing: bool,
    ready: VecDeque<SourceEvent>,
}

impl State {
    async fn next(&mut self) -> Option<SourceEvent> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            let Some((resource, cursor)) = &mut self.following else {
                match self.begin().await {
                    Ok(Some(event)) => return Some(event),
                    Ok(None) => self.changes.changed().await.ok()?,
                    Err(error) => {
                        tracing::error!(%error, "cannot list for a cache");
                        return None;
                    }
                }
                continue;
            };
            let batch = tokio::select! {
                () = resource.gone.cancelled() => None,
                batch = cursor.next() => Some(batch),
            };
            match batch {
                Some(Ok(batch)) => self.ready.extend(batch.events.iter().filter_map(|(_, event)| {
                    match (&event.object, &event.previous) {
                        (Some(object), _) => Some(SourceEvent::Applied(object.clone())),
                        (None, Some(previous)) => Some(SourceEvent::Deleted(previous.clone(), event.revision)),
                        (None, None) => None,
                    }
                })),
                None | Some(Err(store::Error::Compacted { .. })) => self.following = None,
                Some(Err(_)) => return None,
            }
        }
    }

    /// Begins again; `None` when it is known already that there is nothing.
    async fn begin(&mut self) -> Result<Option<SourceEvent>> {
        self.changes.borrow_and_update();
        let storage = &self.hubs.storage;
        let resource = match &self.target {
            Target::BuiltIn(resource) => Some(resource.clone()),
            Target::Custom(group, version, plural) => storage.resources().served(group, version, plural),
        };
        let Some(resource) = resource else {
            let told = std::mem::replace(&mut self.told_of_nothing, true);
            return Ok((!told).then(|| SourceEvent::Reset(Vec::new(), storage.view().revision())));
        };
        self.told_of_nothing = false;
        let hub = self.hubs.get(&resource);
        let options = ListOptions { resource_version: "0".to_owned(), ..ListOptions::default() };
        let everything = Arc::new(Selection::default());
        let page = storage.rows(&resource, "", &options).await?;
        // An object is a part of its row's bytes, unless they are encrypted, so its address identifies the row.
        let known = std::mem::take(&mut self.known).into_iter();
        let mut known: HashMap<usize, _> = known.map(|object| (object.json().as_ptr().addr(), object)).collect();
        let read = |row: &KeyValue| -> Result<Arc<StoredObject>> {
            match row.value.get(1..).and_then(|text| known.remove(&text.as_ptr().addr())) {
                Some(object) if object.revision() == row.mod_revision => Ok(object),
                _ => storage.decode(&resource, row).map(Arc::new),
            }
        };
        let objects = page.rows.iter().map(read).collect::<Result<_>>()?;
        self.following = Some((resource, hub.cursor(page.about.revision, "", &everything)));
        Ok(Some(SourceEvent::Reset(objects, page.about.revision)))
    }
}
