//! `kontiki volume trash`, `recover` and `erase`: the deleted volumes that wait on their nodes (docs/decisions/0162).
//!
//! Both changes are made by creating a PersistentVolume for the data, which the controller then has recovered or deleted.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use apimachinery::view::{View as _, metadata};
use jiff::Timestamp;
use kontiki_access::output::List;
use kontiki_api::local_storage::{DeletedVolume, TRASH};
use kontiki_host::text::align;
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    backups::age_of,
    cluster::{Cluster, Node, POLL, VOLUMES, claim_path},
    inventory::{exact_size, persistent_volume},
    name,
};
use crate::volume_objects::{Claim, Volume};

/// How long a command waits for a node to put a volume into its trash, or to take it out.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(120);

/// A volume in a node's trash.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Trashed {
    pub(crate) node: String,
    pool: String,
    pub(crate) volume: DeletedVolume,
}

/// The last to be deleted is last.
pub(crate) fn of(nodes: &[Node]) -> Vec<Trashed> {
    let mut all = Vec::new();
    for Node { name, report, .. } in nodes {
        let volumes = report.trash.iter().cloned();
        all.extend(volumes.map(|volume| Trashed { node: name.clone(), pool: report.pool.clone(), volume }));
    }
    all.sort_by_key(|trashed| trashed.volume.time);
    all
}

impl Trashed {
    fn persistent_volume(&self) -> Value {
        persistent_volume(&self.volume, &self.node, &self.pool, "Delete")
    }

    fn path(&self) -> String {
        format!("{VOLUMES}/{}", self.volume.name)
    }

    /// Creates a PersistentVolume for the data, unless an interrupted command has created the same.
    async fn create(&self, cluster: &Cluster, wanted: &Value) -> Result<()> {
        if cluster.create(VOLUMES, wanted).await? {
            return Ok(());
        }
        let present = cluster.get(&self.path()).await?.unwrap_or_default();
        let present = Volume::of(&present).spec();
        let wanted = Volume::of(wanted).spec();
        let is_same = present.csi().volume_handle() == wanted.csi().volume_handle()
            && present.claim_ref().to_json() == wanted.claim_ref().to_json();
        ensure!(
            is_same,
            "a PersistentVolume {} exists: if it is being deleted, repeat the command; otherwise, delete it first",
            printable(&self.volume.name)
        );
        Ok(())
    }

    /// Gives the data its PersistentVolume again, reserved for the claim that `self.volume` names, and waits until the node has it.
    pub(crate) async fn recover(&self, cluster: &Cluster) -> Result<()> {
        self.create(cluster, &self.persistent_volume()).await?;

        let DeletedVolume { name, handle, .. } = &self.volume;
        let deadline = Instant::now() + NODE_TIMEOUT;
        loop {
            let node = cluster.nodes().await?.into_iter().find(|node| node.name == self.node);
            let report = node.unwrap_or_default().report;
            if report.stored.contains_key(handle) {
                return Ok(());
            }
            if report.trash.iter().all(|volume| volume.handle != *handle) {
                break;
            }
            self.wait(deadline).await?;
        }

        // No claim may be bound to a volume without data.
        if let Some(empty) = cluster.get(&self.path()).await? {
            cluster.delete(&self.path(), &empty).await?;
        }
        bail!("node {} has just erased the volume {}: restore a backup instead", self.node, printable(name))
    }

    async fn wait(&self, deadline: Instant) -> Result<()> {
        ensure!(
            Instant::now() < deadline,
            "node {} has not done this yet, and will when it can: see `kubectl describe node {0}`",
            self.node
        );
        sleep(POLL).await;
        Ok(())
    }
}

#[derive(Serialize)]
pub(super) struct Listed {
    claim: String,
    node: String,
    size: String,
    deleted: Timestamp,
    name: String,
}

pub(super) async fn list(cluster: &Cluster) -> Result<List<Listed>> {
    let describe = |Trashed { node, volume, .. }| Listed {
        claim: volume.claim,
        node,
        size: exact_size(volume.capacity),
        deleted: volume.time.0,
        name: volume.name,
    };
    Ok(List { items: of(&cluster.nodes().await?).into_iter().map(describe).collect() })
}

pub(super) fn table(volumes: &List<Listed>) -> String {
    if volumes.items.is_empty() {
        return "The trash is empty.".to_owned();
    }
    let mut rows = vec![["CLAIM", "NODE", "SIZE", "DELETED", "VOLUME"].map(str::to_owned).to_vec()];
    for Listed { claim, node, size, deleted, name } in &volumes.items {
        rows.push(vec![claim.clone(), node.clone(), size.clone(), format!("{} ago", age_of(*deleted)), name.clone()]);
    }
    align(&rows)
}

/// `wanted` is a volume's name, or NAMESPACE/NAME of its claim.
fn find(nodes: &[Node], wanted: &str) -> Result<Trashed> {
    let mut found = of(nodes);
    found.retain(|Trashed { volume, .. }| volume.name == wanted || volume.claim == wanted);
    let last = found.pop().context(
        "no such volume is in the trash: see `kontiki volume trash`. One that was recovered is in `kubectl get pv`, and its \
         spec.claimRef says which claim gets it",
    )?;
    // A StatefulSet replaces a deleted claim with an empty one, so the last is not always the one that is meant.
    ensure!(
        found.iter().all(|other| other.volume.name == last.volume.name),
        "the trash has several volumes of this claim: name one from `kontiki volume trash`"
    );
    // The request would stay in force, and take effect whenever the node returns.
    let is_ready = nodes.iter().any(|node| node.name == last.node && node.is_ready);
    ensure!(is_ready, "node {} has the volume, and is not ready: bring it back first. Nothing was changed", last.node);
    Ok(last)
}

/// `other_claim` is NAMESPACE/NAME.
pub(super) async fn recover(
    cluster: &Cluster,
    wanted: &str,
    other_claim: Option<&str>,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let mut trashed = find(&cluster.nodes().await?, wanted)?;
    let parts = other_claim.unwrap_or(&trashed.volume.claim).split_once('/');
    let claim = parts.and_then(|(namespace, claim)| name(namespace, claim).ok());
    let claim = claim.context("give --claim as NAMESPACE/NAME")?;

    let namespace = cluster.get(&format!("/api/v1/namespaces/{}", claim.namespace)).await?;
    let created = namespace.as_ref().and_then(|namespace| metadata(namespace).creation_timestamp().as_time());
    ensure!(
        other_claim.is_some() || created.is_some_and(|created| created < trashed.volume.time.0),
        "the namespace of {claim} was deleted, and whoever has its name next could read the data: run `kontiki backup \
         restore-namespace {}`, or give --claim {claim} if that is safe",
        claim.namespace
    );

    trashed.volume.claim = claim.to_string();
    trashed.recover(cluster).await?;
    let DeletedVolume { name, class, capacity, .. } = &trashed.volume;
    say(&printable(&format!("Recovered the volume {name} on node {}, reserved for the claim {claim}.", trashed.node)));
    let replace = match cluster.get(&claim_path(&claim)).await? {
        Some(present) if !["", name.as_str()].contains(&Claim::of(&present).spec().volume_name()) => {
            "That claim has another volume: delete it and its pods, and create it again"
        }
        Some(_) => return Ok(()),
        None => "To use the data, create that claim",
    };
    say(&printable(&format!("{replace} with the class {class} and a request of at most {}.", exact_size(*capacity))));
    Ok(())
}

pub(super) async fn erase(cluster: &Cluster, wanted: &str, say: &mut dyn FnMut(&str)) -> Result<()> {
    let mut trashed = find(&cluster.nodes().await?, wanted)?;
    trashed.volume.attributes.insert(TRASH.to_owned(), "false".to_owned());
    let mut released = trashed.persistent_volume();
    // No claim has this UID, so the volume is released at once.
    Volume::edit(&mut released).spec().claim_ref().uid().set("erased");
    trashed.create(cluster, &released).await?;

    // The volume goes only after its data.
    let deadline = Instant::now() + NODE_TIMEOUT;
    while cluster.get(&trashed.path()).await?.is_some() {
        trashed.wait(deadline).await?;
    }
    say(&printable(&format!("Erased the volume {} on node {}.", trashed.volume.name, trashed.node)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use kontiki_api::build;

    use super::*;

    #[test]
    fn nothing_is_asked_of_a_node_that_is_not_ready() {
        let mut nodes = [Node { name: "n1".to_owned(), is_ready: true, ..Node::default() }];
        nodes[0].report.trash.push(build!(DeletedVolume { name: "pv".to_owned(), claim: "shop/data".to_owned() }));
        assert_eq!(find(&nodes, "shop/data").unwrap().volume.name, "pv");

        nodes[0].is_ready = false;
        assert!(
            find(&nodes, "shop/data").unwrap_err().to_string().contains("node n1 has the volume, and is not ready")
        );
    }
}
