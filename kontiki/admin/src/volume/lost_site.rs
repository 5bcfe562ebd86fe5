//! `--replace-nodes` of a cluster's restore: deletes the Nodes that do not return, and restores their volumes on the new ones.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};
use apimachinery::view::{View as _, metadata};
use kontiki_host::{files, shutdown};
use tokio::time::sleep;

use super::{Cluster, TargetArgs, Volume, Wishes, inventory::is_lost, replace::restore_lost};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// A node that has survived finds the new master and renews its Lease within this time.
const RETURN_TIME: Duration = Duration::from_secs(45);
/// A file that keeps a repeated command from deleting a new node that is down.
const NODES_DELETED: &str = "lost-nodes-deleted";

/// Deletes the Nodes that do not renew their Leases, which frees their names. `dir` is a master's or a local cluster's.
pub async fn delete_nodes(dir: &Path, say: &mut dyn FnMut(&str)) -> Result<()> {
    if dir.join(NODES_DELETED).try_exists()? {
        return Ok(());
    }
    let cluster = Cluster::of(&TargetArgs { dir: Some(dir.to_owned()), ..TargetArgs::default() }).await?;
    let (nodes, before) = (cluster.list("/api/v1/nodes").await?, cluster.list(LEASES).await?);
    say(&format!("Waiting {} s for nodes that have survived", RETURN_TIME.as_secs()));
    sleep(RETURN_TIME).await;
    let mut renewed = cluster.list(LEASES).await?;
    renewed.retain(|lease| !before.contains(lease));
    for node in nodes.iter().filter(|&node| renewed.iter().all(|it| metadata(it).name() != metadata(node).name())) {
        cluster.delete(&format!("/api/v1/nodes/{}", metadata(node).name()), node).await?;
        say(&format!("Deleted the lost Node {}", metadata(node).name()));
    }
    files::write_durably(&dir.join(NODES_DELETED), b"", 0o600)
}

/// Restores the lost volumes once `count` nodes are Ready. Without that wait, the first machine would get all of them.
pub async fn restore_volumes(dir: &Path, count: usize, say: &mut dyn FnMut(&str)) -> Result<()> {
    let cluster = Cluster::of(&TargetArgs { dir: Some(dir.to_owned()), ..TargetArgs::default() }).await?;
    let (stop, mut said) = (shutdown::on_signal(), None);
    loop {
        let (mut nodes, volumes) = (cluster.nodes().await?, cluster.local_volumes().await?);
        // Until a new machine with a former name has reported its disk, that name's volumes do not look lost.
        nodes.retain(|node| !node.report.pool.is_empty());
        if !volumes.iter().map(Volume::of).any(|it| it.status().phase() == "Bound" && is_lost(it, &nodes)) {
            return Ok(());
        }
        let ready = nodes.iter().filter(|node| node.is_ready).count();
        if ready >= count {
            let restored = restore_lost(&cluster, Wishes { backup: None, size: None, to: None }, say).await;
            return restored.context("the cluster runs, but lacks volumes; repeat this command once this is mended");
        }
        if said.replace(ready) != Some(ready) {
            say(&format!("{ready} of {count} nodes are Ready. Add the others now, and the volumes will be restored."));
        }
        stop.run_until_cancelled(sleep(Duration::from_secs(1))).await.context("interrupted: repeat this command")?;
    }
}
