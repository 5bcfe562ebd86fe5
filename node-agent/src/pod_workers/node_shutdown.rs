//! Graceful node shutdown: terminates all pods before the machine powers off, whether or not a master responds.
//!
//! It runs after the workers have stopped, so nothing restarts. The pods stay bound to the node, and after the next boot
//! their restart policy applies.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{Patch, PatchParams};
use node_agent_runtime::runtime::{ContainerState, ContainerStatus, SandboxStatus};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::context::Context;
use crate::pod::events::PodEvents;
use crate::pod::lifecycle::{self, GRACE_MIN, Place};
use crate::pod::{container, containers, init_containers, is_host_network, is_sidecar, status};

/// Pods of at least this priority (system-cluster-critical) stop after the others.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
const DEFAULT_GRACE_SECONDS: i64 = 30;
/// The only master may be shutting down too.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The node's and the pods' conditions say this.
pub(crate) const MESSAGE: &str = "the node is shutting down";

/// Terminates all pods, the critical ones last.
pub(crate) async fn stop_pods(context: &Context) {
    let sandboxes = context.runtime.pods();
    tracing::info!(pods = sandboxes.len(), "the machine is shutting down: terminating all pods");
    // Of a pod that this agent has not read from the API yet, only the containers and their stop signals are known.
    let pod_of = |uid: &str| context.table.by_uid(uid).map(|entry| entry.pod).unwrap_or_default();
    let pods = sandboxes.into_iter().map(|sandbox| (pod_of(&sandbox.spec.uid), sandbox));
    let (critical, regular): (Vec<(Arc<Pod>, SandboxStatus)>, Vec<_>) = pods.partition(|(pod, _)| is_critical(pod));
    for group in [regular, critical] {
        join_all(group.iter().map(|(pod, sandbox)| stop_pod(context, pod, sandbox))).await;
    }
}

fn is_critical(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.priority).is_some_and(|priority| priority >= CRITICAL_PRIORITY)
        || crate::pod::is_static(crate::pod::uid(pod))
}

async fn stop_pod(context: &Context, pod: &Pod, sandbox: &SandboxStatus) {
    let is_running = |record: &&ContainerStatus| matches!(record.state, ContainerState::Running { .. });
    let running: Vec<&ContainerStatus> = sandbox.containers.iter().filter(is_running).collect();
    if running.is_empty() {
        return;
    }
    report_unready(context, pod).await;
    let deadline = Instant::now() + grace(pod).min(context.options.service.shutdown_grace_period);
    let termination = Termination {
        context,
        pod,
        uid: &sandbox.spec.uid,
        deadline,
        ranks: watch::Sender::new(running.iter().map(|record| rank(pod, &record.name)).collect()),
    };
    join_all(running.into_iter().map(|record| termination.stop(record))).await;
}

/// Takes the pod out of its Services before it stops serving.
async fn report_unready(context: &Context, pod: &Pod) {
    let Some(uid) = &pod.metadata.uid else { return };
    // The neighbours learn it from the table, also without a master.
    if let Some(entry) = context.table.by_uid(uid) {
        let mut status = Arc::unwrap_or_clone(entry.status);
        let ready = status.conditions.iter_mut().flatten().filter(|condition| condition.type_ == "Ready");
        ready.for_each(|condition| "False".clone_into(&mut condition.status));
        context.table.set(entry.pod, status);
    }
    let now = status::seconds(apimachinery::clock::now()).to_string();
    let conditions = ["Ready", "ContainersReady"].map(|kind| {
        json!({ "type": kind, "status": "False", "reason": "NodeShutdown", "message": MESSAGE, "lastTransitionTime": now })
    });
    let patch = Patch::Strategic(json!({ "metadata": { "uid": uid }, "status": { "conditions": conditions } }));
    let pods: Api<Pod> = Api::namespaced(context.config.client.clone(), crate::pod::namespace(pod));
    let parameters = PatchParams::default();
    let result =
        tokio::time::timeout(REPORT_TIMEOUT, pods.patch_status(crate::pod::name(pod), &parameters, &patch)).await;
    if !matches!(result, Ok(Ok(_))) {
        tracing::debug!(?result, pod = uid, "cannot report that a pod is stopping");
    }
}

fn grace(pod: &Pod) -> Duration {
    let own = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    let seconds = pod.metadata.deletion_grace_period_seconds.or(own).unwrap_or(DEFAULT_GRACE_SECONDS);
    Duration::from_secs(seconds.max(1).unsigned_abs())
}

/// The highest rank stops first: sidecars follow the other containers, in reverse start order.
fn rank(pod: &Pod, name: &str) -> usize {
    init_containers(pod).iter().position(|init| init.name == name && is_sidecar(init)).unwrap_or(usize::MAX)
}

/// Whether exit code 0 would mean that the container has done its work.
fn runs_to_completion(pod: &Pod, name: &str) -> bool {
    let Some(spec) = &pod.spec else { return true };
    let own = containers(pod).iter().find(|container| container.name == name);
    own.is_some_and(|own| own.restart_policy.as_ref().or(spec.restart_policy.as_ref()).is_some_and(|it| it != "Always"))
}

/// The termination of one pod.
struct Termination<'a> {
    context: &'a Context,
    pod: &'a Pod,
    uid: &'a str,
    deadline: Instant,
    /// The ranks of the containers that still run.
    ranks: watch::Sender<Vec<usize>>,
}

impl Termination<'_> {
    /// Runs the container's hook, waits for its turn, and stops it.
    async fn stop(&self, record: &ContainerStatus) {
        let (runtime, rank) = (&self.context.runtime, rank(self.pod, &record.name));
        self.pre_stop(record).await;
        let mut ranks = self.ranks.subscribe();
        let turn = async { ranks.wait_for(|ranks| ranks.iter().all(|other| *other <= rank)).await.is_ok() };
        tokio::time::timeout_at(self.deadline, turn).await.ok();
        let has_ended = runtime.pod(self.uid).is_some_and(|sandbox| {
            sandbox.containers.iter().any(|it| it.id == record.id && matches!(it.state, ContainerState::Exited(_)))
        });
        let result = match runtime.stop_container(self.uid, &record.id, self.remaining().max(GRACE_MIN)).await {
            // An interrupted Job has not succeeded. Without the record, the run counts as lost in the reboot.
            Ok(exit) if exit.code == 0 && !has_ended && runs_to_completion(self.pod, &record.name) => {
                runtime.remove_container(self.uid, &record.id).await
            }
            result => result.map(drop),
        };
        if let Err(error) = result {
            tracing::warn!(%error, pod = self.uid, container = record.name, "cannot stop a container");
        }
        self.ranks.send_modify(|ranks| {
            if let Some(index) = ranks.iter().position(|other| *other == rank) {
                ranks.swap_remove(index);
            }
        });
    }

    async fn pre_stop(&self, record: &ContainerStatus) {
        let Some(container) = container(self.pod, &record.name) else { return };
        let events = PodEvents::new(self.context.recorder.clone(), self.pod);
        events.tell_of(&record.name, "Killing", format!("Stopping container {}: {MESSAGE}", record.name));
        let Some(hook) = lifecycle::pre_stop(container) else { return };
        let address = match is_host_network(self.pod) {
            true => Some(self.context.config.node_ip),
            false => self.context.network.addresses(self.uid).and_then(|all| all.first().copied()),
        };
        let place = Place::new(&self.context.runtime, self.pod, container, &record.id, address);
        if let Err(why) = place.run(hook, self.remaining()).await {
            tracing::warn!(why, pod = self.uid, container = record.name, "a preStop hook failed");
            events.warn_of(&record.name, "FailedPreStopHook", format!("PreStopHook failed: {why}"));
        }
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}
