//! Graceful node shutdown: terminates all pods before the machine powers off, whether or not a master responds.
//!
//! It runs after the workers have stopped, so nothing restarts. The pods stay bound to the node, and after the next boot
//! their restart policy applies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use node_agent_runtime::runtime::{ContainerState, ContainerStatus, SandboxStatus};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::Context;
use crate::pod::api::PodApi;
use crate::pod::events::PodEvents;
use crate::pod::lifecycle::{self, GRACE_MIN, Place};
use crate::pod::{all_containers, container, containers, grace_seconds, is_critical, priority, status, stop_rank};
use crate::volumes::{declared, is_managed};

/// The only master may be shutting down too.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The node's and the pods' conditions say this.
pub(crate) const MESSAGE: &str = "the node is shutting down";

/// Pods stop in this order (decision 127). A served volume is one that a pod may provide, as Longhorn's engines do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Regular,
    /// Pods that have a served volume, and are critical or may serve another.
    LateUsers,
    /// Pods that may serve a volume.
    Providers,
    Critical,
}

/// Terminates all pods. A served volume is flushed and unmounted after its last user, while its provider still runs.
pub(crate) async fn stop_pods(context: &Context) {
    let sandboxes = context.runtime.pods();
    tracing::info!(pods = sandboxes.len(), "the machine is shutting down: terminating all pods");
    // Of a pod that this agent has not read from the API yet, only the containers and their stop signals are known.
    let pod_of = |uid: &str| context.table.by_uid(uid).map_or_default(|entry| entry.pod);
    let mut volumes = context.volume_manager.begin_shutdown();
    let users: BTreeSet<String> = volumes.values().flatten().cloned().collect();
    let lowest_user = users.iter().map(|uid| priority(&pod_of(uid))).min();
    let mut stages = BTreeMap::<Stage, Vec<(Arc<Pod>, SandboxStatus)>>::from([(Stage::Regular, Vec::new())]);
    for sandbox in sandboxes {
        let pod = pod_of(&sandbox.spec.uid);
        stages.entry(stage(&pod, users.contains(&sandbox.spec.uid), lowest_user)).or_default().push((pod, sandbox));
    }
    let mut budget = Budget::new(context.config.options.service.shutdown_grace_period);
    while let Some((stage, pods)) = stages.pop_first() {
        let (began, limit) = (Instant::now(), budget.limit(stage, stages.len()));
        join_all(pods.iter().map(|(pod, sandbox)| stop_pod(context, pod, sandbox, limit))).await;
        budget.spend(began.elapsed().min(limit));
        let running: BTreeSet<String> = stages.values().flatten().map(|(_, it)| it.spec.uid.clone()).collect();
        let unused = volumes.extract_if(.., |_, users| users.is_disjoint(&running)).map(|(staging, _)| staging);
        let unused = Vec::from_iter(unused);
        context.volume_manager.flush_and_unmount(&unused).await;
    }
}

/// `lowest_user` is the lowest priority of the pods that have a served volume, if there are any.
fn stage(pod: &Pod, is_user: bool, lowest_user: Option<i32>) -> Stage {
    // No field says that a pod serves volumes, but one that does needs the node's devices or a place for the data.
    let keeps_data = declared(pod).iter().any(|volume| volume.host_path.is_some() || is_managed(volume));
    let may_serve = |lowest| pod.spec.is_none() || is_privileged(pod) || keeps_data || priority(pod) > lowest;
    match is_user {
        true if is_critical(pod) || is_privileged(pod) => Stage::LateUsers,
        false if is_critical(pod) => Stage::Critical,
        false if lowest_user.is_some_and(may_serve) => Stage::Providers,
        _ => Stage::Regular,
    }
}

fn is_privileged(pod: &Pod) -> bool {
    let mut all = all_containers(pod);
    all.any(|container| container.security_context.as_ref().is_some_and(|it| it.privileged == Some(true)))
}

/// All stages together get two grace periods, which is what the agent asks systemd for.
struct Budget {
    period: Duration,
    left: Duration,
}

impl Budget {
    fn new(period: Duration) -> Self {
        Self { period, left: period * 2 }
    }

    /// The longest grace period in a stage that `later` others follow. The first gets a whole period, and the others share the rest.
    fn limit(&self, stage: Stage, later: usize) -> Duration {
        let shares = if stage == Stage::Regular { 1 } else { u32::try_from(later + 1).unwrap_or(u32::MAX) };
        self.period.min(self.left / shares)
    }

    fn spend(&mut self, time: Duration) {
        self.left = self.left.saturating_sub(time);
    }
}

async fn stop_pod(context: &Context, pod: &Pod, sandbox: &SandboxStatus, limit: Duration) {
    let running: Vec<&ContainerStatus> = sandbox.containers.iter().filter(|record| record.is_running()).collect();
    if running.is_empty() {
        return;
    }
    report_unready(context, pod).await;
    let deadline = Instant::now() + grace(pod).min(limit);
    let termination = Termination {
        context,
        pod,
        uid: &sandbox.spec.uid,
        deadline,
        ranks: watch::Sender::new(running.iter().map(|record| stop_rank(pod, &record.name)).collect()),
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
    let patch = json!({ "metadata": { "uid": uid }, "status": { "conditions": conditions } });
    let api = PodApi::new(&context.config.client, pod);
    let result = tokio::time::timeout(REPORT_TIMEOUT, api.patch_status(patch)).await;
    if !matches!(result, Ok(Ok(_))) {
        tracing::debug!(?result, pod = uid, "cannot report that a pod is stopping");
    }
}

fn grace(pod: &Pod) -> Duration {
    let seconds = pod.metadata.deletion_grace_period_seconds.unwrap_or(grace_seconds(pod));
    Duration::from_secs(seconds.max(1).unsigned_abs())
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
        let (runtime, rank) = (&self.context.runtime, stop_rank(self.pod, &record.name));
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
        let address = self.context.address(self.pod);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::CRITICAL_PRIORITY;
    use crate::pod::fixture::pod;

    #[test]
    fn possible_providers_wait_only_on_a_node_with_served_volumes() {
        use Stage::{Critical, LateUsers, Providers, Regular};
        let privileged = json!([{ "name": "a", "securityContext": { "privileged": true } }]);
        let claim = json!([{ "name": "a", "persistentVolumeClaim": { "claimName": "a" } }]);
        // Without any user on the node, beside a user, and as a user.
        for (spec, expected) in [
            (json!({ "volumes": [{ "name": "a", "emptyDir": {} }] }), [Regular; 3]),
            (json!({ "volumes": [{ "name": "a", "hostPath": { "path": "/a" } }] }), [Regular, Providers, Regular]),
            (json!({ "volumes": claim }), [Regular, Providers, Regular]),
            (json!({ "priority": 1_000_000_000 }), [Regular, Providers, Regular]),
            (json!({ "containers": privileged }), [Regular, Providers, LateUsers]),
            (json!({ "priority": CRITICAL_PRIORITY }), [Critical, Critical, LateUsers]),
            (json!(null), [Regular, Providers, Regular]),
        ] {
            let pod = pod(spec.clone());
            let stages = [stage(&pod, false, None), stage(&pod, false, Some(0)), stage(&pod, true, Some(0))];
            assert_eq!(stages, expected, "{spec}");
        }
    }

    #[test]
    fn the_stages_share_two_grace_periods() {
        let limits = |stages: &[Stage], needed: u64| {
            let mut budget = Budget::new(Duration::from_secs(90));
            Vec::from_iter(stages.iter().zip((0..stages.len()).rev()).map(|(stage, later)| {
                let limit = budget.limit(*stage, later);
                budget.spend(limit.min(Duration::from_secs(needed)));
                limit.as_secs()
            }))
        };
        let all = [Stage::Regular, Stage::LateUsers, Stage::Providers, Stage::Critical];
        assert_eq!(limits(&[Stage::Regular, Stage::Critical], 600), [90, 90]);
        assert_eq!(limits(&all, 600), [90, 30, 30, 30]);
        assert_eq!(limits(&all, 30), [90, 50, 60, 90]);
    }
}
