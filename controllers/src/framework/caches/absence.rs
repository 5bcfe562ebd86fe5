//! Tells an object that is absent from one of which nothing is known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::cache::Subscription;
use client::{Cache, Key, Resource};
use parking_lot::Mutex;

use super::{Cached, Caches, Digest};

/// What the caches know of an object.
pub(crate) enum Lookup {
    Present(Cached),
    /// Its cache has been listed, and lacks it. The cache may lag, so data is deleted only once the store has confirmed that.
    Absent,
    /// Its resource has no cache, or none that has been listed. Nothing follows from that.
    Unknown,
}

/// The objects of discovered resources that were seen to be deleted. Once their CRD is gone, no request can confirm that.
#[derive(Default)]
pub(super) struct Tombstones {
    /// The namespace of each UID.
    deleted: Arc<Mutex<BTreeMap<Box<str>, Box<str>>>>,
    subscriptions: Mutex<BTreeMap<Resource, Subscription>>,
}

impl Tombstones {
    /// Takes every object that leaves this cache as deleted.
    pub(super) fn follow(&self, resource: Resource, cache: &Cache<Digest>) {
        let deleted = self.deleted.clone();
        let subscription = cache.subscribe(move |change| {
            let Some(before) = change.before.as_ref().map(|entry| entry.object.header()) else { return };
            if change.after.as_ref().is_none_or(|after| after.object.header().uid != before.uid) {
                deleted.lock().insert(before.uid.clone(), before.namespace.clone());
            }
        });
        self.subscriptions.lock().insert(resource, subscription);
    }

    /// Must precede the emptying of a cache whose objects may still exist.
    pub(super) fn unfollow(&self, resource: &Resource) {
        self.subscriptions.lock().remove(resource);
    }
}

impl Caches {
    /// The object of this name.
    pub(crate) fn find(&self, resource: &Resource, key: &Key) -> Lookup {
        // The lock keeps the cache from being dropped and emptied between the two reads.
        let caches = self.inner.caches.read();
        match caches.get(resource).filter(|cache| cache.has_synced()) {
            Some(cache) => cache.get(key).map_or(Lookup::Absent, Lookup::Present),
            None => Lookup::Unknown,
        }
    }

    /// Whether an object that could own others in this namespace was seen to be deleted.
    pub(crate) fn saw_deletion(&self, uid: &str, namespace: &str) -> bool {
        let deleted = self.inner.tombstones.deleted.lock();
        deleted.get(uid).is_some_and(|own| own.is_empty() || **own == *namespace)
    }

    /// The objects that name this owner.
    pub(crate) fn dependents(&self, uid: &str) -> Vec<(Resource, Cached)> {
        let of = |(resource, cache): (Resource, Cache<Digest>)| {
            let owned = cache.owned_by(uid);
            owned.into_iter().map(move |entry| (resource.clone(), entry))
        };
        self.all().into_iter().flat_map(of).collect()
    }

    /// Forgets the deleted objects that have no dependents.
    pub(super) fn prune_tombstones(&self) {
        let deleted = &self.inner.tombstones.deleted;
        let mut unused: BTreeSet<Box<str>> = deleted.lock().keys().cloned().collect();
        for (_, cache) in self.all() {
            unused.retain(|uid| cache.owned_by(uid).is_empty());
        }
        deleted.lock().retain(|uid, _| !unused.contains(uid));
    }
}
