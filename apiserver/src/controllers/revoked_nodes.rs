//! Removes the network annotations of a Node whose certificates are revoked, on the leader. Other nodes then drop its WireGuard key.
//!
//! It follows the rows that tie a node's name to its keys. Every revocation of a node, and every join, writes one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use apimachinery::{collect::CollectMap as _, view};
use bytes::Bytes;
use http::StatusCode;
use kontiki_api::{
    node_network::{self, RECORD, REPORT},
    revocation,
};
use serde_json::{Value, json};
use store::{View, WatchItem, WatchRange, mvccpb::KeyValue};
use tokio::time::{Instant, sleep_until};

use crate::{
    controllers::{bootstrap::writer::Writer, leading::while_leading},
    registry::storage::{NODES, Storage},
    server::Server,
};

/// The least time between two looks at the Nodes whose rows have changed.
const PERIOD: Duration = Duration::from_millis(500);
/// A write of the revoked agent may still be on its way, so its Node is looked at for as long as a request may take.
const LOOKS: u32 = 120;
/// The same for the revocations that a new leader finds, most of which are old.
const LOOKS_AT_START: u32 = 5;

/// Does the leader's part whenever this master is the one that acts, until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    let server = &server;
    while_leading(server, &server.shutdown, |fence| async move {
        let writer = Writer::new(server.clone(), fence);
        // After a compaction of what the watch has not read, it starts again from the rows.
        while let store::Error::Compacted { .. } = follow(&server.storage, &writer).await {}
    })
    .await;
}

/// Returns what has ended the watch.
async fn follow(storage: &Storage, writer: &Writer) -> store::Error {
    let prefix = revocation::NODES;
    let mut changes = storage.store().watch(WatchRange::prefix(prefix, 0));
    // The rows to look at, and how many more times.
    let mut due: BTreeMap<Bytes, u32> = match storage.view().prefix(prefix.as_bytes(), b"", usize::MAX, 0) {
        Ok(page) => page.kvs.into_iter().map(|row| (row.key, LOOKS_AT_START)).collect_map(),
        Err(error) => return error,
    };
    let mut next = Instant::now();
    loop {
        if Instant::now() >= next {
            for (key, looks) in &mut due {
                *looks = look(storage, writer, key, *looks).await;
                tokio::task::coop::consume_budget().await;
            }
            due.retain(|_, looks| *looks > 0);
            next = Instant::now() + PERIOD;
        }
        tokio::select! {
            biased;
            item = changes.next() => match item {
                Ok(WatchItem::Events(batch)) => due.extend(batch.events.iter().map(|it| (it.key().clone(), LOOKS))),
                Ok(WatchItem::Progress(_)) => {}
                Err(error) => return error,
            },
            () = sleep_until(next), if !due.is_empty() => {}
        }
    }
}

/// Brings the Node of one row in line with it, and returns how many looks are left.
async fn look(storage: &Storage, writer: &Writer, row_key: &[u8], looks: u32) -> u32 {
    let name = String::from_utf8_lossy(row_key.get(revocation::NODES.len()..).unwrap_or_default());
    if let Some(revision) = outdated(storage, row_key, &name) {
        remove(writer, &name, revision).await;
        return looks;
    }
    let keys = storage.view().get(row_key).as_ref().and_then(accepted_keys);
    if keys.is_some_and(|keys| keys.is_empty()) { looks - 1 } else { 0 }
}

/// The Node's revision, if its annotations have to go.
fn outdated(storage: &Storage, row_key: &[u8], name: &str) -> Option<i64> {
    let view = storage.view();
    let (node, row) = (view.get(format!("{NODES}{name}").as_bytes())?, view.get(row_key)?);
    let keys = accepted_keys(&row)?;
    let is_outdated = if keys.is_empty() {
        let json = annotated(storage, &node);
        let annotations = view::metadata(json.as_ref()).annotations();
        annotations.contains_key(RECORD) || annotations.contains_key(REPORT)
    } else {
        // The node may have joined again before any leader saw that it was revoked.
        let former = view.versions(row_key, view.revision()).nth(1).and_then(accepted_keys);
        former.is_some_and(|former| former != keys) && has_keys_from_before(storage, &view, &node, row.mod_revision)
    };
    is_outdated.then_some(node.mod_revision)
}

fn accepted_keys(row: &KeyValue) -> Option<Vec<String>> {
    Some(revocation::Record::decode(&row.value)?.keys)
}

/// A Node that mentions neither of the two is not decoded.
fn annotated(storage: &Storage, node: &KeyValue) -> Option<Value> {
    let json = storage.text(node).ok()?;
    let text = std::str::from_utf8(&json).ok().filter(|text| text.contains(RECORD) || text.contains(REPORT))?;
    apimachinery::codec::json::to_value(text.as_bytes()).ok()
}

/// Whether the Node's record has a key, and has not been written since the node joined. One that is published again has been.
fn has_keys_from_before(storage: &Storage, view: &View, node: &KeyValue, joined: i64) -> bool {
    let record =
        |node: &KeyValue| view::metadata(&annotated(storage, node)?).annotations().get(RECORD).map(str::to_owned);
    let Some(present) = record(node) else { return false };
    let mut same = view.versions(&node.key, node.mod_revision).take_while(|it| record(it).as_ref() == Some(&present));
    node_network::Record::parse(&present).is_ok_and(|record| !record.keys.is_empty())
        && same.any(|version| version.mod_revision < joined)
}

/// The revision keeps it from removing what the node publishes after it has joined again.
async fn remove(writer: &Writer, node: &str, revision: i64) {
    let annotations = json!({ RECORD: null, REPORT: null });
    let patch = json!({ "metadata": { "resourceVersion": revision.to_string(), "annotations": annotations } });
    let path = format!("/api/v1/nodes/{node}");
    let (code, body) = writer.patch(&path, &patch).await;
    if code.is_success() {
        tracing::info!(node, "removed the network record of a revoked node");
    } else if ![StatusCode::CONFLICT, StatusCode::NOT_FOUND].contains(&code) {
        tracing::warn!(node, %code, body, "cannot remove the WireGuard key of a revoked node: delete the Node");
    }
}
