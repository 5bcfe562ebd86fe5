//! The hubs of one server: one for each resource that is being watched.

use std::{
    collections::HashMap,
    future::ready,
    sync::{Arc, Weak},
};

use apimachinery::{env::Env, stored::StoredObject};
use futures_util::{FutureExt as _, Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    hub::Hub,
    ring_space::RingSpace,
    source::{self, SourceEvent, SourceItem, Target},
};
use crate::registry::{resource::Resource, storage::Storage};

/// Starts hubs on demand.
pub(crate) struct Hubs {
    pub(super) storage: Storage,
    pub(super) env: Env,
    /// The highest revision for which sources were asked for a bookmark.
    pub(super) requested: watch::Sender<i64>,
    pub(crate) space: Arc<RingSpace>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
    /// By the address of the resource, which a running hub keeps alive. A hub ends when its resource is no longer served.
    running: Mutex<HashMap<usize, Weak<Hub>>>,
}

impl Hubs {
    pub(crate) fn new(storage: Storage, env: Env, tasks: TaskTracker, shutdown: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            storage,
            env,
            requested: watch::Sender::new(0),
            space: Arc::default(),
            tasks,
            shutdown,
            running: Mutex::default(),
        })
    }

    /// The hub of a resource, started by the first caller.
    pub(crate) fn get(&self, resource: &Arc<Resource>) -> Arc<Hub> {
        let (mut running, key) = (self.running.lock(), Arc::as_ptr(resource).addr());
        running.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (hub, feed) =
                Hub::new(self.storage.clone(), resource.clone(), self.space.clone(), self.shutdown.clone());
            self.tasks.spawn(feed.boxed());
            running.retain(|_, hub| hub.strong_count() > 0);
            running.insert(key, Arc::downgrade(&hub));
            hub
        })
    }

    /// Returns the revision of the local replica, and has every source say when it has told all changes up to it.
    pub(crate) fn request_bookmarks(&self) -> i64 {
        let revision = self.storage.view().revision();
        self.requested.send_modify(|requested| *requested = revision.max(*requested));
        revision
    }

    /// All objects of a resource and then every change; `None` when there cannot be such a resource.
    pub(crate) fn source(
        self: &Arc<Self>,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Option<impl Stream<Item = SourceEvent> + Send + use<>> {
        let items = self.items(group, version, plural, Vec::new())?;
        Some(items.filter_map(|item| ready(item.into_event())))
    }

    /// The events of [`Self::source`] and the responses to [`Self::request_bookmarks`], for a cache that holds `known`.
    pub(crate) fn items(
        self: &Arc<Self>,
        group: &str,
        version: &str,
        plural: &str,
        known: Vec<Arc<StoredObject>>,
    ) -> Option<impl Stream<Item = SourceItem> + Send + use<>> {
        let resources = self.storage.resources();
        let target = match resources.known(group, version, plural) {
            Some(resource) if resource.kind.custom.is_none() => Target::BuiltIn(resource),
            None if !resources.may_be_custom(group) => return None,
            _ => Target::Custom(group.to_owned(), version.to_owned(), plural.to_owned()),
        };
        Some(source::stream(self.clone(), target, known))
    }
}
