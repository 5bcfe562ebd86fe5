//! The volume manager: claims, and the inline volumes that need a [plugin](super::plugin).
//!
//! Pod workers only say what they need and wait. Each volume of a pod has a [`job`] that mounts and maintains it, so a server or a
//! driver that hangs delays no other pod. [`operations`] makes the calls, after it has recorded them on disk.

mod expansion;
mod fenced;
mod guard;
mod in_use;
mod job;
mod operations;
mod records;
mod retry;
mod shutdown;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::EventRecorder;
use client::event_recorder::{Event, node_reference};
use futures_util::{FutureExt as _, future::join_all};
use k8s_openapi::api::core::v1::{Node, Pod, Volume};
use node_agent_runtime::runtime::Deadline;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::csi::Csi;
use super::host_path::HostPathPlugin;
use super::plugin::VolumeSpec;
use super::{KubeletDir, VolumeError, VolumeUsage, plugins, pod_view};
use crate::base::checkpoint::Checkpoint;
use crate::base::config::Config;
use crate::base::metrics::VOLUMES;
use crate::base::plugin_registration::Handler;
use crate::pod::events::PodEvents;
use kontiki_api::fence;
use operations::Operations;
use retry::Retry;
pub(crate) use source::{entry as source_entry, is_managed};

/// The longest that a pod worker waits at once.
const WAIT: Duration = Duration::from_secs(2);
/// The longest that a pod's deletion waits for its volumes to be unstaged.
const UNSTAGE_WAIT: Duration = Duration::from_secs(3);
/// The longest that [`clean_up`] waits for one volume.
const CLEAN_UP_WAIT: Duration = Duration::from_secs(30);

/// A volume that containers can use.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Ready {
    pub(crate) path: PathBuf,
    pub(crate) read_only: bool,
}

/// How far a job has come.
#[derive(Debug, Clone, Default)]
struct Progress {
    /// The staging directory that it needs.
    staging: Option<String>,
    /// Its name in the Node's `volumesInUse`.
    attachment: Option<String>,
    ready: Option<Ready>,
}

#[derive(Default)]
struct PodVolumes {
    /// Cancelled while the pod's volumes are released.
    released: CancellationToken,
    /// By [`source::key`].
    jobs: BTreeMap<String, Progress>,
    /// `None` if no worker of this agent has asked for the volumes.
    is_fenced: Option<bool>,
}

/// A volume that no pod can mount or unmount while this lives.
pub(crate) struct Held {
    _turn: tokio::sync::OwnedMutexGuard<()>,
    /// Where it is staged, if it is.
    pub(crate) staging: PathBuf,
    /// The UIDs of the pods that have it.
    pub(crate) pods: BTreeSet<String>,
}

/// See the module's documentation.
pub(crate) struct VolumeManager {
    config: Arc<Config>,
    checkpoint: Checkpoint,
    node: watch::Receiver<Option<Node>>,
    recorder: EventRecorder,
    csi: Arc<Csi>,
    operations: Operations,
    /// By UID.
    pods: watch::Sender<BTreeMap<String, PodVolumes>>,
    /// The UIDs of the pods that the API no longer has, until their workers end.
    orphans: parking_lot::Mutex<BTreeSet<String>>,
    /// The staging directories of the volumes whose guards run.
    guarded: watch::Sender<BTreeSet<String>>,
    usage: VolumeUsage,
    /// Held while `volumesInUse` is computed and written.
    reporting: tokio::sync::Mutex<()>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl VolumeManager {
    /// Reads the records of earlier agents.
    pub(crate) fn open(
        config: Arc<Config>,
        checkpoint: Checkpoint,
        directory: Arc<KubeletDir>,
        node: watch::Receiver<Option<Node>>,
        recorder: EventRecorder,
    ) -> io::Result<Arc<Self>> {
        let (csi, operations) = open_operations(&config, directory)?;
        Ok(Arc::new(Self {
            config,
            checkpoint,
            node,
            recorder,
            csi,
            operations,
            pods: watch::Sender::new(BTreeMap::new()),
            orphans: parking_lot::Mutex::default(),
            guarded: watch::Sender::default(),
            usage: VolumeUsage::default(),
            reporting: tokio::sync::Mutex::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        }))
    }

    /// Registers drivers, reports volumes in use and unstages unused ones until `stop`. Mounts stay.
    pub(crate) async fn run(
        self: Arc<Self>,
        deadlines: watch::Receiver<Deadline>,
        other_plugins: Handler,
        stop: CancellationToken,
    ) {
        tokio::select! {
            () = self.clone().keep_guarding(deadlines) => {}
            () = self.csi.clone().run(self.node.clone(), other_plugins) => {}
            () = self.keep_reporting() => {}
            () = self.clone().keep_unstaging() => {}
            () = stop.cancelled() => {}
        }
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub(crate) fn usage(&self) -> VolumeUsage {
        self.usage.clone()
    }

    /// Starts to mount the pod's volumes, and goes on until they are released.
    pub(crate) fn want(self: &Arc<Self>, pod: &Pod, events: &PodEvents) {
        for volume in super::in_use(pod).filter(|volume| is_managed(volume)) {
            let (key, mut released) = (source::key(pod, volume), None);
            self.pods.send_if_modified(|pods| {
                let entry = pods.entry(crate::pod::uid(pod).to_owned()).or_insert_with(|| self.new_pod());
                if !entry.released.is_cancelled() && !entry.jobs.contains_key(&key) {
                    entry.jobs.insert(key.clone(), Progress::default());
                    released = Some(entry.released.clone());
                }
                false
            });
            if let Some(released) = released {
                self.count_volumes();
                let (manager, pod, volume, events) = (self.clone(), pod.clone(), volume.clone(), events.clone());
                let job = job::Job { manager, pod, volume, key, events, released };
                self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(job.run()).boxed());
            }
        }
        self.note_fence(pod);
    }

    /// Takes note of whether the pod asks for a fence now.
    pub(crate) fn note_fence(&self, pod: &Pod) {
        let is_fenced =
            client::storage::annotation(&pod.metadata, fence::ANNOTATION).and_then(fence::parse) == Some(true);
        self.pods.send_if_modified(|pods| {
            let entry = pods.get_mut(crate::pod::uid(pod));
            entry.is_some_and(|entry| entry.is_fenced.replace(is_fenced) != Some(is_fenced))
        });
    }

    /// Says whether a pod may still run although the API no longer has it.
    pub(crate) fn set_orphan(&self, uid: &str, is_orphan: bool) {
        match is_orphan {
            true => self.orphans.lock().insert(uid.to_owned()),
            false => self.orphans.lock().remove(uid),
        };
    }

    /// A controller replaces such a pod at once, and the two must not write side by side.
    fn check_no_orphan(&self, staging: &str, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let users = self.operations.users(staging);
        if spec.has_access_mode("ReadWriteMany") || self.orphans.lock().is_disjoint(&users) {
            return Ok(());
        }
        Err(VolumeError::Waiting("a deleted pod on this node still has the volume, and is being stopped".to_owned()))
    }

    /// Waits for the volume's turn.
    pub(crate) async fn hold(&self, plugin: &str, id: &str) -> Held {
        let (_turn, staging, pods) = self.operations.hold(plugin, id).await;
        Held { _turn, staging, pods }
    }

    fn count_volumes(&self) {
        let pods = self.pods.borrow();
        let jobs = || pods.values().flat_map(|pod| pod.jobs.values());
        VOLUMES.set(&["desired_state_of_world"], jobs().count() as u64);
        VOLUMES.set(&["actual_state_of_world"], jobs().filter(|job| job.ready.is_some()).count() as u64);
    }

    fn new_pod(&self) -> PodVolumes {
        PodVolumes { released: self.stop.child_token(), ..PodVolumes::default() }
    }

    /// Waits a moment for the volumes that the pod wants; returns whether all are ready.
    pub(crate) async fn wait(&self, uid: &str) -> bool {
        let mut pods = self.pods.subscribe();
        let is_ready = |pod: &PodVolumes| pod.jobs.values().all(|job| job.ready.is_some());
        let ready = async { pods.wait_for(|pods| pods.get(uid).is_none_or(is_ready)).await.is_ok() };
        timeout(WAIT, ready).await.unwrap_or(false)
    }

    pub(crate) fn ready(&self, pod: &Pod, volume: &Volume) -> Option<Ready> {
        let pods = self.pods.borrow();
        let mut ready = pods.get(crate::pod::uid(pod))?.jobs.get(&source::key(pod, volume))?.ready.clone()?;
        ready.read_only |= source::asks_read_only(volume);
        Some(ready)
    }

    /// Starts to release the pod's volumes and waits a moment; returns whether they are released.
    pub(crate) async fn release(self: &Arc<Self>, uid: &str, events: &PodEvents) -> bool {
        self.start_release(uid, Some(events.clone()));
        let mut pods = self.pods.subscribe();
        let released = async { pods.wait_for(|pods| !pods.contains_key(uid)).await.is_ok() };
        timeout(WAIT + UNSTAGE_WAIT, released).await.unwrap_or(false)
    }

    /// Starts to release the volumes of all pods that are not `alive`.
    pub(crate) fn retain(self: &Arc<Self>, alive: &BTreeSet<String>) {
        for uid in self.operations.pods().difference(alive) {
            self.start_release(uid, None);
        }
    }

    fn start_release(self: &Arc<Self>, uid: &str, events: Option<PodEvents>) {
        let is_known = self.pods.borrow().contains_key(uid);
        if !is_known && self.operations.published_for(uid).is_empty() {
            return;
        }
        let is_first = self.pods.send_if_modified(|pods| {
            let entry = pods.entry(uid.to_owned()).or_default();
            let is_first = !entry.released.is_cancelled();
            entry.released.cancel();
            entry.jobs.clear();
            is_first
        });
        if is_first {
            let work = self.clone().unpublish_all(uid.to_owned(), events);
            self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(work).boxed());
        }
    }

    /// The pod's jobs are cancelled, so they record no further publication.
    async fn unpublish_all(self: Arc<Self>, uid: String, events: Option<PodEvents>) {
        let published = self.operations.published_for(&uid);
        let mut calls = Vec::new();
        for (staging, target) in &published {
            calls.push(self.unpublish(staging, target, events.as_ref()));
        }
        join_all(calls).await;
        self.operations.remove_pod_directory(&uid).await;
        let mut records = self.operations.subscribe();
        let is_settled = |records: &records::Records| {
            published.iter().all(|(staging, _)| records.get(staging).is_none_or(|it| !it.publications.is_empty()))
        };
        timeout(UNSTAGE_WAIT, async { records.wait_for(is_settled).await.is_ok() }).await.ok();
        self.pods.send_modify(|pods| drop(pods.remove(&uid)));
    }

    async fn unpublish(&self, staging: &str, target: &str, events: Option<&PodEvents>) {
        let name = self.operations.volume_name(staging);
        let mut retry = Retry::new(|problem: String| {
            let message = format!("UnmountVolume.TearDown failed for volume {name:?} : {problem}");
            match events {
                Some(events) => events.warn("FailedUnmount", message),
                None => self.warn_of_node(message),
            }
        });
        while let Err(error) = retry.attempt(self.operations.unpublish(staging, target)).await {
            tokio::time::sleep(retry.failed(&error)).await;
        }
    }

    /// The staging directories that no pod uses or waits for.
    fn unused(&self) -> BTreeSet<String> {
        let wanted = self.of_jobs(|job| job.staging.clone());
        self.operations.unpublished().into_iter().filter(|staging| !wanted.contains(staging)).collect()
    }

    fn of_jobs(&self, field: fn(&Progress) -> Option<String>) -> BTreeSet<String> {
        self.pods.borrow().values().flat_map(|pod| pod.jobs.values()).filter_map(field).collect()
    }

    async fn keep_unstaging(self: Arc<Self>) {
        let (mut pods, mut records) = (self.pods.subscribe(), self.operations.subscribe());
        let (mut running, mut tasks) = (BTreeSet::new(), JoinSet::new());
        loop {
            self.count_volumes();
            for staging in self.unused() {
                if running.insert(staging.clone()) {
                    tasks.spawn(self.clone().unstage(staging).boxed());
                }
            }
            tokio::select! {
                _ = pods.changed() => {}
                _ = records.changed() => {}
                Some(Ok(staging)) = tasks.join_next() => drop(running.take(&staging)),
            }
        }
    }

    async fn unstage(self: Arc<Self>, staging: String) -> String {
        let name = self.operations.volume_name(&staging);
        let mut retry = Retry::new(|problem: String| {
            self.warn_of_node(format!("UnmountVolume.UnmountDevice failed for volume {name:?} : {problem}"));
        });
        while self.unused().contains(&staging) {
            if let Err(error) = retry.attempt(self.operations.unstage(&staging)).await {
                tokio::time::sleep(retry.failed(&error)).await;
            }
        }
        staging
    }

    fn warn_of_node(&self, message: String) {
        tracing::warn!("{message}");
        let about = node_reference(&self.config.node_name);
        self.recorder.record(Event::warning(about, "FailedUnmount", message));
    }
}

fn open_operations(config: &Arc<Config>, directory: Arc<KubeletDir>) -> io::Result<(Arc<Csi>, Operations)> {
    let csi = Arc::new(Csi::new(config.client.clone(), &config.node_name, directory.clone()));
    let mut plugins = plugins::built_in(config);
    plugins.push(Arc::new(HostPathPlugin));
    plugins.push(csi.clone());
    Ok((csi, Operations::open(config.dir.join("volume-records"), directory, plugins)?))
}

/// Releases the volumes of a node that is uninstalled, without the API.
pub(crate) struct CleanUp {
    csi: Arc<Csi>,
    operations: Operations,
    directory: Arc<KubeletDir>,
    pods_dir: std::path::PathBuf,
    guards: guard::Guards,
}

/// `None` if no agent with a volume manager has run here.
pub(crate) fn clean_up(config: &Config) -> io::Result<Option<CleanUp>> {
    let directory = match KubeletDir::open(&config.dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        directory => Arc::new(directory?),
    };
    let (csi, operations) = open_operations(&Arc::new(config.clone()), directory.clone())?;
    Ok(Some(CleanUp {
        csi,
        operations,
        directory,
        pods_dir: config.pods_dir(),
        guards: guard::Guards::new(&config.run_dir),
    }))
}

impl CleanUp {
    /// The UIDs of the pods that must end before [`Self::release`]. The others may be the drivers that it needs.
    pub(crate) fn pods(&self) -> BTreeSet<String> {
        self.operations.pods()
    }

    /// Tries each call once. What fails stays in the records for a later agent, and its mounts are detached.
    pub(crate) async fn release(&self) {
        let (stagings, pods) = (self.operations.stagings(), self.pods());
        if !stagings.is_empty() {
            self.csi.discover().await;
        }
        let mut calls = Vec::new();
        for staging in &stagings {
            calls.push(self.release_one(staging));
        }
        join_all(calls).await;
        for uid in pods {
            self.operations.remove_pod_directory(&uid).await;
        }
    }

    async fn release_one(&self, staging: &str) {
        let calls = async {
            for target in self.operations.targets(staging) {
                self.operations.unpublish(staging, &target).await?;
            }
            self.operations.unstage(staging).await
        };
        let problem = match timeout(CLEAN_UP_WAIT, calls).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        let volume = self.operations.volume_name(staging);
        tracing::warn!(volume, problem, "cannot release a volume; detaching its mounts");
    }

    /// Detaches what is still mounted. It deletes only the volumes that end with their pods.
    pub(crate) fn finish(self) -> io::Result<()> {
        linux::files::remove_all(self.guards.dir())?;
        for staging in self.operations.stagings() {
            for path in self.operations.targets(&staging).iter().chain([&staging]) {
                linux::mount_point::detach(&self.directory.join(path))?;
            }
        }
        for pod in std::fs::read_dir(&self.pods_dir).into_iter().flatten().flatten() {
            pod_view::remove(&self.directory, &pod.file_name().to_string_lossy())?;
        }
        self.directory.remove()
    }
}

#[cfg(test)]
mod tests;
