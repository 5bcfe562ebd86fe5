//! The caches of claims, volumes and the other storage kinds.

use std::collections::HashMap;
use std::sync::Arc;

use client::cache::{Change, Subscription};
use client::storage::{Claim, Volume};
use client::{Cache, Resource, Selection};

use super::{AnyCache, Sink, after, forward};
use crate::facts::storage::{self as facts, Attachment, CLAIMS, Capacity, Class, Driver, Limits, VOLUMES};

#[derive(Clone)]
pub(crate) struct StorageCaches {
    pub(crate) claims: Cache<Option<Arc<Claim>>>,
    pub(crate) volumes: Cache<Option<Arc<Volume>>>,
    pub(crate) classes: Cache<Option<Arc<Class>>>,
    pub(crate) drivers: Cache<Option<Driver>>,
    pub(crate) capacities: Cache<Option<Capacity>>,
    pub(crate) limits: Cache<Option<Limits>>,
    pub(crate) attachments: Cache<Option<Attachment>>,
}

fn all(plural: &'static str) -> Selection {
    Selection::all(Resource::new("storage.k8s.io", "v1", plural))
}

fn before<T>(change: &Change<Option<T>>) -> Option<&T> {
    change.before.as_ref()?.projection.as_ref()
}

fn set<T>(map: &mut HashMap<String, T>, name: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert(name.to_owned(), value),
        None => map.remove(name),
    };
}

impl StorageCaches {
    pub(super) fn new() -> Self {
        Self {
            claims: Cache::new(Selection::all(CLAIMS), facts::claim),
            volumes: Cache::new(Selection::all(VOLUMES), facts::volume),
            classes: Cache::new(all("storageclasses"), facts::class),
            drivers: Cache::new(all("csidrivers"), facts::driver),
            capacities: Cache::new(all("csistoragecapacities"), facts::capacity),
            limits: Cache::new(all("csinodes"), facts::limits),
            attachments: Cache::new(all("volumeattachments"), facts::attachment),
        }
    }

    pub(super) fn subscribe(&self, sink: &Arc<impl Sink>) -> [Subscription; 7] {
        [
            forward(&self.claims, sink, |state, change, _| state.claim_changed(&change.key, after(change))),
            forward(&self.volumes, sink, |state, change, now| {
                state.volume_changed(&change.key.name, after(change), now)
            }),
            forward(&self.classes, sink, |state, change, now| {
                state.storage_changed(true, now, |storage| set(&mut storage.classes, &change.key.name, after(change)));
            }),
            forward(&self.drivers, sink, |state, change, now| {
                state.storage_changed(true, now, |storage| set(&mut storage.drivers, &change.key.name, after(change)));
            }),
            forward(&self.capacities, sink, |state, change, now| {
                let (before, after) = (before(change), after(change));
                let grew = after.as_ref().is_some_and(|after| {
                    before.is_none_or(|before| {
                        before.bytes < after.bytes || before.nodes != after.nodes || before.class != after.class
                    })
                });
                state.storage_changed(grew, now, |storage| storage.set_capacity(&change.key, before, after));
            }),
            forward(&self.limits, sink, |state, change, now| {
                let after = after(change);
                let differs = before(change) != after.as_ref();
                state.storage_changed(differs, now, |storage| set(&mut storage.limits, &change.key.name, after));
            }),
            forward(&self.attachments, sink, |state, change, now| {
                let (before, after) = (before(change), after(change));
                state.storage_changed(after.is_none(), now, |storage| {
                    storage.set_attachment(&change.key, before, after)
                });
            }),
        ]
    }

    pub(super) fn all(&self) -> [&dyn AnyCache; 7] {
        [&self.claims, &self.volumes, &self.classes, &self.drivers, &self.capacities, &self.limits, &self.attachments]
    }

    pub(super) async fn relist(&self) {
        tokio::join!(
            self.claims.relist(),
            self.volumes.relist(),
            self.classes.relist(),
            self.drivers.relist(),
            self.capacities.relist(),
            self.limits.relist(),
            self.attachments.relist(),
        );
    }
}
