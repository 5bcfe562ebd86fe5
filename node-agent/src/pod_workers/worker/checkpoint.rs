//! A pod's part of the checkpoint, and which pods may start from it.

use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodStatus, Secret};
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::Api;
use node_agent_runtime::runtime::SandboxState;
use serde::de::IgnoredAny;

use super::report::Reported;
use super::{Desired, Worker};
use crate::pod::{admission, containers, init_containers, namespace, status};
use crate::pod_workers::Context;
use crate::volumes;

/// `"true"` or `"false"`: whether the pod may start before a master has confirmed that it is still this node's.
const ANNOTATION: &str = "kontiki.io/start-without-masters";
/// The controllers for which one pod too many does no harm. Any other may rely on a pod's identity, as a StatefulSet does.
const INTERCHANGEABLE: [&str; 3] = ["ReplicaSet", "ReplicationController", "DaemonSet"];
/// The entry with a status that the API has not taken.
const UNREPORTED: &str = "status";

/// What a worker knows of its pod's record.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// The pod's object has been recorded.
    has_pod: bool,
    has_unreported_status: bool,
    /// The pod comes from the checkpoint, and starts only once a master has listed it.
    pub(super) is_held: bool,
    /// It runs already, and what it refers to has not been recorded.
    pub(super) lacks_references: bool,
}

/// Reads what an earlier agent has recorded. Returns the status to go on from, if that is newer than the API's.
pub(super) async fn open(context: &Context, desired: &Desired) -> (Record, Option<PodStatus>) {
    let (pod, uid) = (&*desired.pod, crate::pod::uid(&desired.pod));
    let runs = context.runtime.pod(uid).is_some_and(|sandbox| sandbox.state == SandboxState::Ready);
    if !context.checkpoint.had_pod(uid) {
        return (Record { lacks_references: runs, ..Record::default() }, None);
    }
    let mut record = Record::default();
    // A pod that has kept its sandbox has never been gone, so nobody can have taken it for dead.
    if desired.is_recalled
        && !runs
        && let Some(why) = reason_to_hold(context, pod).await
    {
        let (name, namespace) = (crate::pod::name(pod), namespace(pod));
        tracing::warn!(pod = name, namespace, why, "this pod starts only when a master responds");
        record.is_held = true;
    }
    let unreported: Option<PodStatus> = context.checkpoint.get(uid, UNREPORTED).await;
    record.has_unreported_status = unreported.is_some();
    (record, unreported.filter(|own| pod.status.as_ref().is_none_or(|reported| is_newer(own, reported))))
}

/// The agent may have crashed between a report and the removal of the entry.
fn is_newer(own: &PodStatus, reported: &PodStatus) -> bool {
    let restarts = |status: &PodStatus| -> i64 {
        let all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
        all.map(|container| i64::from(container.restart_count)).sum()
    };
    !status::is_final(reported) && restarts(own) >= restarts(reported)
}

/// A fenced pod is held by its fence.
async fn reason_to_hold(context: &Context, pod: &Pod) -> Option<String> {
    for volume in volumes::in_use(pod).filter(|volume| volumes::is_managed(volume)) {
        let entry = volumes::source_entry(pod, volume);
        if context.checkpoint.get::<IgnoredAny>(crate::pod::uid(pod), &entry).await.is_none() {
            return Some(format!("its volume {:?} may be in use on another node", volume.name));
        }
    }
    let mut owners = pod.metadata.owner_references.iter().flatten();
    match annotation(pod) {
        Some("true") => None,
        Some(_) => Some(format!("its annotation {ANNOTATION} is not \"true\"")),
        None => owners
            .find(|owner| owner.controller == Some(true) && !INTERCHANGEABLE.contains(&owner.kind.as_str()))
            .map(|owner| format!("its {} may have replaced it on another node", owner.kind)),
    }
}

fn annotation(pod: &Pod) -> Option<&str> {
    pod.metadata.annotations.as_ref()?.get(ANNOTATION).map(String::as_str)
}

impl Worker {
    /// Records the pod's object, if it is new. Called before `self.seen` is updated.
    pub(super) fn record_pod(&mut self, desired: &Desired) {
        self.record.is_held &= desired.is_recalled;
        if desired.gone {
            return self.context.checkpoint.forget_pod(&self.uid);
        }
        let is_first = !std::mem::replace(&mut self.record.has_pod, true);
        if !is_first && std::sync::Arc::ptr_eq(&self.seen, &desired.pod) {
            return;
        }
        self.context.checkpoint.put_pod(&desired.pod);
        let value = annotation(&desired.pod);
        if (is_first || value != annotation(&self.seen)) && !matches!(value, None | Some("true" | "false")) {
            let message =
                format!("The annotation {ANNOTATION} must be \"true\" or \"false\"; it is taken as \"false\"");
            self.events.warn("InvalidAnnotation", message);
        }
    }

    /// Keeps a status that the API has not taken: without it, a pod that has finished would run again after a restart.
    pub(super) fn record_status(&mut self, reported: Option<Reported>) {
        match reported {
            Some(Reported::Refused) => {
                self.record.has_unreported_status = true;
                self.context.checkpoint.put(&self.uid, UNREPORTED, &self.status);
            }
            Some(Reported::Accepted) if std::mem::take(&mut self.record.has_unreported_status) => {
                self.context.checkpoint.remove(&self.uid, UNREPORTED);
            }
            Some(Reported::Accepted) | None => {}
        }
    }

    /// Reads what a start would, apart from volumes, so that it is in the checkpoint.
    pub(super) async fn record_references(&self, pod: &Pod) {
        for container in init_containers(pod).iter().chain(containers(pod)) {
            self.sources(pod, container).await.ok();
        }
        self.pull_secrets(pod).await;
        admission::unknown_handler(pod, |name| self.runtime_class(name)).await;
    }

    pub(super) async fn runtime_class(&self, name: String) -> Result<RuntimeClass, kube::Error> {
        let api: Api<RuntimeClass> = Api::all(self.context.config.client.clone());
        self.context.checkpoint.remember(&self.uid, "runtime-class", api.get(&name)).await
    }

    /// A ConfigMap of the pod's namespace; the last one read while no master responds.
    pub(super) async fn config_map(&self, pod: &Pod, name: &str) -> Result<Option<ConfigMap>, kube::Error> {
        let api: Api<ConfigMap> = Api::namespaced(self.context.config.client.clone(), namespace(pod));
        self.context.checkpoint.remember(&self.uid, &format!("config-map/{name}"), api.get_opt(name)).await
    }

    /// As [`Self::config_map`].
    pub(super) async fn secret(&self, pod: &Pod, name: &str) -> Result<Option<Secret>, kube::Error> {
        let api: Api<Secret> = Api::namespaced(self.context.config.client.clone(), namespace(pod));
        self.context.checkpoint.remember(&self.uid, &format!("secret/{name}"), api.get_opt(name)).await
    }
}
