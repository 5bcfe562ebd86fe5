//! The caches of dynamic resource allocation.

use std::sync::Arc;

use client::cache::Subscription;
use client::resource_claims::{DEVICE_CLASSES, DEVICE_TAINT_RULES, RESOURCE_CLAIMS, RESOURCE_SLICES};
use client::{Cache, Selection};
use k8s_openapi::api::resource::v1::DeviceTaintRuleSpec;
use tokio::time::timeout;

use super::{AnyCache, OPTIONAL_LIST_TIMEOUT, Sink, after, forward};
use crate::facts::devices::{self as facts, DeviceClass, ResourceClaim, Slice};
use crate::queue::Event;

#[derive(Clone)]
pub(crate) struct DeviceCaches {
    pub(crate) claims: Cache<Option<Arc<ResourceClaim>>>,
    pub(crate) slices: Cache<Option<Arc<Slice>>>,
    pub(crate) classes: Cache<Option<Arc<DeviceClass>>>,
    pub(crate) rules: Cache<Option<Arc<DeviceTaintRuleSpec>>>,
}

impl DeviceCaches {
    pub(super) fn new() -> Self {
        Self {
            claims: Cache::new(Selection::all(RESOURCE_CLAIMS), facts::claim),
            slices: Cache::new(Selection::all(RESOURCE_SLICES), facts::slice),
            classes: Cache::new(Selection::all(DEVICE_CLASSES), facts::class),
            rules: Cache::new(Selection::all(DEVICE_TAINT_RULES), facts::rule),
        }
    }

    pub(super) fn subscribe(&self, sink: &Arc<impl Sink>) -> [Subscription; 4] {
        [
            forward(&self.claims, sink, |state, change, now| {
                // A claim that cannot be read keeps the devices that it was last known to hold.
                if change.after.as_ref().is_none_or(|after| after.projection.is_some()) {
                    state.resource_claim_changed(&change.key, after(change), now);
                }
            }),
            forward(&self.slices, sink, |state, change, now| {
                let before = change.before.as_ref().and_then(|before| before.projection.as_deref());
                state.devices_changed(Some(Event::Devices), now, |devices| {
                    devices.set_slice(&change.key.name, before, after(change));
                });
            }),
            forward(&self.classes, sink, |state, change, now| {
                state.devices_changed(Some(Event::DeviceClass), now, |devices| {
                    devices.classes.remove(&*change.key.name);
                    devices.classes.extend(after(change).map(|class| (change.key.name.to_string(), class)));
                });
            }),
            forward(&self.rules, sink, |state, change, now| {
                let helps = change.before.as_ref().is_some_and(|before| before.projection != after(change));
                state.devices_changed(helps.then_some(Event::Devices), now, |devices| {
                    devices.rules.remove(&*change.key.name);
                    devices.rules.extend(after(change).map(|rule| (change.key.name.to_string(), rule)));
                });
            }),
        ]
    }

    pub(super) fn all(&self) -> [&dyn AnyCache; 4] {
        [&self.claims, &self.slices, &self.classes, &self.rules]
    }

    /// Returns false at once unless all have had their first list: the API may not serve them.
    pub(super) async fn reach(&self, revision: i64) -> bool {
        if !(self.claims.has_synced()
            && self.slices.has_synced()
            && self.classes.has_synced()
            && self.rules.has_synced())
        {
            return false;
        }
        for cache in self.all() {
            cache.reach(revision).await;
        }
        true
    }

    /// Waits for the claims however long it takes: without them, a device could be allocated twice.
    pub(crate) async fn relist(&self) {
        let others = async { tokio::join!(self.slices.relist(), self.classes.relist(), self.rules.relist()) };
        let ((), listed) = tokio::join!(self.claims.relist(), timeout(OPTIONAL_LIST_TIMEOUT, others));
        if listed.is_err() {
            tracing::warn!("devices are allocated without a current list of slices, classes or taint rules");
        }
    }
}
