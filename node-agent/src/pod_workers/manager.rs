//! The pod manager: runs a worker for every pod known to the API or the runtime, until the pod is gone.

mod static_pods;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::changes::Change;
use futures_util::FutureExt;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use node_agent_network::network_policy::PodChange;
use node_agent_runtime::runtime::{Event, SandboxState, SandboxStatus};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, broadcast, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use super::worker::{self, Desired};
use crate::node::Context;
use crate::pod::is_static;
use crate::pod::resize::Sizes;
use crate::pod::table::Eviction;

/// Static pods on the node's network wait this long for the pod network and the Services, and then start without.
const STATIC_PODS_WAIT: Duration = Duration::from_secs(3);
/// The longest grace period on a dismissed node. The cluster replaces its pods 35 s after the deletion of its Node.
const DISMISSAL_GRACE: Duration = Duration::from_secs(15);

/// Whether the node has its network, and knows the Services.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waiting,
    /// For longer than [`STATIC_PODS_WAIT`].
    Late,
    Ready,
}

/// The workers of this node.
pub(crate) struct Manager {
    context: Arc<Context>,
    workers: BTreeMap<String, Handle>,
    /// Pods whose worker has ended and whose object has not been seen to go yet.
    over: BTreeSet<String>,
    tasks: JoinSet<String>,
    shutdown: CancellationToken,
    /// What an earlier agent left is known only once the API has listed its pods.
    has_list: bool,
    /// The pods of the checkpoint have been started.
    has_recalled: bool,
    stage: Stage,
}

struct Handle {
    desired: watch::Sender<Desired>,
    wake: Arc<Notify>,
}

impl Manager {
    pub(crate) fn new(context: Arc<Context>, shutdown: CancellationToken) -> Self {
        Self {
            context,
            workers: BTreeMap::new(),
            over: BTreeSet::new(),
            tasks: JoinSet::new(),
            shutdown,
            has_list: false,
            has_recalled: false,
            stage: Stage::Waiting,
        }
    }

    /// Serves until the shutdown; then waits for the workers, whose pods go on. No change comes before `ready`.
    pub(crate) async fn run(
        mut self,
        mut changes: mpsc::Receiver<Change<Pod>>,
        mut events: broadcast::Receiver<Event>,
        ready: CancellationToken,
    ) {
        self.shutdown.run_until_cancelled(self.context.static_pods.loaded()).await;
        let mut files = self.context.static_pods.subscribe();
        let late = tokio::time::Instant::now() + STATIC_PODS_WAIT;
        self.sync_static_pods().await;
        self.release_former_static_pods();
        loop {
            tokio::select! {
                change = changes.recv() => match change {
                    Some(change) => {
                        let Some(change) = self.context.static_pods.without_mirrors(change) else { continue };
                        // Workers first: one that attaches its pod meanwhile then sees this version itself.
                        let for_policies = PodChange::of(&change);
                        self.apply(change).await;
                        self.context.policies.observe(for_policies).await;
                    }
                    None => break,
                },
                event = events.recv() => match event {
                    Ok(Event::ContainerExited { pod_uid, .. } | Event::SandboxLost { pod_uid }) => self.wake(&pod_uid),
                    Err(RecvError::Lagged(_)) => self.workers.values().for_each(|handle| handle.wake.notify_one()),
                    Err(RecvError::Closed) => break,
                },
                evictions = self.context.table.evictions() => {
                    evictions.into_iter().for_each(|(uid, eviction)| self.evict(&uid, eviction));
                }
                () = self.context.contact.lost(), if self.may_recall() => self.recall().await,
                () = ready.cancelled(), if self.stage != Stage::Ready => {
                    self.stage = Stage::Ready;
                    // First, so that no static pod takes the address of one of these.
                    if self.may_recall() && self.context.contact.is_lost() {
                        self.recall().await;
                    }
                    self.sync_static_pods().await;
                }
                () = tokio::time::sleep_until(late), if self.stage == Stage::Waiting => {
                    self.stage = Stage::Late;
                    self.sync_static_pods().await;
                }
                Ok(()) = files.changed() => self.sync_static_pods().await,
                Some(ended) = self.tasks.join_next() => {
                    let was_static = ended.as_ref().is_ok_and(|uid| is_static(uid));
                    self.ended(ended);
                    if was_static {
                        self.sync_static_pods().await;
                    }
                }
                () = self.shutdown.cancelled() => break,
            }
        }
        while self.tasks.join_next().await.is_some() {}
    }

    fn may_recall(&self) -> bool {
        self.stage == Stage::Ready && !self.has_list && !self.has_recalled
    }

    /// Runs the pods of the checkpoint. It may lack the latest ones, so nothing is removed for not being in it.
    async fn recall(&mut self) {
        self.has_recalled = true;
        let mut pods = self.context.checkpoint.pods().await;
        pods.retain(|pod| !is_static(crate::pod::uid(pod)));
        tracing::info!(pods = pods.len(), "starting from the checkpoint");
        self.keep_admitted(&pods);
        for pod in &pods {
            self.restore_addresses(pod);
            self.send(pod.clone(), false, true);
        }
        // The rules of a running pod that is not known here have to stay as they are.
        let mut running = self.context.runtime.pods();
        running.retain(|sandbox| sandbox.state == SandboxState::Ready && sandbox.spec.netns.is_some());
        if running.iter().all(|sandbox| self.workers.contains_key(&sandbox.spec.uid) || is_static(&sandbox.spec.uid)) {
            self.context.policies.observe(PodChange::of(&Change::Reset(pods))).await;
        }
    }

    /// Without a master, the endpoints cannot follow a pod to another address.
    fn restore_addresses(&self, pod: &Pod) {
        let status = pod.status.as_ref().filter(|status| !crate::pod::status::is_final(status));
        let addresses = status.iter().flat_map(|status| status.pod_ips.iter().flatten());
        let addresses = addresses.filter_map(|address| address.ip.parse().ok()).collect();
        if let Err(error) = self.context.network.restore_addresses(crate::pod::uid(pod), addresses) {
            tracing::warn!(%error, pod = crate::pod::name(pod), "cannot record a pod's addresses");
        }
    }

    /// What runs already counts before any new pod is judged.
    fn keep_admitted(&self, pods: &[Pod]) {
        let unseen = pods.iter().filter(|pod| !self.workers.contains_key(crate::pod::uid(pod)));
        for pod in unseen.filter(|pod| worker::was_admitted(&self.context, pod)) {
            self.context.admission.keep(&Sizes::reported(pod).applied_to(pod));
        }
    }

    fn wake(&self, uid: &str) {
        if let Some(handle) = self.workers.get(uid) {
            handle.wake.notify_one();
        }
    }

    /// The first eviction of a pod counts.
    fn evict(&self, uid: &str, eviction: Eviction) {
        if let Some(handle) = self.workers.get(uid).filter(|handle| handle.desired.borrow().eviction.is_none()) {
            handle.desired.send_modify(|desired| desired.eviction = Some(eviction));
        }
    }

    fn ended(&mut self, ended: Result<String, tokio::task::JoinError>) {
        match ended {
            Ok(uid) => {
                self.context.volume_manager.set_orphan(&uid, false);
                // A restore of the cluster can bring back a pod that has gone, and that needs a worker again.
                if self.workers.remove(&uid).is_none_or(|handle| !handle.desired.borrow().gone) {
                    self.over.insert(uid);
                }
            }
            // Without its worker a pod would be left alone: better to end, be restarted and find everything again.
            Err(error) => {
                tracing::error!(%error, "a pod's worker has failed");
                self.shutdown.cancel();
            }
        }
    }

    async fn apply(&mut self, change: Change<Pod>) {
        match change {
            Change::Reset(mut pods) => {
                let listed = pods.iter().map(|pod| crate::pod::uid(pod).to_owned());
                let present: BTreeSet<String> = listed.chain(self.static_uids()).collect();
                self.over.retain(|uid| present.contains(uid));
                for (uid, handle) in self.workers.iter().filter(|(uid, _)| !present.contains(*uid)) {
                    tracing::info!(uid, "stopping a pod that is not among this node's any more");
                    self.context.admission.release(uid);
                    self.context.volume_manager.set_orphan(uid, true);
                    handle.desired.send_modify(|desired| desired.gone = true);
                }
                if !self.has_list {
                    self.has_list = true;
                    self.adopt(&present).await;
                    self.keep_admitted(&pods);
                }
                if self.context.contact.is_dismissed() {
                    self.shorten_grace_periods();
                }
                pods.sort_by_key(|pod| pod.metadata.creation_timestamp.clone());
                // A pod without a spec is a placeholder for one that cannot be read: it is left as it is.
                for pod in pods.into_iter().filter(|pod| pod.spec.is_some()) {
                    self.want(pod, false);
                }
            }
            Change::Applied(pod) => self.want(pod, false),
            Change::Deleted(pod) if pod.spec.is_none() => self.stop_unreadable(crate::pod::uid(&pod)),
            Change::Deleted(pod) => {
                let uid = crate::pod::uid(&pod).to_owned();
                if !self.over.remove(&uid) && self.workers.contains_key(&uid) {
                    self.want(pod, true);
                }
            }
        }
    }

    fn shorten_grace_periods(&self) {
        for (uid, handle) in self.workers.iter().filter(|(uid, _)| !is_static(uid)) {
            let own = Duration::from_secs(crate::pod::grace_seconds(&handle.desired.borrow().pod).unsigned_abs());
            let message = "The machine is not a node of the cluster any more.".to_owned();
            self.evict(uid, Eviction { message, grace: own.min(DISMISSAL_GRACE), is_disruption: true });
        }
    }

    /// Stops a deleted pod whose last state cannot be read, by what is known of it here.
    fn stop_unreadable(&mut self, uid: &str) {
        self.context.admission.release(uid);
        if self.over.remove(uid) {
            return;
        }
        if let Some(handle) = self.workers.get(uid) {
            self.context.volume_manager.set_orphan(uid, true);
            handle.desired.send_modify(|desired| desired.gone = true);
        } else if let Some(sandbox) = self.context.runtime.pods().into_iter().find(|sandbox| sandbox.spec.uid == uid) {
            self.want(stand_in(&sandbox), true);
        }
    }

    fn want(&mut self, pod: Pod, gone: bool) {
        self.send(pod, gone, false);
    }

    fn send(&mut self, pod: Pod, gone: bool, is_recalled: bool) {
        let uid = crate::pod::uid(&pod).to_owned();
        // The scheduler gives such a pod's share to the next one, which comes later in the same watch.
        if gone || pod.status.as_ref().is_some_and(crate::pod::status::is_final) {
            self.context.admission.release(&uid);
        }
        if self.over.contains(&uid) {
            return;
        }
        self.context.volume_manager.set_orphan(&uid, gone);
        self.context.volume_manager.note_fence(&pod);
        let pod = Arc::new(pod);
        if let Some(handle) = self.workers.get(&uid) {
            handle
                .desired
                .send_modify(|desired| (desired.pod, desired.gone, desired.is_recalled) = (pod, gone, is_recalled));
            return;
        }

        // The level is `error`, so that no filter shows a line without its span.
        let namespace = crate::pod::namespace(&pod);
        let span = tracing::error_span!("pod_worker", namespace, pod = crate::pod::name(&pod), uid = uid.as_str());
        let (sender, receiver) = watch::channel(Desired { pod, gone, eviction: None, is_recalled });
        let wake = Arc::new(Notify::new());
        let worker = worker::run(self.context.clone(), receiver, wake.clone(), self.shutdown.clone());
        self.workers.insert(uid.clone(), Handle { desired: sender, wake });
        self.tasks.spawn(FutureExt::boxed(async move {
            worker.instrument(span).await;
            uid
        }));
    }

    /// Ends what belongs to no pod of the API: pods that were deleted while no agent ran, and leftovers of a crash.
    async fn adopt(&mut self, present: &BTreeSet<String>) {
        self.context.checkpoint.retain_pods(present);
        // A worker of a pod from the checkpoint cleans up itself.
        let mut alive: BTreeSet<String> = present.iter().chain(self.workers.keys()).cloned().collect();
        // So does the self-test, which may be running.
        alive.insert(node_agent_runtime::self_test::UID.to_owned());
        for sandbox in self.context.runtime.pods() {
            let uid = sandbox.spec.uid.clone();
            if alive.insert(uid) {
                let (pod, namespace) = (&sandbox.spec.name, &sandbox.spec.namespace);
                tracing::info!(pod, namespace, "stopping a pod that is not among this node's any more");
                self.want(stand_in(&sandbox), true);
            }
        }
        self.context.volume_manager.retain(&alive);
        self.context.devices.retain(|uid| alive.contains(uid));
        self.context.cni.retain(&alive);
        if let Err(error) = self.context.network.retain(&alive).await {
            tracing::warn!(%error, "cannot remove stale pod networks");
        }
        let Ok(folders) = std::fs::read_dir(self.context.config.pods_dir()) else { return };
        for folder in folders.flatten() {
            let uid = folder.file_name().to_string_lossy().into_owned();
            if alive.contains(&uid) {
                continue;
            }
            tracing::info!(uid, "removing the files of a pod that is not among this node's any more");
            if let Err(error) = self.context.volumes.tear_down(&uid, &folder.path()).await {
                tracing::warn!(%error, uid, "cannot remove the files of a pod that is gone");
            }
        }
    }
}

/// A pod object for a sandbox whose object is gone: enough to stop it in good order.
fn stand_in(sandbox: &SandboxStatus) -> Pod {
    let names: BTreeSet<&str> = sandbox.containers.iter().map(|record| record.name.as_str()).collect();
    let containers = names.into_iter().map(|name| Container { name: name.to_owned(), ..Container::default() });
    Pod {
        metadata: ObjectMeta {
            name: Some(sandbox.spec.name.clone()),
            namespace: Some(sandbox.spec.namespace.clone()),
            uid: Some(sandbox.spec.uid.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            containers: containers.collect(),
            host_network: Some(sandbox.spec.netns.is_none()),
            ..PodSpec::default()
        }),
        status: None,
    }
}
