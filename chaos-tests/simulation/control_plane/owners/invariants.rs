//! What the garbage collector promises, checked against the history of the store.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::LABEL;
use crate::control_plane::object_history::{Event, Object, ObjectHistory};

pub(super) const LIVING_OWNER: &str = "nothing is collected while one of its owners lives";
pub(super) const ORPHANS_STAY: &str = "an orphaned dependent forgets its owner";
const NO_GARBAGE: &str = "garbage is collected";
const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions/widgets.";

/// The changes of the graphs' objects, each with the object as it was last.
fn changes(history: &ObjectHistory) -> impl Iterator<Item = (&Event, &Object)> {
    let all = history.events.iter();
    let all = all.filter_map(|event| Some((event, event.after.as_deref().or(event.before.as_deref())?)));
    all.filter(|(_, object)| object.json["metadata"]["labels"].get(LABEL).is_some())
}

fn references(object: &Object) -> impl Iterator<Item = &Value> {
    object.json["metadata"]["ownerReferences"].as_array().into_iter().flatten()
}

/// The UIDs of its owners.
fn owners(object: &Object) -> impl Iterator<Item = &str> {
    references(object).filter_map(|owner| owner["uid"].as_str())
}

fn is_finalizing(object: &Object, finalizer: &str) -> bool {
    let mut finalizers = object.json["metadata"]["finalizers"].as_array().into_iter().flatten();
    object.is_deleting() && finalizers.any(|name| name == finalizer)
}

/// An owner lives until it is gone, or waits for the deletion of its dependents. Returns how many objects were collected.
pub(super) fn owners_are_dead(history: &ObjectHistory, requested: &BTreeSet<String>) -> Result<usize, String> {
    let mut living: BTreeSet<&str> = BTreeSet::new();
    let mut collected = 0;
    for (event, object) in changes(history) {
        let is_deleted = event.after.is_none() || object.is_deleting();
        let was_deleted = event.before.as_ref().is_some_and(|before| before.is_deleting());
        if is_deleted && !was_deleted && !requested.contains(object.uid()) {
            collected += 1;
            let Event { key, revision, .. } = event;
            if let Some(owner) = owners(object).find(|owner| living.contains(owner)) {
                return Err(format!("{LIVING_OWNER}: {key} was deleted at {revision}, while {owner} lived"));
            }
            if owners(object).next().is_none() {
                return Err(format!("{LIVING_OWNER}: {key} was deleted at {revision}, and had no owner"));
            }
        }

        if event.before.is_none() {
            living.insert(object.uid());
        } else if event.after.is_none() || is_finalizing(object, "foregroundDeletion") {
            living.remove(object.uid());
        }
    }
    Ok(collected)
}

/// When an owner has finished orphaning, nothing names it that did so before its deletion.
pub(super) fn orphans_stay(history: &ObjectHistory) -> Result<(), String> {
    let mut objects: BTreeMap<&str, &Object> = BTreeMap::new();
    // For each owner that is orphaning: since which revision, and the keys of its dependents then.
    let mut orphaning: BTreeMap<&str, (i64, Vec<&str>)> = BTreeMap::new();
    for (event, object) in changes(history) {
        let uid = object.uid();
        let is_dependent = |other: &Object| owners(other).any(|owner| owner == uid);
        if event.after.is_some() {
            objects.insert(&event.key, object);
            if is_finalizing(object, "orphan") && !orphaning.contains_key(uid) {
                let dependents = objects.iter().filter(|(_, other)| is_dependent(other)).map(|(key, _)| *key);
                orphaning.insert(uid, (event.revision, dependents.collect()));
            }
            continue;
        }

        objects.remove(&*event.key);
        let Some((since, dependents)) = orphaning.remove(uid) else { continue };
        let was_reachable =
            |key: &str| !key.contains("/widgets/") || were_widgets_served(history, since, event.revision);
        let is_left = |key: &str| objects.get(key).is_some_and(|other| is_dependent(other));
        if let Some(key) = dependents.into_iter().find(|key| is_left(key) && was_reachable(key)) {
            return Err(format!(
                "{ORPHANS_STAY}: {key} still named {} when that went at {}",
                event.key, event.revision
            ));
        }
    }
    Ok(())
}

/// Whether the CRD served a version all the time between two revisions. Nobody can reach its objects otherwise.
fn were_widgets_served(history: &ObjectHistory, from: i64, to: i64) -> bool {
    let mut was_served = true;
    for event in history.of_kind(DEFINITIONS).filter(|event| event.revision <= to) {
        let versions = event.after.as_ref().and_then(|definition| definition.json["spec"]["versions"].as_array());
        let is_served = versions.into_iter().flatten().any(|version| version["served"] == true);
        was_served = is_served && (was_served || event.revision <= from);
    }
    was_served
}

/// In the end no deletion is pending, and no object is left whose owners are all gone.
pub(super) fn nothing_is_left(history: &ObjectHistory) -> Result<(), String> {
    let mut objects: BTreeMap<&str, (&str, &Object)> = BTreeMap::new();
    for (event, object) in changes(history) {
        if event.after.is_some() {
            objects.insert(object.uid(), (event.key.as_str(), object));
        } else {
            objects.remove(object.uid());
        }
    }

    // A cluster-scoped object with a namespaced owner is never collected, so it can block that owner's foreground deletion.
    let is_unresolvable = |object: &Object| {
        object.json["kind"] == "ClusterRole" && references(object).any(|owner| owner["kind"] != "ClusterRole")
    };
    let is_blocked = |object: &Object| {
        let mut all = objects.values().flat_map(|(_, other)| references(other));
        is_finalizing(object, "foregroundDeletion")
            && all.any(|owner| owner["uid"] == object.uid() && owner["blockOwnerDeletion"] == true)
    };
    for (key, object) in objects.values() {
        let is_dead = |owner: &str| objects.get(owner).is_none_or(|(_, owner)| owner.is_deleting());
        let is_garbage = owners(object).next().is_some() && owners(object).all(is_dead) && !is_unresolvable(object);
        if (is_garbage || object.is_deleting()) && !is_blocked(object) {
            return Err(format!("{NO_GARBAGE}: {key} is left: {}", object.json["metadata"]));
        }
    }
    Ok(())
}
