//! A node's storage: from its report in an annotation of the Node, and its tasks in a Secret, to a NodeStorage.
//!
//! The report is copied, with the outcomes of the tasks. Tasks and deletions are not: the controllers derive them from the claims
//! and volumes again, under the same keys, and with the fields that the old form lacks.

use client::Key;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::node_storage::{NodeStorage, NodeStorageSpec, NodeStorageStatus};
use kube::{Resource as _, ResourceExt as _};
use serde::Deserialize;
use serde_json::json;

use super::{Remaining, SYSTEM};
use crate::framework::caches::resources::{NODE_STORAGES, NODES, SECRETS};
use crate::framework::caches::{Caches, decode, mentions};
use crate::framework::plan::{Action, Deletion, PlannedRequest};

const REPORT: &str = "local.kontiki.io/report";
const DELETIONS: &str = "local.kontiki.io/delete";
const TASKS_REVISION: &str = "storage.kontiki.io/tasks";
/// The name of a node follows it.
const SECRET_PREFIX: &str = "storage-tasks.kontiki.io.";

/// The JSON in [`REPORT`]. It spells one field of the status differently.
#[derive(Deserialize)]
struct Report {
    #[serde(default)]
    takes_tasks: bool,
    #[serde(flatten)]
    status: NodeStorageStatus,
}

pub(super) fn remaining(caches: &Caches) -> Remaining {
    let mut remaining = Remaining::default();
    let annotations = [REPORT, DELETIONS, TASKS_REVISION];
    for entry in caches.of(&NODES).list() {
        if !annotations.iter().any(|name| mentions(&entry, name)) {
            continue;
        }
        let Some(node) = decode::<Node>(&entry) else { continue };

        remaining.copies.extend(copy_report(caches, &node));
        if annotations.iter().any(|name| node.annotations().contains_key(*name)) {
            let patch = json!({"metadata": {"annotations": {REPORT: null, DELETIONS: null, TASKS_REVISION: null}}});
            let removal = Action::patch(NODES, Key::of(&entry.object), patch);
            remaining.removals.push(removal.into());
        }
    }

    for secret in caches.of(&SECRETS).with_name_prefix(SYSTEM, SECRET_PREFIX) {
        let deletion = Deletion::new(SECRETS, &*secret.object, "its node takes its tasks from a NodeStorage");
        remaining.removals.push(deletion.into());
    }
    remaining
}

/// The next write that gives the node a NodeStorage with its report. A status that its agent has written there is newer.
fn copy_report(caches: &Caches, node: &Node) -> Option<PlannedRequest> {
    let report: Report = serde_json::from_str(node.annotations().get(REPORT)?).ok()?;
    let key = Key::new("", node.name_any());

    let Some(entry) = caches.get(&NODE_STORAGES, &key) else {
        let mut storage = NodeStorage::new(&key.name, NodeStorageSpec::default());
        storage.metadata.owner_references = node.owner_ref(&()).map(|owner| vec![owner]);
        return Some(Action::create(&storage).into());
    };

    let storage = decode::<NodeStorage>(&entry).filter(|storage| storage.status.is_none())?;
    let status = NodeStorageStatus { takes_tasks: report.takes_tasks, ..report.status };
    Some(Action::update_status(&storage, json!({"status": status})).into())
}
