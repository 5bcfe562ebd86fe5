//! `restore` and `move` as in 0.2.0, for as long as no VolumeRestore can be created. The command does all the work.
//!
//! The backup is restored into a claim of its own. When that is complete, one patch gives its data to the original volume, and the
//! former data to the other, which is then released. Until that patch, nothing has changed for the original's pods.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::view::{
    View as _,
    core::v1::{Event, Pod},
    metadata,
    storage::v1::StorageClass,
};
use client::{
    storage::SELECTED_NODE,
    volume_backup::{GROUP, KIND},
};
use http::Method;
use kontiki_access::output::counted;
use kontiki_api::{
    local_storage::HOLD,
    repository::Repository,
    volume_backup::annotation::{EVERY, RESTORED_FROM, VERSION},
};
use kontiki_host::{shutdown, text::printable};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    backups,
    cluster::{Cluster, Node, POLL, claim_path, claims_path, has_code, volume_path},
    inventory::is_lost,
};
use crate::volume_objects::{Claim, Volume, annotation, claim_of, node_of};

/// Added to the pods' own grace periods.
const STOP_MARGIN: Duration = Duration::from_secs(120);

const UNFINISHED: &str = "the claim has its new data, and its pods still have the former: delete them";

/// One replacement.
struct Replacement<'a> {
    cluster: &'a Cluster,
    name: &'a Repository,
    claim: Value,
    volume: Value,
    node: String,
    /// The claim that is restored into.
    other: Repository,
    /// The value of [`HOLD`] for a move. It tells this command from another.
    hold: Option<String>,
}

pub(super) async fn restore_lost(cluster: &Cluster, to: Option<&str>, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (nodes, mut failures, mut count) = (cluster.nodes().await?, 0, 0);
    let volumes = cluster.local_volumes().await?;
    for volume in volumes.iter().map(Volume::of).filter(|it| it.status().phase() == "Bound" && is_lost(*it, &nodes)) {
        count += 1;
        if let Err(error) = restore(cluster, &claim_of(volume), None, to, say).await {
            say(&format!("error: {error:#}"));
            failures += 1;
        }
    }
    ensure!(count > 0, "no volume is lost. If a node will not return, delete it first with `kubectl delete node NAME`");
    ensure!(failures == 0, "cannot restore {failures} of {}", counted(count, "claim"));
    Ok(())
}

pub(super) async fn restore(
    cluster: &Cluster,
    name: &Repository,
    backup: Option<&str>,
    to: Option<&str>,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let work = Replacement::plan(cluster, name, to, false).await?;
    let restored = work.unless_failed(work.fill(backup.unwrap_or(metadata(&work.claim).uid()), say)).await?;
    let former = work.finish(Volume::of(&restored), "Retain", say).await.context(UNFINISHED)?;
    say(&format!("{name} has its backup {}, on node {}.", printable(annotation(&restored, RESTORED_FROM)), work.node));
    let policy = r#"{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}"#;
    say(&format!(
        "Its former data stays on node {}. To delete it, run:\n  kubectl patch pv {former} -p '{policy}'",
        node_of(work.volume())
    ));
    Ok(())
}

pub(super) async fn relocate(
    cluster: &Cluster,
    name: &Repository,
    to: Option<&str>,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let work = Replacement::plan(cluster, name, to, true).await?;
    if let Some(pod) = work.pods().await?.iter().find(|pod| !has_controller(pod)) {
        bail!(
            "no controller would create the pod {} again: delete it first; nothing was changed",
            metadata(pod).name()
        );
    }
    let restored = work.unless_failed(async {
        say("Backing the volume up while its pods run.");
        backups::make(cluster, name, false).await?;
        work.set_hold(work.hold.as_deref()).await?;
        say("Stopping its pods, and backing up the rest.");
        work.stop_pods().await?;
        work.fill(&backups::make(cluster, name, false).await?.id, say).await
    });
    let restored = restored.await?;
    work.finish(Volume::of(&restored), work.volume().spec().persistent_volume_reclaim_policy(), say)
        .await
        .context(UNFINISHED)?;
    say(&format!("{name} is on node {}.", work.node));
    Ok(())
}

fn data_of(volume: Volume<'_>) -> Value {
    json!({"spec": {"csi": volume.spec().csi().to_json(), "nodeAffinity": volume.spec().node_affinity().to_json()}})
}

fn has_controller(pod: &Value) -> bool {
    metadata(pod).owner_references().iter().any(|owner| owner.controller() == Some(true))
}

fn choose_node(nodes: &[Node], own: &str, asked: Option<&str>, moves: bool) -> Result<String> {
    let able = || nodes.iter().filter(|node| node.is_ready && node.report.takes_tasks);
    if let Some(name) = asked {
        ensure!(!moves || name != own, "the volume is on node {name} already");
        return able().find(|node| node.name == name).map(|node| node.name.clone()).ok_or_else(|| {
            anyhow!("node {name} does not exist, is not ready, or is too old for this: give another with --to")
        });
    }
    let open = able().filter(|node| node.is_open && !(moves && node.name == own));
    let best = open.max_by_key(|node| (node.name == own, node.report.available));
    best.map(|node| node.name.clone()).context("no other node is ready and free of taints: name one with --to")
}

impl<'a> Replacement<'a> {
    async fn plan(cluster: &'a Cluster, name: &'a Repository, to: Option<&str>, moves: bool) -> Result<Self> {
        let (claim, volume) = cluster.local_claim(name).await?;
        let is_ephemeral = metadata(&claim).owner_references().iter().any(|owner| owner.kind() == "Pod");
        ensure!(!is_ephemeral, "{name} would be deleted with its pod: restore its backup into a new claim instead");
        let node = choose_node(&cluster.nodes().await?, node_of(Volume::of(&volume)), to, moves)?;
        let other =
            Repository { namespace: name.namespace.clone(), claim: format!("restore-{}", metadata(&claim).uid()) };
        Ok(Self {
            cluster,
            name,
            claim,
            volume,
            node,
            other,
            hold: moves.then(|| apimachinery::clock::now().to_string()),
        })
    }

    fn volume(&self) -> Volume<'_> {
        Volume::of(&self.volume)
    }

    /// Undoes what `work` has done if it fails or is interrupted.
    async fn unless_failed(&self, work: impl Future<Output = Result<Value>>) -> Result<Value> {
        let error = match shutdown::on_signal().run_until_cancelled(work).await {
            Some(Ok(done)) => return Ok(done),
            Some(Err(error)) => error,
            None => anyhow!("interrupted"),
        };
        let undo = async {
            let volume = self.cluster.local_claim(self.name).await?.1;
            ensure!(
                Volume::of(&volume).spec().csi() == self.volume().spec().csi(),
                "its data has been exchanged: delete its pods"
            );
            if self.hold.as_deref() == Some(annotation(&volume, HOLD)) {
                self.set_hold(None).await?;
            }
            self.discard_other().await
        };
        match undo.await {
            Ok(()) => bail!("{error:#}\nThe data of {} is unchanged.", self.name),
            Err(why) => bail!("{error:#}\nCleaning up {} has failed: {why:#}", self.name),
        }
    }

    async fn set_hold(&self, value: Option<&str>) -> Result<()> {
        self.cluster
            .patch(&volume_path(self.volume()), &json!({"metadata": {"annotations": {HOLD: value}}}))
            .await
            .map(drop)
    }

    /// Deletes the other claim, and waits until it has gone.
    async fn discard_other(&self) -> Result<()> {
        let deadline = Instant::now() + STOP_MARGIN;
        while let Some(claim) = self.cluster.get(&claim_path(&self.other)).await? {
            ensure!(Instant::now() < deadline, "the claim {} is not deleted: see `kontiki why`", self.other);
            self.cluster.delete(&claim_path(&self.other), &claim).await?;
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Restores a backup into the other claim, gives its data to this one, and returns its volume.
    async fn fill(&self, version: &str, say: &mut dyn FnMut(&str)) -> Result<Value> {
        self.discard_other().await?;
        say(&format!("Restoring {} on node {}.", self.name, self.node));
        let spec = Claim::of(&self.claim).spec();
        let annotations = json!({SELECTED_NODE: self.node, VERSION: version, EVERY: "off"});
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": self.other.claim, "annotations": annotations},
            "spec": {
                "accessModes": spec.access_modes().to_json(), "volumeMode": spec.volume_mode(), "storageClassName": self.class().await?,
                "resources": {"requests": self.volume().spec().capacity().to_json()},
                "dataSourceRef": {"apiGroup": GROUP, "kind": KIND, "name": self.name.claim},
            },
        });
        let created = self.cluster.send(Method::POST, &claims_path(&self.name.namespace), Some(&claim)).await;
        let created = created.context("cannot create a second claim for the restored data")?;
        let uid = metadata(&created).uid();
        loop {
            let claim = self.cluster.get(&claim_path(&self.other)).await?.filter(|claim| metadata(claim).uid() == uid);
            let claim = claim.context("the claim for the restored data was deleted, perhaps by a second command")?;
            if Claim::of(&claim).status().phase() == "Bound" {
                let volume = self.cluster.local_claim(&self.other).await?.1;
                let name = metadata(&volume).name();
                ensure!(name == format!("pvc-{uid}"), "the volume {name} has been bound instead: delete or reserve it");
                self.exchange(Volume::of(&volume)).await?;
                return Ok(volume);
            }
            let selector = format!("involvedObject.uid%3D{uid},reason%3DProvisioningFailed");
            let events = format!("/api/v1/namespaces/{}/events?fieldSelector={selector}", self.name.namespace);
            if let Some(event) = self.cluster.list(&events).await?.last() {
                bail!("cannot restore {}: {}", self.name, printable(Event::of(event).message()));
            }
            sleep(POLL).await;
        }
    }

    /// The volume's class, which must still provision local volumes.
    async fn class(&self) -> Result<&str> {
        let name = self.volume().spec().storage_class_name();
        let class =
            self.cluster.get(&format!("/apis/storage.k8s.io/v1/storageclasses/{name}")).await?.unwrap_or_default();
        let is_local = StorageClass::of(&class).provisioner() == kontiki_api::local_storage::DRIVER;
        ensure!(is_local, "the volume's class {name:?} is gone: create it again");
        Ok(name)
    }

    /// The pods that have the claim, or are about to mount it.
    async fn pods(&self) -> Result<Vec<Value>> {
        let mut pods = self.cluster.list(&format!("/api/v1/namespaces/{}/pods", self.name.namespace)).await?;
        pods.retain(|pod| {
            let pod = Pod::of(pod);
            let has_claim = pod.spec().volumes().iter().any(|it| match it.ephemeral().is_set() {
                true => self.name.claim == format!("{}-{}", pod.metadata().name(), it.name()),
                false => self.name.claim == it.persistent_volume_claim().claim_name(),
            });
            has_claim && !pod.spec().node_name().is_empty() && !["Succeeded", "Failed"].contains(&pod.status().phase())
        });
        Ok(pods)
    }

    async fn delete(&self, pod: &Value) -> Result<()> {
        self.cluster
            .delete(&format!("/api/v1/namespaces/{}/pods/{}", self.name.namespace, metadata(pod).name()), pod)
            .await
    }

    /// Their replacements cannot mount the volume while it is held.
    async fn stop_pods(&self) -> Result<()> {
        let pods = self.pods().await?;
        let longest = pods.iter().filter_map(|pod| Pod::of(pod).spec().termination_grace_period_seconds()).max();
        let grace = longest.and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(0);
        let deadline = Instant::now() + Duration::from_secs(grace) + STOP_MARGIN;
        for pod in &pods {
            self.delete(pod).await?;
        }
        let is_old = |pod: &Value| pods.iter().any(|old| metadata(old).uid() == metadata(pod).uid());
        while let Some(pod) = self.pods().await?.into_iter().find(is_old) {
            ensure!(Instant::now() < deadline, "the pod {} does not stop: see `kontiki why`", metadata(&pod).name());
            sleep(POLL).await;
        }
        Ok(())
    }

    /// The one step that changes the claim's data.
    async fn exchange(&self, restored: Volume<'_>) -> Result<()> {
        let mut new = data_of(restored);
        loop {
            let own = self.cluster.local_claim(self.name).await?.1;
            let own = Volume::of(&own);
            if own.spec().csi() == restored.spec().csi() {
                return Ok(());
            }
            let is_held = self.hold.as_ref().is_none_or(|hold| annotation(own, HOLD) == hold);
            ensure!(
                is_held && own.spec().csi() == self.volume().spec().csi(),
                "the volume was changed meanwhile: repeat the command"
            );
            let annotations = json!({HOLD: null, RESTORED_FROM: annotation(restored, RESTORED_FROM)});
            let metadata = json!({"resourceVersion": own.metadata().resource_version(), "annotations": annotations});
            Volume::edit(&mut new).metadata().set_json(metadata);
            // For a moment both volumes name the new data.
            self.cluster
                .patch(&volume_path(restored), &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}))
                .await?;
            match self.cluster.patch(&volume_path(own), &new).await {
                Err(error) if has_code(&error, 409) => {}
                patched => return patched.map(drop),
            }
        }
    }

    /// Gives the former data to the other volume, whose name it returns, and restarts the pods.
    async fn finish(&self, restored: Volume<'_>, policy: &str, say: &mut dyn FnMut(&str)) -> Result<String> {
        let other = volume_path(restored);
        let mut former = data_of(self.volume());
        Volume::edit(&mut former).spec().persistent_volume_reclaim_policy().set(policy);
        Volume::edit(&mut former).metadata().annotations().set_json(json!({RESTORED_FROM: null}));
        self.cluster.patch(&other, &former).await?;
        let nodes = self.cluster.nodes().await?;
        for pod in self.pods().await? {
            let name = metadata(&pod).name();
            let node = Pod::of(&pod).spec().node_name();
            // The scheduler has placed this one for the new data.
            if node == self.node && node != node_of(self.volume()) {
                continue;
            }
            if !has_controller(&pod) {
                say(&format!(
                    "The pod {name} has no controller, and keeps the former data: delete it, and create it again."
                ));
                continue;
            }
            self.delete(&pod).await?;
            if nodes.iter().any(|it| it.name == node && !it.is_ready) {
                say(&format!(
                    "The pod {name} may still run on node {node}. If that is off for good, run: kubectl delete node {node}"
                ));
            }
        }
        self.discard_other().await?;
        Ok(restored.metadata().name().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::node_storage::NodeStorageStatus;

    use super::*;

    #[test]
    fn a_restore_stays_on_its_node_and_a_move_takes_the_one_with_most_room() {
        let node = |(name, available, is_ready, is_open): (&str, u64, bool, bool)| {
            let mut report = NodeStorageStatus::default();
            (report.available, report.takes_tasks) = (available, true);
            Node { name: name.to_owned(), is_ready, is_open, report }
        };
        let nodes =
            [("own", 1, true, true), ("large", 5, true, true), ("down", 9, false, true), ("tainted", 9, true, false)]
                .map(node);
        let choose = |own, asked, moves| choose_node(&nodes, own, asked, moves).ok();
        assert_eq!(choose("own", None, false).unwrap(), "own");
        assert_eq!([choose("own", None, true).unwrap(), choose("down", None, false).unwrap()], ["large"; 2]);
        assert_eq!(choose("own", Some("tainted"), true).unwrap(), "tainted");
        assert_eq!([choose("own", Some("down"), true), choose("own", Some("own"), true)], [None, None]);
    }
}
