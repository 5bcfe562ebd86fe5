//! Protection finalizers, which keep an object while others use it.
//!
//! The API server adds the finalizer to new objects (StorageObjectInUseProtection). This module adds it to older
//! objects that lack it.

use client::{Key, Resource};
use serde_json::{Value, json};

use crate::framework::caches::finalizers;
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Plan, Precondition};
use crate::framework::{Context, Item, Occurrence, Waker};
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

impl Protection {
    /// Whether the caches know of a use of the object.
    fn is_in_use(&self, caches: &Caches, key: &Key, object: &Cached) -> bool {
        let used_by = |user: &User| {
            let cache = caches.of(&user.resource);
            let users = if key.namespace.is_empty() { cache.list() } else { cache.in_namespace(&key.namespace) };
            users.iter().any(|entry| (user.uses)(&json_of(entry), key))
        };
        (self.is_used)(&json_of(object)) || self.users.iter().any(used_by)
    }
}

/// Adds or removes the finalizer.
///
/// The users are counted again by the store before it goes: a cache that lags may not know the latest.
pub(crate) fn protect(protection: &Protection, context: &Context<'_>, item: &Item) -> Option<Plan> {
    let mut plan = Plan::default();
    let entry = context.caches.get(&item.resource, &item.key)?;

    let mut rest = finalizers(&entry);
    let is_kept = rest.iter().any(|finalizer| finalizer == protection.finalizer);
    match (entry.object.header().deleting, is_kept) {
        (false, false) => rest.push(protection.finalizer.to_owned()),
        (true, true) if !protection.is_in_use(context.caches, &item.key, &entry) => {
            let unused = |user: &User| Precondition::Unused {
                key: item.key.clone(),
                by: user.resource.clone(),
                uses: user.uses,
            };
            plan.together(protection.users.iter().map(|user| Action::Confirm(unused(user))));
            rest.retain(|finalizer| finalizer != protection.finalizer);
        }
        _ => return None,
    }

    let patch = json!({ "metadata": { "finalizers": rest } });
    plan.request(Action::update_cached(item.resource.clone(), &entry.object, patch));
    Some(plan)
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
