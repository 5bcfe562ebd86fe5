//! A node's storage as 0.2.0 has it: the report and the deletions in annotations of the Node, and the tasks in a Secret.
//!
//! An agent removes its report from the Node once it has a NodeStorage. Until then, it gets its work here.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;
use client::local_storage::{DELETE, REPORT, status_in};
use client::storage_tasks::{self as released, NAMESPACE, REVISION, SECRET_TYPE, secret_name};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node, Secret};
use kontiki_api::node_storage::{NodeStorageStatus, Task};
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use crate::framework::caches::resources::{NODES, SECRETS};
use crate::framework::caches::{Cached, Caches, decode, mentions};
use crate::framework::plan::{Action, Deletion, PlannedRequest};

/// Whether a Node has its report in an annotation.
pub(crate) fn has_report(node: &Cached) -> bool {
    mentions(node, &format!("\"{REPORT}\":"))
}

pub(crate) fn report(node: &Cached) -> Option<NodeStorageStatus> {
    status_in(decode::<Node>(&NODES, node)?.annotations().get(REPORT)?)
}

/// A task as its Secret has it.
pub(crate) fn encode(task: &Task) -> String {
    released::Task::of(task.clone()).map_or_else(|| json!(task), |task| json!(task)).to_string()
}

/// Agents up to 0.3.0 say only in its error that a restore has met damage.
pub(crate) fn tells_of_damage(error: &str) -> bool {
    error.contains(kontiki_api::repository::UNREADABLE)
}

fn secret_key(node: &str) -> Key {
    Key::new(NAMESPACE, secret_name(node).unwrap_or_default())
}

/// The keys of all tasks in a node's Secret.
pub(crate) fn keys(caches: &Caches, node: &str) -> Vec<String> {
    let secret = caches.typed::<Secret>(&SECRETS, &secret_key(node));
    secret.and_then(|secret| secret.data).unwrap_or_default().into_keys().collect()
}

/// The tasks in a node's Secret.
pub(crate) fn tasks(caches: &Caches, node: &str) -> BTreeMap<String, Task> {
    caches.typed::<Secret>(&SECRETS, &secret_key(node)).map(released::tasks_in).unwrap_or_default()
}

/// Adds the tasks that have a value to the Secret, and removes the others.
pub(crate) fn change_tasks(
    caches: &Caches,
    node: &Cached,
    changes: BTreeMap<String, Option<&Task>>,
) -> Option<PlannedRequest> {
    let header = node.object.header();
    let (name, key) = (secret_name(&header.name).filter(|_| !changes.is_empty())?, secret_key(&header.name));
    let entry = |task: &Task| json!(ByteString(encode(task).into_bytes()));
    let data = Map::from_iter(changes.into_iter().map(|(key, task)| (key, task.map_or(Value::Null, entry))));
    if caches.get(&SECRETS, &key).is_some() {
        return Some(Action::Patch { resource: SECRETS, key, subresource: "", patch: json!({"data": data}) }.into());
    }
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": &*header.name, "uid": &*header.uid});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "ownerReferences": [owner]});
    let body = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": SECRET_TYPE, "data": data});
    Some(Action::Create { resource: SECRETS, body }.into())
}

/// Keeps the annotations by which the node learns of changes to its Secret, and of what to delete. Once the node has moved on
/// and the Secret is empty, they and the Secret go.
pub(crate) fn instruct(caches: &Caches, entry: &Cached, to_delete: &BTreeSet<String>) -> Option<PlannedRequest> {
    let (node, key) = (decode::<Node>(&NODES, entry)?, secret_key(&entry.object.header().name));
    let secret = caches.typed::<Secret>(&SECRETS, &key).unwrap_or_default();
    let has_moved_on = caches.has_kontiki_api() && !has_report(entry);
    if secret.uid().is_some() && has_moved_on && secret.data.as_ref().is_none_or(BTreeMap::is_empty) {
        return Some(Deletion::new(SECRETS, &secret.metadata, "its node takes its tasks from a NodeStorage").into());
    }
    let to_delete =
        Some(Vec::from_iter(to_delete.iter().cloned()).join(",")).filter(|it| !it.is_empty() && !has_moved_on);
    let wanted = [(DELETE, to_delete), (REVISION, secret.resource_version())];
    let changes =
        BTreeMap::from_iter(wanted.into_iter().filter(|(name, value)| node.annotations().get(*name) != value.as_ref()));
    let patch = (!changes.is_empty()).then(|| json!({"metadata": {"annotations": changes}}))?;
    Some(Action::Patch { resource: NODES, key: Key::of(&entry.object), subresource: "", patch }.into())
}
