//! What a controller is written against: its watches, the [`caches`] that it reads and the [`plan`] that it returns.
//!
//! Nothing here names a controller.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::env::Env;
use client::{Identity, Key, Resource};
use jiff::Timestamp;
use tokio::time::Instant;

use self::caches::{Cached, Caches};
use self::plan::Plan;

pub mod caches;
mod failures;
pub(crate) mod options;
pub mod plan;

pub(crate) use failures::{Failure, Failures, Verb};

/// Who all controllers are.
pub const IDENTITY: Identity =
    Identity { user: "system:kube-controller-manager", component: "kontiki-controller-manager" };

/// A controller: what wakes it, and what it does then.
pub struct Controller {
    /// As in the table of the crate.
    pub name: &'static str,
    /// The source its Events name, as upstream.
    pub component: &'static str,
    /// How many keys of one namespace at a time. With 1, no two keys are reconciled at the same time.
    pub workers: usize,
    /// What wakes it.
    pub watches: &'static [Watch],
    /// Collects the view of a key and calls the pure function. `None` means that there is nothing to do.
    pub reconcile: fn(&Context<'_>, &Item) -> Option<Plan>,
}

/// Which changes wake which keys.
pub struct Watch {
    /// Of one resource, or of every one.
    pub resource: Option<Resource>,
    /// The keys that a change touches.
    pub keys: Touched,
}

impl Watch {
    /// A watch of one resource.
    pub(crate) const fn of(resource: Resource, keys: Touched) -> Self {
        Self { resource: Some(resource), keys }
    }
}

/// Names the keys that a change touches.
pub(crate) type Touched = fn(&Occurrence<'_>, &mut Waker<'_>);

/// Puts keys into a controller's queue.
pub struct Waker<'a>(pub(crate) &'a mut dyn FnMut(Item));

impl Waker<'_> {
    /// Wakes one key.
    pub(crate) fn key(&mut self, resource: Resource, key: Key) {
        (self.0)(Item::new(resource, key));
    }

    /// Wakes a key that has no namespace.
    pub(crate) fn named(&mut self, resource: Resource, name: impl Into<Arc<str>>) {
        self.key(resource, Key::new("", name));
    }

    /// Wakes the key of each entry. The entries may be of another resource.
    pub(crate) fn all(&mut self, resource: Resource, entries: impl IntoIterator<Item = impl Borrow<Cached>>) {
        for entry in entries {
            let entry: &Cached = entry.borrow();
            self.key(resource.clone(), Key::of(&entry.object));
        }
    }
}

/// A key of a controller's queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Item {
    /// Most controllers have one resource only.
    pub resource: Resource,
    /// Which object.
    pub key: Key,
}

impl Item {
    /// An object as a key.
    pub fn new(resource: Resource, key: Key) -> Self {
        Self { resource, key }
    }
}

/// A change of an object.
pub struct Occurrence<'a> {
    /// All caches.
    pub caches: &'a Caches,
    /// Of which resource.
    pub resource: &'a Resource,
    /// Which object.
    pub key: &'a Key,
    /// What was there.
    pub before: Option<&'a Cached>,
    /// What is there now.
    pub after: Option<&'a Cached>,
}

impl<'a> Occurrence<'a> {
    /// The object as it was and as it is.
    pub fn both(&self) -> impl Iterator<Item = &'a Cached> {
        self.before.into_iter().chain(self.after)
    }
}

/// What surrounds one reconcile. Time and chance are data.
pub struct Context<'a> {
    /// What the cluster looks like.
    pub caches: &'a Caches,
    /// Holds the injected bug, if there is one.
    pub env: &'a Env,
    /// The time of day.
    pub now: Timestamp,
    /// The monotonic clock.
    pub instant: Instant,
    /// Since when this process has been watching without a gap.
    pub watching_since: Instant,
    /// For names.
    pub seed: u64,
    /// What failed of this key's last plan. A new leader knows of nothing until it has tried. The plan must repeat a write
    /// that it reports as failed, or the failure counts as over.
    pub last_failures: Failures,
}

impl Context<'_> {
    /// The time from `earlier` to this reconcile; zero if it is later.
    pub(crate) fn elapsed_since(&self, earlier: Instant) -> Duration {
        self.instant.saturating_duration_since(earlier)
    }
}

/// Wakes the object itself.
pub(crate) fn itself(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.key(occurrence.resource.clone(), occurrence.key.clone());
}

/// Wakes the controller of the object, of the given kind.
pub(crate) fn controller_of(occurrence: &Occurrence<'_>, kind: &str, resource: &Resource, wake: &mut Waker<'_>) {
    for entry in occurrence.both() {
        let owners = entry.object.header().owner_references.iter();
        for owner in owners.filter(|owner| owner.controller && &*owner.kind == kind) {
            wake.key(resource.clone(), Key::new(occurrence.key.namespace.clone(), &*owner.name));
        }
    }
}
