//! The plugins' calls, one at a time for each volume, and each recorded before it is made.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use linux::mount_point;
use node_agent_network::locks::Locks;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio_util::sync::CancellationToken;

use super::records::{self, Publication, Record, Records};
use super::source;
use crate::base::files::create_private;
use crate::base::metrics::storage_operation;
use crate::volumes::kubelet_dir::remove_empty_tree;
use crate::volumes::plugin::{Cutoff, Needs, Plugin, Published, Staged, VolumeSpec, sha256};
use crate::volumes::plugins::on_thread;
use crate::volumes::plugins::program::Program;
use crate::volumes::{AtPath as _, KubeletDir, VolumeError, blocking, unmet};

/// Not a system call of the agent: a thread that waits for a dead volume cannot be killed, and would keep the agent from exiting.
const SYNC: Program = Program { name: "sync", package: "coreutils" };

/// Where one pod gets one volume, and from which plugin.
pub(super) struct Placement {
    pub(super) plugin: Arc<dyn Plugin>,
    pub(super) publication: Publication,
    pub(super) needs: Needs,
    /// Relative to the kubelet directory, as is `target`.
    pub(super) staging: String,
    target: String,
    staging_path: PathBuf,
    target_path: PathBuf,
}

impl Placement {
    pub(super) fn published(&self) -> Published<'_> {
        let Publication { spec, read_only, .. } = &self.publication;
        Published { spec, staging: &self.staging_path, target: &self.target_path, read_only: *read_only }
    }
}

/// See the module's documentation.
pub(super) struct Operations {
    records_dir: PathBuf,
    directory: Arc<KubeletDir>,
    plugins: Vec<Arc<dyn Plugin>>,
    records: watch::Sender<Records>,
    /// By staging directory.
    locks: Locks,
}

impl Operations {
    pub(super) fn open(
        records_dir: PathBuf,
        directory: Arc<KubeletDir>,
        plugins: Vec<Arc<dyn Plugin>>,
    ) -> io::Result<Self> {
        let records = watch::Sender::new(records::load(&records_dir)?);
        Ok(Self { records_dir, directory, plugins, records, locks: Locks::default() })
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Records> {
        self.records.subscribe()
    }

    pub(super) fn stagings(&self) -> Vec<String> {
        self.records.borrow().keys().cloned().collect()
    }

    pub(super) fn targets(&self, staging: &str) -> Vec<String> {
        self.records.borrow().get(staging).map_or_default(|it| it.publications.keys().cloned().collect())
    }

    /// The staging directories of the volumes that no pod has.
    pub(super) fn unpublished(&self) -> Vec<String> {
        self.records.borrow().values().filter(|it| it.publications.is_empty()).map(|it| it.staging.clone()).collect()
    }

    /// The UIDs of the pods that have a volume.
    pub(super) fn pods(&self) -> BTreeSet<String> {
        self.records.borrow().values().flat_map(|it| it.publications.values()).map(|it| it.pod_uid.clone()).collect()
    }

    /// The staging directory and the target of each volume of a pod.
    pub(super) fn published_for(&self, uid: &str) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for record in self.records.borrow().values() {
            let own = record.publications.iter().filter(|(_, publication)| publication.pod_uid == uid);
            found.extend(own.map(|(target, _)| (record.staging.clone(), target.clone())));
        }
        found
    }

    pub(super) fn attachments(&self) -> Vec<String> {
        self.records.borrow().values().filter_map(|record| record.attachment.clone()).collect()
    }

    pub(super) fn volume_name(&self, staging: &str) -> String {
        self.records.borrow().get(staging).map_or_default(|record| record.spec.name.clone())
    }

    pub(super) fn record(&self, staging: &str) -> Option<Record> {
        self.records.borrow().get(staging).cloned()
    }

    /// Chooses the plugin and the paths, which are the kubelet's. Nothing is recorded yet.
    pub(super) async fn place(&self, publication: Publication) -> Result<Placement, VolumeError> {
        let (spec, uid) = (&publication.spec, &publication.pod_uid);
        let found = self.plugins.iter().find_map(|plugin| Some((plugin.clone(), plugin.volume_id(spec)?)));
        let (plugin, id) = found.ok_or_else(|| source::unsupported(spec))?;
        let needs = plugin.prepare(spec).await?;
        let (name, volume) = (plugin.name(), &spec.name);
        let staging = format!("plugins/{name}/{}/globalmount", plugin.staging_name(&id));
        let target = match spec.is_block() {
            true => format!("plugins/{name}/volumeDevices/publish/{volume}/{uid}"),
            false => {
                let plain = format!("pods/{uid}/volumes/{}/{volume}", name.replace('/', "~"));
                // An agent of 0.1.1 has published every type there.
                let deeper = format!("{plain}/mount");
                if plugin.has_mount_level() || self.targets(&staging).contains(&deeper) { deeper } else { plain }
            }
        };
        let (staging_path, target_path) = (self.directory.join(&staging), self.directory.join(&target));
        Ok(Placement { plugin, publication, needs, staging, target, staging_path, target_path })
    }

    /// Whether the target is recorded, so that the pod may have used it already.
    pub(super) fn is_recorded(&self, placement: &Placement) -> bool {
        self.targets(&placement.staging).contains(&placement.target)
    }

    /// Stages the volume if necessary, and publishes it. Once `released` is cancelled, no further call begins.
    pub(super) async fn mount(
        &self,
        placement: &Placement,
        pod: &Pod,
        released: &CancellationToken,
    ) -> Result<(), VolumeError> {
        let _turn = self.locks.lock(&placement.staging).await;
        let (volume, plugin) = (placement.published(), &placement.plugin);
        // Some volumes grow only when they are staged again, and the last pod's staging may not have been undone yet.
        if self.record(&placement.staging).is_some_and(|it| it.spec.source.capacity != volume.spec.source.capacity) {
            self.unstage_in_turn(&placement.staging).await?;
        }
        if !self.record(&placement.staging).is_some_and(|record| record.is_staged) {
            self.announce(placement, false, released).await?;
            self.create_directory(volume.staging).await?;
            let stage =
                plugin.stage(Staged { spec: volume.spec, staging: volume.staging, released: Some(released) }, pod);
            let result = storage_operation("mount_device", plugin.name(), stage).await;
            self.note_whether_known(&placement.staging, &placement.staging, volume.staging, result).await?;
            self.change(&placement.staging, |record| record.is_staged = true);
        }
        self.announce(placement, true, released).await?;
        self.create_directory(volume.target.parent().unwrap_or(volume.target)).await?;
        let result = storage_operation("volume_mount", plugin.name(), plugin.publish(volume, pod)).await;
        if result.is_err() {
            // The staged mount may be the cause.
            self.restage(placement);
        }
        self.note_whether_known(&placement.staging, &placement.target, volume.target, result).await
    }

    /// Makes the next [`Self::mount`] begin with `stage`.
    pub(super) fn restage(&self, placement: &Placement) {
        self.change(&placement.staging, |record| record.is_staged = false);
    }

    /// Records whether a driver has turned a call down before it did anything. Only then may it turn down the undoing, too.
    async fn note_whether_known(
        &self,
        staging: &str,
        name: &str,
        path: &Path,
        result: Result<(), VolumeError>,
    ) -> Result<(), VolumeError> {
        let is_unknown =
            matches!(result, Err(VolumeError::Unknown(_))) && !mount_point::is_mounted(path).unwrap_or(true);
        if is_unknown != self.record(staging).is_some_and(|record| record.unknown.contains(name)) {
            self.change(staging, |record| match is_unknown {
                true => drop(record.unknown.insert(name.to_owned())),
                false => drop(record.unknown.remove(name)),
            });
            self.save(staging).await?;
        }
        result
    }

    /// The UIDs of the pods that have this volume.
    pub(super) fn users(&self, staging: &str) -> BTreeSet<String> {
        let records = self.records.borrow();
        records.get(staging).into_iter().flat_map(|it| it.publications.values()).map(|it| it.pod_uid.clone()).collect()
    }

    /// Takes the turn of a volume that need not be staged. Returns also its staging directory, and the pods that have it.
    pub(super) async fn hold(&self, plugin: &str, id: &str) -> (OwnedMutexGuard<()>, PathBuf, BTreeSet<String>) {
        let staging = format!("plugins/{plugin}/{}/globalmount", sha256(id));
        (self.locks.lock(&staging).await, self.directory.join(&staging), self.users(&staging))
    }

    /// How the node stops writing to a staged volume. It blocks.
    pub(super) fn cutoff(&self, staging: &str) -> Option<Cutoff> {
        let record = self.record(staging)?;
        self.plugin(&record).ok()?.cutoff(Staged {
            spec: &record.spec,
            staging: &self.directory.join(staging),
            released: None,
        })
    }

    /// Takes the volume's turn for a further call; `None` if it has been unpublished.
    pub(super) async fn turn(&self, placement: &Placement) -> Option<OwnedMutexGuard<()>> {
        let turn = self.locks.lock(&placement.staging).await;
        self.is_recorded(placement).then_some(turn)
    }

    pub(super) async fn unpublish(&self, staging: &str, target: &str) -> Result<(), VolumeError> {
        let _turn = self.locks.lock(staging).await;
        let Some(record) = self.record(staging) else { return Ok(()) };
        let Some(Publication { spec, read_only, .. }) = record.publications.get(target) else { return Ok(()) };
        let (staging_path, target_path) = (self.directory.join(staging), self.directory.join(target));
        let volume = Published { spec, staging: &staging_path, target: &target_path, read_only: *read_only };
        let plugin = self.plugin(&record)?;
        undone(storage_operation("volume_unmount", plugin.name(), plugin.unpublish(volume)).await, &record, target)?;
        blocking(move || remove_mount_point(&target_path)).await?;
        self.change(staging, |record| {
            record.publications.remove(target);
            record.unknown.remove(target);
        });
        // A stale record only repeats a call, and a full disk must not keep a pod from ending.
        if let Err(error) = self.save(staging).await {
            tracing::warn!(%error, "cannot update a volume's record");
        }
        Ok(())
    }

    /// Does nothing while a pod has the volume.
    pub(super) async fn unstage(&self, staging: &str) -> Result<(), VolumeError> {
        let _turn = self.locks.lock(staging).await;
        self.unstage_in_turn(staging).await
    }

    async fn unstage_in_turn(&self, staging: &str) -> Result<(), VolumeError> {
        let Some(record) = self.record(staging).filter(|record| record.publications.is_empty()) else { return Ok(()) };
        self.change(staging, |record| record.is_staged = false);
        let path = self.directory.join(staging);
        let plugin = self.plugin(&record)?;
        let unstage = plugin.unstage(Staged { spec: &record.spec, staging: &path, released: None });
        undone(storage_operation("unmount_device", plugin.name(), unstage).await, &record, staging)?;
        let directory = self.records_dir.clone();
        blocking(move || {
            remove_mount_point(&path)?;
            records::remove(&directory, &record.staging).at_path(&directory)
        })
        .await?;
        self.records.send_modify(|records| drop(records.remove(staging)));
        Ok(())
    }

    /// Writes what the kernel has cached for the volume. It does not wait for the volume's turn.
    pub(super) async fn flush(&self, staging: &str, limit: Duration) -> Result<(), VolumeError> {
        let Some(record) = self.record(staging).filter(|record| !record.publications.is_empty()) else { return Ok(()) };
        let paths = Vec::from_iter(record.publications.keys().map(|target| self.directory.join(target)));
        let whole_file_system = (!record.spec.is_block()).then_some("-f");
        on_thread(move || SYNC.run(SYNC.command()?.args(whole_file_system).args(paths), limit)?.require(&[0]).map(drop))
            .await
    }

    /// Unpublishes and unstages a volume whose pods will want it again, so its record stays.
    pub(super) async fn unmount_for_shutdown(&self, staging: &str) -> Result<(), VolumeError> {
        let _turn = self.locks.lock(staging).await;
        // A driver deletes an inline volume when it is unpublished.
        let is_kept = |record: &Record| record.spec.source.csi.is_none() || record.spec.inline_in.is_none();
        let Some(record) = self.record(staging).filter(is_kept) else { return Ok(()) };
        let (plugin, staging) = (self.plugin(&record)?, &self.directory.join(staging));
        for (target, Publication { spec, read_only, .. }) in &record.publications {
            let target = &self.directory.join(target);
            plugin.unpublish(Published { spec, staging, target, read_only: *read_only }).await?;
        }
        plugin.unstage(Staged { spec: &record.spec, staging, released: None }).await
    }

    pub(super) async fn remove_pod_directory(&self, uid: &str) {
        let path = self.directory.pod(uid);
        tokio::task::spawn_blocking(move || remove_empty_tree(&path, 3)).await.ok();
    }

    fn plugin(&self, record: &Record) -> Result<Arc<dyn Plugin>, VolumeError> {
        let name = &record.plugin;
        let plugin = self.plugins.iter().find(|plugin| plugin.name() == name.as_str()).cloned();
        plugin.ok_or_else(|| unmet(format!("this release lacks the plugin {name}: upgrade the node")))
    }

    fn change(&self, staging: &str, change: impl FnOnce(&mut Record)) {
        self.records.send_if_modified(|records| records.get_mut(staging).map(change).is_some());
    }

    /// Records that the volume is about to be staged, or published.
    async fn announce(
        &self,
        placement: &Placement,
        publishes: bool,
        released: &CancellationToken,
    ) -> Result<(), VolumeError> {
        let mut result = Ok(());
        // Under the records' lock, so that whoever cancels `released` and then reads them misses nothing.
        self.records.send_if_modified(|records| {
            result = check(records, placement, released);
            if result.is_err() {
                return false;
            }
            let record = records.entry(placement.staging.clone()).or_insert_with(|| Record {
                version: records::VERSION,
                plugin: placement.plugin.name().to_owned(),
                staging: placement.staging.clone(),
                spec: VolumeSpec::default(),
                attachment: placement.needs.attachment.clone(),
                publications: BTreeMap::new(),
                unknown: BTreeSet::new(),
                is_staged: false,
            });
            // An agent of 0.1.1 has attached no iSCSI volume.
            record.attachment = record.attachment.take().or_else(|| placement.needs.attachment.clone());
            if publishes {
                record.publications.insert(placement.target.clone(), placement.publication.clone());
            } else {
                record.spec = placement.publication.spec.clone();
            }
            true
        });
        result?;
        self.save(&placement.staging).await
    }

    async fn save(&self, staging: &str) -> Result<(), VolumeError> {
        let Some(record) = self.record(staging) else { return Ok(()) };
        let directory = self.records_dir.clone();
        blocking(move || records::save(&directory, &record).at_path(&directory)).await
    }

    async fn create_directory(&self, path: &Path) -> Result<(), VolumeError> {
        let (directory, path) = (self.directory.clone(), path.to_owned());
        blocking(move || {
            // `mkdir` would wait for the server of a mount that hangs.
            let create = || if mount_point::is_mounted(&path)? { Ok(()) } else { create_private(&path) };
            directory.share().and_then(|()| create()).at_path(&path)
        })
        .await
    }
}

/// A volume that the driver has never accepted has nothing to undo.
fn undone(result: Result<(), VolumeError>, record: &Record, name: &str) -> Result<(), VolumeError> {
    match result {
        Err(VolumeError::Unknown(_)) if record.unknown.contains(name) => Ok(()),
        result => result,
    }
}

fn check(records: &Records, placement: &Placement, released: &CancellationToken) -> Result<(), VolumeError> {
    if released.is_cancelled() {
        return Err(VolumeError::Waiting("the pod has ended".to_owned()));
    }
    let Publication { pod_uid, spec, .. } = &placement.publication;
    for record in records.values() {
        for (target, other) in &record.publications {
            let is_same_volume = record.staging == placement.staging;
            if *target == placement.target && (!is_same_volume || other.spec.inline_in != spec.inline_in) {
                let name = &spec.name;
                let message = format!("an inline volume and a PersistentVolume are both named {name:?}: rename one");
                return Err(unmet(message));
            }
            let is_exclusive = spec.has_access_mode("ReadWriteOncePod");
            if is_same_volume && is_exclusive && other.pod_uid != *pod_uid && other.spec.name == spec.name {
                let message = "volume uses the ReadWriteOncePod access mode and is already in use by another pod on \
                               this node: delete that pod";
                return Err(VolumeError::Waiting(message.to_owned()));
            }
        }
    }
    Ok(())
}

/// Removes an empty directory, an empty file or a link, and then its parent if that is empty. Data is never removed.
fn remove_mount_point(path: &Path) -> Result<(), VolumeError> {
    if mount_point::is_mounted(path).at_path(path)? {
        let path = path.display();
        return Err(unmet(format!("{path} is still mounted: check the driver's log, or unmount it")));
    }
    let removed = match path.symlink_metadata() {
        Err(_) => Ok(()),
        Ok(metadata) if metadata.is_file() && metadata.len() > 0 => Err(io::Error::other("the file is not empty")),
        Ok(metadata) if metadata.is_dir() => std::fs::remove_dir(path),
        Ok(_) => std::fs::remove_file(path),
    };
    if let Err(error) = removed {
        tracing::warn!(%error, path = %path.display(), "what a volume has left behind is kept");
    }
    std::fs::remove_dir(path.parent().unwrap_or(path)).ok();
    Ok(())
}
