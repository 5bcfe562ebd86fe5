//! Keeps the node's two annotations true.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kontiki_api::node_network::{RECORD, REPORT, Record, Report};
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Every node's watch gets each write, so changes that come together are sent together.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

/// What a node says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::network) struct Annotations {
    pub(in crate::network) record: Record,
    pub(in crate::network) report: Report,
}

/// Runs until it is dropped. `own` is the node's object as its watch brings it.
pub(in crate::network) async fn publish(
    client: kube::Client,
    mut wanted: watch::Receiver<Option<Annotations>>,
    mut own: watch::Receiver<Option<Node>>,
) {
    let (nodes, mut logged) = (Api::<Node>::all(client), None);
    loop {
        let (now, node) = (wanted.borrow_and_update().clone(), own.borrow_and_update().clone());
        if let Some((now, node)) = now.zip(node) {
            let texts = [(RECORD, json!(now.record).to_string()), (REPORT, json!(now.report).to_string())];
            let present = node.metadata.annotations.unwrap_or_default();
            if texts.iter().any(|(key, text)| present.get(*key) != Some(text)) {
                let annotations = std::collections::BTreeMap::from(texts);
                let (name, options) = (node.metadata.name.unwrap_or_default(), PatchParams::default());
                let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
                let failure = match timeout(TIMEOUT, nodes.patch_status(&name, &options, &patch)).await {
                    Ok(result) => result.err().map(|error| error.to_string()),
                    Err(error) => Some(error.to_string()),
                };
                if let Some(error) = failure.as_ref().filter(|_| failure != logged) {
                    tracing::warn!(error, "cannot publish how this node is reached");
                }
                logged = failure;
                sleep(if logged.is_some() { RETRY } else { PAUSE }).await;
                if logged.is_some() {
                    continue;
                }
            }
        }
        tokio::select! {
            Ok(()) = wanted.changed() => {}
            Ok(()) = own.changed() => {}
            else => return std::future::pending().await,
        }
    }
}
