//! Protection finalizers, which keep an object while others use it.
//!
//! The API server adds the finalizer to new objects (StorageObjectInUseProtection). This module adds it to older
//! objects that lack it.

use client::{Key, Resource};
use serde_json::{Value, json};

use crate::framework::caches::finalizers;
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Plan, PlannedRequest, Precondition};
use crate::framework::{Context, Item, Occurrence, Waker};
use crate::meta::at_revision;
use crate::shared::storage_objects::json_of;

/// How objects of a resource are kept.
pub(crate) struct Protection {
    /// What keeps them.
    pub(crate) finalizer: &'static str,
    /// Whether the object itself says that it is used.
    pub(crate) is_used: fn(&Value) -> bool,
    /// Whose objects may use it.
    pub(crate) users: &'static [User],
}

/// Objects that may use others.
pub(crate) struct User {
    /// Of which resource; those in the namespace of what is used.
    pub(crate) resource: Resource,
    /// Whether this object uses the one of this key.
    pub(crate) uses: fn(&Value, &Key) -> bool,
}

/// All that is looked at.
pub(crate) struct View<'a> {
    resource: &'a Resource,
    object: &'a Cached,
    finalizers: Vec<String>,
    is_used: bool,
}

/// Decides. The users are counted again by the store before the finalizer goes: a cache that lags may not know the latest.
fn reconcile(protection: &Protection, view: View<'_>) -> Plan {
    let mut plan = Plan::default();
    let key = Key::of(&view.object.object);
    let is_kept = view.finalizers.iter().any(|finalizer| finalizer == protection.finalizer);
    let deleting = view.object.object.header().deleting;
    let mut rest = view.finalizers;
    match (deleting, is_kept) {
        (false, false) => rest.push(protection.finalizer.to_owned()),
        (true, true) if !view.is_used => {
            let unused = |user: &User| {
                let (by, used) = (user.resource.clone(), key.clone());
                PlannedRequest::from(Action::Confirm(Precondition::Unused { key: used, by, uses: user.uses }))
            };
            plan.together(protection.users.iter().map(unused));
            rest.retain(|finalizer| finalizer != protection.finalizer);
        }
        _ => return plan,
    }
    let revision = view.object.object.revision().to_string();
    let patch = at_revision(json!({ "metadata": { "finalizers": rest } }), Some(&revision));
    plan.request(Action::patch(view.resource.clone(), key, patch));
    plan
}

/// Looks, and decides.
pub(crate) fn protect(protection: &Protection, context: &Context<'_>, item: &Item) -> Plan {
    let Some(object) = context.caches.get(&item.resource, &item.key) else { return Plan::default() };
    let finalizers = finalizers(&object);
    let used_by = |user: &User| {
        let cache = context.caches.of(&user.resource);
        let users = if item.key.namespace.is_empty() { cache.list() } else { cache.in_namespace(&item.key.namespace) };
        users.iter().any(|entry| (user.uses)(&json_of(entry), &item.key))
    };
    // Who stays is not asked for who uses it.
    let is_used = object.object.header().deleting
        && ((protection.is_used)(&json_of(&object)) || protection.users.iter().any(used_by));
    reconcile(protection, View { resource: &item.resource, object: &object, finalizers, is_used })
}

/// Wakes one object if it waits to go.
pub(crate) fn wake_waiting(caches: &Caches, resource: Resource, key: Key, wake: &mut Waker<'_>) {
    if caches.get(&resource, &key).is_some_and(|entry| entry.object.header().deleting) {
        wake.key(resource, key);
    }
}

/// What both states of an object say that it uses, by name.
pub(crate) fn used_names(occurrence: &Occurrence<'_>, names: fn(&Value) -> Vec<String>) -> Vec<String> {
    occurrence.both().flat_map(|entry| names(&json_of(entry))).collect()
}
