//! Lists what the nodes' pools hold, and gives data without a PersistentVolume one.

use anyhow::{Context as _, Result, ensure};
use client::{
    local_storage::{DRIVER, Form, POOL, SNAPSHOT_PREFIX, Stored, TYPE, largest_volume},
    storage::size_text,
};
use kontiki_host::text::{align, printable};
use serde_json::{Value, json};

use super::{
    backups::{age_of, state_of},
    cluster::{Cluster, Node, VOLUMES},
    node_of, text,
};

/// A directory has no size of its own.
const DIRECTORY_CAPACITY: u64 = 1 << 30;

fn handle(volume: &Value) -> &str {
    text(&volume["spec"]["csi"]["volumeHandle"])
}

/// Whether the volume's Node was deleted, or has lost its disk.
pub(super) fn is_lost(volume: &Value, nodes: &[Node]) -> bool {
    nodes.iter().find(|node| node.name == node_of(volume)).is_none_or(|Node { report, .. }| {
        let has_other_pool = !report.pool.is_empty() && volume["spec"]["csi"]["volumeAttributes"][POOL] != report.pool;
        has_other_pool && !report.images.contains_key(handle(volume)) && !report.stored.contains_key(handle(volume))
    })
}

/// Snapshots, and data that no volume names.
fn others<'a>(nodes: &'a [Node], volumes: &'a [Value]) -> impl Iterator<Item = (&'a Node, &'a String, &'a Stored)> {
    let stored =
        nodes.iter().flat_map(|node| node.report.stored.iter().map(move |(handle, stored)| (node, handle, stored)));
    stored.filter(|(node, own, _)| volumes.iter().all(|volume| handle(volume) != *own || node_of(volume) != node.name))
}

fn capacity(node: &Node, handle: &str, form: Form) -> u64 {
    match (form, node.report.images.get(handle).copied()) {
        (Form::FileSystem, Some(size)) => largest_volume(size),
        (Form::Block, Some(size)) => size,
        _ => DIRECTORY_CAPACITY,
    }
}

pub(super) async fn list(cluster: &Cluster, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (nodes, volumes) = (cluster.nodes().await?, cluster.local_volumes().await?);
    let (mut rows, mut problems) = (Vec::new(), Vec::new());
    for volume in &volumes {
        let (reference, state) = (&volume["spec"]["claimRef"], state_of(volume));
        let claim = format!("{}/{}", text(&reference["namespace"]), text(&reference["name"]));
        let status = match nodes.iter().find(|node| node.name == node_of(volume)) {
            _ if is_lost(volume, &nodes) => "lost",
            Some(node) if !node.is_ready => "node not ready",
            _ => text(&volume["status"]["phase"]),
        };
        let last =
            state.backups.last().map_or_else(|| "never".to_owned(), |backup| format!("{} ago", age_of(backup.time)));
        problems.extend(state.error.map(|why| format!("BACKUPS ARE FAILING for {claim}: {why}")));
        let (size, name) = (text(&volume["spec"]["capacity"]["storage"]), text(&volume["metadata"]["name"]));
        rows.push([&claim, node_of(volume), size, status, &last, name].map(printable).to_vec());
    }
    for (node, handle, stored) in others(&nodes, &volumes) {
        let (status, name) = match handle.starts_with(SNAPSHOT_PREFIX) {
            true => ("snapshot", format!("{handle}@{}", node.name)),
            false => ("orphaned", handle.clone()),
        };
        let size = node
            .report
            .images
            .get(handle)
            .map(|_| size_text(capacity(node, handle, stored.form).try_into().unwrap_or(0)));
        rows.push(
            [&stored.claim, &node.name, size.as_deref().unwrap_or("-"), status, "-", &name].map(printable).to_vec(),
        );
    }
    rows.sort();
    rows.insert(0, ["CLAIM", "NODE", "SIZE", "STATUS", "BACKED UP", "VOLUME"].map(str::to_owned).to_vec());
    say(align(&rows).trim_end());
    problems.iter().for_each(|problem| say(&printable(problem)));
    Ok(())
}

pub(super) async fn adopt(cluster: &Cluster, name: &str, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (nodes, volumes) = (cluster.nodes().await?, cluster.local_volumes().await?);
    let found = others(&nodes, &volumes).find(|(_, handle, _)| *handle == name && !name.starts_with(SNAPSHOT_PREFIX));
    let (node, handle, stored) = found.context("no node has orphaned data of this name: see `kontiki volume list`")?;
    let (size, class) =
        (capacity(node, handle, stored.form), if stored.form == Form::Directory { "local-path" } else { "local" });
    let on_node =
        json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}]});
    // Reserved, so that no other claim gets the data.
    let (namespace, claim) = stored.claim.split_once('/').unwrap_or(("default", handle));
    let size = size_text(size.try_into()?);
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": handle, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}, "finalizers": ["local.kontiki.io/delete-data"]},
        "spec": {
            "capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": class,
            "volumeMode": if stored.form == Form::Block { "Block" } else { "Filesystem" }, "persistentVolumeReclaimPolicy": "Retain",
            "claimRef": {"namespace": namespace, "name": claim},
            "csi": {"driver": DRIVER, "volumeHandle": handle, "volumeAttributes": {TYPE: stored.form.kind(), POOL: node.report.pool}},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        },
    });
    ensure!(
        cluster.create(VOLUMES, &volume).await?,
        "a PersistentVolume {handle} exists, with other data: delete it first"
    );
    say(&printable(&format!(
        "Created the PersistentVolume {handle} on node {}, reserved for the claim {namespace}/{claim}.",
        node.name
    )));
    say(&format!("To use the data, create that claim with a request of at most {size}. To delete it, run:"));
    let release = r#"{"spec": {"persistentVolumeReclaimPolicy": "Delete", "claimRef": {"uid": "deleted"}}}"#;
    say(&printable(&format!("  kubectl patch pv {handle} -p '{release}'")));
    Ok(())
}
