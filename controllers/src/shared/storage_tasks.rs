//! Reads the nodes' reports, and gives them [tasks](kontiki_api::node_storage).
//!
//! A task's key is `OWNER.DIGEST`, and each owner changes only its own. A node whose agent has no NodeStorage yet is served through
//! `compat`. When it gets one, each task is added there before it is withdrawn from the former place, so that it goes on running.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::collect::CollectMap as _;
use client::Key;
use kontiki_api::local_storage::DeletedVolume;
use kontiki_api::node_storage::{NodeStorage, NodeStorageStatus, Task};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::compat::node_storage as compat;
use crate::framework::caches::resources::{NODE_STORAGES, NODES};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, PlannedRequest};

/// The owner of the tasks for local volumes. Those of a shared volume belong to its handle.
pub(crate) const LOCAL_OWNER: &str = "local";
const DIGEST_CHARS: usize = 16;

/// It is the same as in 0.2.0, so that a task survives an upgrade.
pub(crate) fn key(owner: &str, task: &Task) -> String {
    format!("{owner}.{:.DIGEST_CHARS$}", hex::encode(Sha256::digest(compat::encode(task))))
}

fn storage_of(caches: &Caches, node: &str) -> Option<NodeStorage> {
    caches.typed(&NODE_STORAGES, &Key::new("", node))
}

/// Whether the node's agent reports on its storage.
pub(crate) fn is_reporting(caches: &Caches, node: &Cached) -> bool {
    caches.get(&NODE_STORAGES, &Key::of(&node.object)).is_some() || compat::has_report(node)
}

/// Whether the node's agent takes its tasks from a NodeStorage.
pub(crate) fn has_storage(caches: &Caches, node: &str) -> bool {
    let key = Key::new("", node);
    caches.get(&NODE_STORAGES, &key).is_some()
        && caches.get(&NODES, &key).is_some_and(|node| !compat::has_report(&node))
}

pub(crate) fn reporting_nodes(caches: &Caches) -> Vec<String> {
    let nodes = caches.of(&NODES).list().into_iter().filter(|node| is_reporting(caches, node));
    nodes.map(|node| node.object.header().name.to_string()).collect()
}

/// `None` unless the node exists and has opened its pool.
pub(crate) fn report_of(caches: &Caches, name: &str) -> Option<NodeStorageStatus> {
    let node = caches.get(&NODES, &Key::new("", name))?;
    match compat::has_report(&node) {
        true => compat::report(&node),
        false => storage_of(caches, name)?.status.filter(|status| !status.pool.is_empty()),
    }
}

fn is_own(key: &str, owner: &str) -> bool {
    key.split_once('.').is_some_and(|(own, _)| own == owner)
}

fn own_keys(keys: impl IntoIterator<Item = String>, owner: &str) -> BTreeSet<String> {
    keys.into_iter().filter(|key| is_own(key, owner)).collect()
}

/// The keys of an owner's tasks on a node.
#[cfg(test)]
pub(crate) fn given(caches: &Caches, node: &str, owner: &str) -> BTreeSet<String> {
    let keys = storage_of(caches, node).into_iter().flat_map(|storage| storage.spec.tasks.into_keys());
    own_keys(keys.chain(compat::keys(caches, node)), owner)
}

/// An owner's tasks on a node, by key.
pub(crate) fn given_tasks(caches: &Caches, node: &str, owner: &str) -> BTreeMap<String, Task> {
    let all =
        storage_of(caches, node).into_iter().flat_map(|storage| storage.spec.tasks).chain(compat::tasks(caches, node));
    all.filter(|(key, _)| is_own(key, owner)).collect_map()
}

/// The merge patch that turns the tasks with the keys `given` into `wanted`.
fn changes<'a>(given: &BTreeSet<String>, wanted: &'a BTreeMap<String, Task>) -> BTreeMap<String, Option<&'a Task>> {
    let withdrawn = given.iter().filter(|key| !wanted.contains_key(*key)).map(|key| (key.clone(), None));
    let new = wanted.iter().filter(|(key, _)| !given.contains(*key)).map(|(key, task)| (key.clone(), Some(task)));
    withdrawn.chain(new).collect_map()
}

fn patch_spec(node: &str, spec: Value) -> PlannedRequest {
    Action::Patch { resource: NODE_STORAGES, key: Key::new("", node), subresource: "", patch: json!({"spec": spec}) }
        .into()
}

/// The next write that makes these the owner's tasks on the node.
pub(crate) fn assign(
    caches: &Caches,
    name: &str,
    owner: &str,
    tasks: &BTreeMap<String, Task>,
) -> Option<PlannedRequest> {
    let (node, storage, none) = (caches.get(&NODES, &Key::new("", name))?, storage_of(caches, name), BTreeMap::new());
    let has_moved_on = storage.is_some() && !compat::has_report(&node);
    let (in_object, in_secret) = if has_moved_on { (tasks, &none) } else { (&none, tasks) };
    let given = own_keys(storage.into_iter().flat_map(|storage| storage.spec.tasks.into_keys()), owner);
    match changes(&given, in_object) {
        changed if !changed.is_empty() => Some(patch_spec(name, json!({"tasks": changed}))),
        _ => compat::change_tasks(caches, &node, changes(&own_keys(compat::keys(caches, name), owner), in_secret)),
    }
}

/// What a node must delete, and what it must take out of its trash. The fields are those of its NodeStorage.
#[derive(Default, PartialEq, Serialize)]
pub(crate) struct Deletions {
    pub(crate) delete: BTreeSet<String>,
    pub(crate) trash: Vec<DeletedVolume>,
    pub(crate) recover: BTreeSet<String>,
}

/// The writes that make these the node's deletions. One patch has them all, or the node might erase what belongs in the trash.
pub(crate) fn request_deletions(caches: &Caches, name: &str, wanted: &Deletions) -> Vec<PlannedRequest> {
    let given = storage_of(caches, name).map(|NodeStorage { spec, .. }| Deletions {
        delete: spec.delete,
        trash: spec.trash,
        recover: spec.recover,
    });
    let in_object = given.filter(|given| given != wanted).map(|_| patch_spec(name, json!(wanted)));
    let node = caches.get(&NODES, &Key::new("", name));
    let on_node = node.and_then(|node| compat::instruct(caches, &node, &wanted.delete));
    in_object.into_iter().chain(on_node).collect()
}
