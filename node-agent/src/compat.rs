//! A node's storage as masters of 0.2.0 know it: the report and the deletions in annotations of the Node, and the tasks in a Secret.
//!
//! The agent reports here until it can create its NodeStorage. It takes work from here for as long as any is given.

use std::collections::BTreeMap;

use client::local_storage::{DELETE, REPORT, Report, handles, status_in};
use client::storage_tasks::{NAMESPACE, REVISION, secret_name, tasks_in};
use k8s_openapi::api::core::v1::{Node, Secret};
use kontiki_api::node_storage::{NodeStorageSpec, NodeStorageStatus, Task};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

/// The tasks of the node's Secret, and the revision at which they were read.
#[derive(Default)]
pub(crate) struct SecretTasks {
    revision: Option<String>,
    tasks: BTreeMap<String, Task>,
}

impl SecretTasks {
    /// Adds the work that is given in this way to `spec`. The Secret is read only when the Node says that it has changed.
    pub(crate) async fn add_to(
        &mut self,
        spec: &mut NodeStorageSpec,
        client: &Client,
        node: &Node,
    ) -> kube::Result<()> {
        let revision = node.annotations().get(REVISION);
        if revision != self.revision.as_ref() {
            let secret = match secret_name(&node.name_any()).filter(|_| revision.is_some()) {
                Some(name) => Api::<Secret>::namespaced(client.clone(), NAMESPACE).get_opt(&name).await?,
                None => None,
            };
            *self = Self { revision: revision.cloned(), tasks: secret.map(tasks_in).unwrap_or_default() };
        }
        spec.tasks.extend(self.tasks.clone());
        spec.delete
            .extend(node.annotations().get(DELETE).into_iter().flat_map(|list| handles(list)).map(str::to_owned));
        Ok(())
    }
}

pub(crate) fn report_in(node: &Node) -> Option<NodeStorageStatus> {
    status_in(node.annotations().get(REPORT)?)
}

/// Writes the report to the Node, or removes it.
pub(crate) async fn set_report(client: &Client, node: &str, status: Option<NodeStorageStatus>) -> kube::Result<()> {
    let text = status.map(|status| json!(Report::from(status)).to_string());
    let patch = Patch::Merge(json!({"metadata": {"annotations": {REPORT: text}}}));
    Api::<Node>::all(client.clone()).patch_status(node, &PatchParams::default(), &patch).await.map(drop)
}

/// Whether this message of a 400 is that of a master of 0.2.0 that lacks a route of the backups. It gave no reason to tell that by.
pub(crate) fn is_unknown_route(message: &str) -> bool {
    message.contains("no path of a restic")
}
