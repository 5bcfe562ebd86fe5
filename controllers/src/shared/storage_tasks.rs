//! Reads the nodes' reports, and gives them [tasks](kontiki_api::node_storage).
//!
//! A task's key is `OWNER.DIGEST`, and each owner changes only its own.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::collect::CollectMap as _;
use client::Key;
use kontiki_api::local_storage::DeletedVolume;
use kontiki_api::node_storage::{NodeStorage, NodeStorageStatus, SharedDirectory, Task};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::framework::caches::resources::{NODE_STORAGES, NODES};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, PlannedRequest};

/// The owner of the tasks for local volumes. Those of a shared volume belong to its handle.
pub(crate) const LOCAL_OWNER: &str = "local";
const DIGEST_CHARS: usize = 16;

pub(crate) fn key(owner: &str, task: &Task) -> String {
    format!("{owner}.{:.DIGEST_CHARS$}", hex::encode(Sha256::digest(identity(task).to_string())))
}

/// The fields that make a task another one. Stored outcomes are found by their hash, so this JSON must never change.
fn identity(task: &Task) -> Value {
    let directory = |it: &SharedDirectory| json!({"share": it.share, "key": it.key, "handle": it.handle});
    match task {
        Task::Copy(it) => json!({"task": "copy", "from": it.from, "to": it.to, "pauseSeconds": it.pause_seconds}),
        Task::Backup(it) => json!({
            "task": "backup", "handle": it.handle, "form": it.form, "repository": it.repository, "claimUid": it.claim_uid,
            "keep": it.keep, "keepDaily": it.keep_daily, "pauseSeconds": it.pause_seconds, "occasion": it.occasion,
        }),
        Task::Restore(it) => {
            json!({"task": "restore", "repository": it.repository, "version": it.version, "to": it.to})
        }
        Task::Provide(it) => {
            json!({"task": "provide", "directory": directory(&it.directory), "bytes": it.bytes, "creates": it.creates})
        }
        Task::Remove(it) => json!({"task": "remove", "directory": directory(it)}),
        Task::Rehearse(_) => json!(task),
    }
}

fn storage_of(caches: &Caches, node: &str) -> Option<NodeStorage> {
    caches.typed(&Key::new("", node))
}

/// Whether the node's agent reports on its storage.
pub(crate) fn is_reporting(caches: &Caches, node: &Cached) -> bool {
    caches.get(&NODE_STORAGES, &Key::of(&node.object)).is_some()
}

pub(crate) fn reporting_nodes(caches: &Caches) -> Vec<String> {
    let nodes = caches.of(&NODES).list().into_iter().filter(|node| is_reporting(caches, node));
    nodes.map(|node| node.object.header().name.to_string()).collect()
}

/// `None` unless the node exists and has opened its pool.
pub(crate) fn report_of(caches: &Caches, name: &str) -> Option<NodeStorageStatus> {
    caches.named(&NODES, name)?;
    storage_of(caches, name)?.status.filter(|status| !status.pool.is_empty())
}

fn is_own(key: &str, owner: &str) -> bool {
    key.split_once('.').is_some_and(|(own, _)| own == owner)
}

/// The keys of an owner's tasks on a node.
#[cfg(test)]
pub(crate) fn given(caches: &Caches, node: &str, owner: &str) -> BTreeSet<String> {
    given_tasks(caches, node, owner).into_keys().collect()
}

/// An owner's tasks on a node, by key.
pub(crate) fn given_tasks(caches: &Caches, node: &str, owner: &str) -> BTreeMap<String, Task> {
    let all = storage_of(caches, node).into_iter().flat_map(|storage| storage.spec.tasks);
    all.filter(|(key, _)| is_own(key, owner)).collect_map()
}

fn patch_spec(node: &str, spec: Value) -> PlannedRequest {
    Action::patch(NODE_STORAGES, Key::new("", node), json!({"spec": spec})).into()
}

/// The write that makes these the owner's tasks on the node.
pub(crate) fn assign(
    caches: &Caches,
    name: &str,
    owner: &str,
    tasks: &BTreeMap<String, Task>,
) -> Option<PlannedRequest> {
    caches.named(&NODES, name)?;
    let given = storage_of(caches, name)?.spec.tasks;

    let withdrawn = given.keys().filter(|key| is_own(key, owner) && !tasks.contains_key(*key)).map(|key| (key, None));
    let new = tasks.iter().filter(|(key, _)| !given.contains_key(*key)).map(|(key, task)| (key, Some(task)));
    let changes: BTreeMap<&String, Option<&Task>> = withdrawn.chain(new).collect_map();
    (!changes.is_empty()).then(|| patch_spec(name, json!({"tasks": changes})))
}

/// What a node must delete, and what it must take out of its trash. The fields are those of its NodeStorage.
#[derive(Default, PartialEq, Serialize)]
pub(crate) struct Deletions {
    pub(crate) delete: BTreeSet<String>,
    pub(crate) trash: Vec<DeletedVolume>,
    pub(crate) recover: BTreeSet<String>,
}

/// The write that makes these the node's deletions. One patch has them all, or the node might erase what belongs in the trash.
pub(crate) fn request_deletions(caches: &Caches, name: &str, wanted: &Deletions) -> Option<PlannedRequest> {
    let spec = storage_of(caches, name)?.spec;
    let given = Deletions { delete: spec.delete, trash: spec.trash, recover: spec.recover };
    (given != *wanted).then(|| patch_spec(name, json!(wanted)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_has_the_key_that_every_release_gives_it() {
        let to = json!({"handle": "b", "form": "ext4", "capacity": 1, "claim": "a/b"});
        let repository = json!({"namespace": "a", "claim": "b"});
        let backup = json!({
            "handle": "b", "form": "ext4", "repository": repository, "claimUID": "u", "keep": 1, "keepDaily": 2,
            "pauseSeconds": 3, "occasion": "now", "capacity": 4,
        });
        for (task, expected) in [
            (json!({"copy": {"from": "a", "to": to, "pauseSeconds": 3, "unwrapped": true}}), "local.2bbd03c5e8436e41"),
            (json!({"backup": backup}), "local.2bac720a2393a9e5"),
            (
                json!({"restore": {"repository": repository, "version": "v", "to": to, "owner": {"uid": "u"}}}),
                "local.e0bd3a2135f08df6",
            ),
        ] {
            assert_eq!(key(LOCAL_OWNER, &serde_json::from_value(task).unwrap()), expected);
        }
    }
}
