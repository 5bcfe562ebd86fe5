//! Lists what the nodes' pools hold, and gives data without a PersistentVolume one.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apimachinery::text::printable;
use apimachinery::{quantity::Quantity, view::View as _};
use client::storage::size_text;
use jiff::Timestamp;
use kontiki_access::output::{List, cell};
use kontiki_api::local_storage::{DRIVER, DeletedVolume, Form, POOL, SNAPSHOT_PREFIX, Stored, TYPE, largest_volume};
use kontiki_host::text::align;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    backups::{age_of, state_of},
    catalog,
    cluster::{Cluster, Node, VOLUMES, has_code},
};
use crate::volume_objects::{Volume, capacity_of, claim_of, node_of};

/// A directory has no size of its own.
const DIRECTORY_CAPACITY: u64 = 1 << 30;
/// The list is also wanted while `--backup-to` does not respond.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

fn handle(volume: Volume<'_>) -> &str {
    volume.spec().csi().volume_handle()
}

/// Whether the volume's Node was deleted, or has lost its disk.
pub(crate) fn is_lost(volume: Volume<'_>, nodes: &[Node]) -> bool {
    nodes.iter().find(|node| node.name == node_of(volume)).is_none_or(|Node { report, .. }| {
        let pool = volume.spec().csi().volume_attributes().get(POOL).unwrap_or_default();
        let has_other_pool = !report.pool.is_empty() && pool != report.pool;
        has_other_pool && !report.images.contains_key(handle(volume)) && !report.stored.contains_key(handle(volume))
    })
}

/// Snapshots, and data that no volume names.
fn others<'a>(nodes: &'a [Node], volumes: &'a [Value]) -> impl Iterator<Item = (&'a Node, &'a String, &'a Stored)> {
    let stored =
        nodes.iter().flat_map(|node| node.report.stored.iter().map(move |(handle, stored)| (node, handle, stored)));
    stored.filter(|(node, own, _)| {
        volumes.iter().map(Volume::of).all(|volume| handle(volume) != *own || node_of(volume) != node.name)
    })
}

fn capacity(node: &Node, handle: &str, form: Form) -> u64 {
    match (form, node.report.images.get(handle).copied()) {
        (Form::FileSystem, Some(size)) => largest_volume(size),
        (Form::Block, Some(size)) => size,
        _ => DIRECTORY_CAPACITY,
    }
}

/// A volume, a snapshot, or data without a volume. The order of the fields is that of the list.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Listed {
    claim: String,
    node: String,
    size: Option<String>,
    status: String,
    name: String,
    last_backup: Option<Timestamp>,
    backup_error: Option<String>,
    /// Without a last backup: when an earlier claim with this name was last backed up.
    earlier_backup: Option<Timestamp>,
    /// Without a last backup: the repository could not be read.
    backups_unknown: bool,
}

const SNAPSHOT: &str = "snapshot";
const ORPHANED: &str = "orphaned";

pub(super) async fn list(cluster: &Cluster) -> Result<List<Listed>> {
    let (nodes, volumes, mut items) = (cluster.nodes().await?, cluster.local_volumes().await?, Vec::new());
    for volume in volumes.iter().map(Volume::of) {
        let state = state_of(volume);
        let status = match nodes.iter().find(|node| node.name == node_of(volume)) {
            _ if is_lost(volume, &nodes) => "lost",
            Some(node) if !node.is_ready => "node not ready",
            _ => volume.status().phase(),
        };
        items.push(Listed {
            claim: claim_of(volume).to_string(),
            node: node_of(volume).to_owned(),
            size: Some(capacity_of(volume).text().to_owned()),
            status: status.to_owned(),
            name: volume.metadata().name().to_owned(),
            last_backup: state.backups.last().map(|backup| backup.time),
            backup_error: state.error,
            ..Listed::default()
        });
    }
    complete_from_repositories(cluster, &mut items, &volumes).await;
    for (node, handle, stored) in others(&nodes, &volumes) {
        let (status, name) = match handle.starts_with(SNAPSHOT_PREFIX) {
            true => (SNAPSHOT, format!("{handle}@{}", node.name)),
            false => (ORPHANED, handle.clone()),
        };
        let size = || size_text(capacity(node, handle, stored.form).try_into().unwrap_or(0));
        items.push(Listed {
            claim: stored.claim.clone(),
            node: node.name.clone(),
            size: node.report.images.contains_key(handle).then(size),
            status: status.to_owned(),
            name,
            ..Listed::default()
        });
    }
    items.sort();
    Ok(List { items })
}

/// A volume records no backup that was made after the cluster's own, or before the volume was restored.
async fn complete_from_repositories(cluster: &Cluster, items: &mut [Listed], volumes: &[Value]) {
    if items.iter().all(|item| item.last_backup.is_some()) {
        return;
    }
    let catalog = match tokio::time::timeout(CATALOG_TIMEOUT, catalog::fetch(cluster, None, None)).await {
        // Only the records count for those who may not list, and without a place for backups.
        Ok(Err(error)) if has_code(&error, 403) || catalog::lacks_place(&error) => return,
        listed => listed.ok().and_then(Result::ok),
    };
    for (item, volume) in items.iter_mut().zip(volumes).filter(|(item, _)| item.last_backup.is_none()) {
        let listed = catalog.iter().flat_map(|all| &all.items).find(|it| it.repository.to_string() == item.claim);
        let backups = listed.map_or(&[][..], |it| &it.backups);
        let uid = Volume::of(volume).spec().claim_ref().uid();
        item.last_backup = backups.iter().rfind(|it| !uid.is_empty() && uid == it.hostname).map(|it| it.time);
        item.earlier_backup = backups.last().map(|it| it.time).filter(|_| item.last_backup.is_none());
        item.backups_unknown = backups.is_empty() && (catalog.is_none() || listed.is_some_and(|it| it.error.is_some()));
    }
}

pub(super) fn table(volumes: &List<Listed>) -> String {
    let mut rows = vec![["CLAIM", "NODE", "SIZE", "STATUS", "BACKED UP", "VOLUME"].map(str::to_owned).to_vec()];
    let mut problems = String::new();
    for Listed { claim, node, size, status, name, last_backup, backup_error, earlier_backup, backups_unknown } in
        &volumes.items
    {
        let last = match last_backup {
            Some(time) => format!("{} ago", age_of(*time)),
            None if [SNAPSHOT, ORPHANED].contains(&status.as_str()) => "-".to_owned(),
            None if let Some(time) = earlier_backup => format!("{} ago, as an earlier claim", age_of(*time)),
            None if *backups_unknown => "unknown".to_owned(),
            None => "never".to_owned(),
        };
        rows.push(vec![claim.clone(), node.clone(), cell(size.as_ref()), status.clone(), last, name.clone()]);
        let problem = backup_error.as_ref().map(|why| printable(&format!("BACKUPS ARE FAILING for {claim}: {why}")));
        problems.extend(problem.map(|line| line + "\n"));
    }
    align(&rows) + &problems
}

/// A PersistentVolume for data in a node's pool, reserved for the claim that `data` names.
pub(super) fn persistent_volume(data: &DeletedVolume, node: &str, pool: &str, reclaim_policy: &str) -> Value {
    let (namespace, claim) = data.claim.split_once('/').unwrap_or_default();
    let on_node = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    let mut attributes = data.attributes.clone();
    attributes.insert(TYPE.to_owned(), data.form.kind().to_owned());
    attributes.insert(POOL.to_owned(), pool.to_owned());
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": data.name, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER},
            "finalizers": ["local.kontiki.io/delete-data"],
        },
        "spec": {
            "capacity": {"storage": exact_size(data.capacity)}, "accessModes": data.access_modes, "storageClassName": data.class,
            "volumeMode": if data.form == Form::Block { "Block" } else { "Filesystem" }, "mountOptions": data.mount_options,
            "persistentVolumeReclaimPolicy": reclaim_policy, "claimRef": {"namespace": namespace, "name": claim},
            "csi": {"driver": DRIVER, "volumeHandle": data.handle, "volumeAttributes": attributes},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        },
    })
}

/// So many bytes as a quantity.
pub(crate) fn exact_size(bytes: u64) -> String {
    Quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string()
}

pub(super) async fn adopt(cluster: &Cluster, name: &str, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (nodes, volumes) = (cluster.nodes().await?, cluster.local_volumes().await?);
    let found = others(&nodes, &volumes).find(|(_, handle, _)| *handle == name && !name.starts_with(SNAPSHOT_PREFIX));
    let (node, handle, stored) = found.context("no node has orphaned data of this name: see `kontiki volume list`")?;
    // Reserved, so that no other claim gets the data.
    let (namespace, claim) = stored.claim.split_once('/').unwrap_or(("default", handle));
    let data = DeletedVolume {
        name: handle.clone(),
        handle: handle.clone(),
        form: stored.form,
        claim: format!("{namespace}/{claim}"),
        capacity: capacity(node, handle, stored.form),
        class: if stored.form == Form::Directory { "local-path" } else { "local" }.to_owned(),
        access_modes: vec!["ReadWriteOnce".to_owned()],
        ..DeletedVolume::default()
    };
    let volume = persistent_volume(&data, &node.name, &node.report.pool, "Retain");
    let size = size_text(data.capacity.try_into()?);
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
