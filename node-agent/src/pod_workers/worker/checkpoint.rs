//! A pod's part of the checkpoint, and which pods may start from it.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodStatus, Secret};
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::Api;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use super::report::Reported;
use super::{Desired, Worker};
use crate::base::runtime_handlers::Handler;
use crate::node::Context;
use crate::pod::{Rejection, admission, all_containers, namespace, status};
use crate::volumes;

/// `"true"` or `"false"`: whether the pod may start before a master has confirmed that it is still this node's.
const ANNOTATION: &str = "kontiki.io/start-without-masters";
/// The controllers for which one pod too many does no harm. Any other may rely on a pod's identity, as a StatefulSet does.
const INTERCHANGEABLE: [&str; 3] = ["ReplicaSet", "ReplicationController", "DaemonSet"];
/// The entry with a status that the API has not taken.
const UNREPORTED: &str = "status";
/// How old the recorded objects behind a pod's variables may get.
const REFERENCES_INTERVAL: Duration = Duration::from_mins(10);
/// The pods' refreshes after an outage are spread over 256 of these, so that they do not all hit the first master.
const REFRESH_SLOT: Duration = Duration::from_millis(20);

/// What a worker knows of its pod's record.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// The pod's object has been recorded.
    has_pod: bool,
    has_unreported_status: bool,
    /// The recorded status of a static pod, which has no other place.
    static_status: Option<Box<PodStatus>>,
    /// The pod comes from the checkpoint, and starts only once a master has listed it.
    pub(super) is_held: bool,
    /// When the objects behind its variables are to be read again; at once if it runs already and has no record.
    pub(super) references_at: Option<Instant>,
    /// Its volumes have gone without a refresh, for lack of a master. Its tokens may have expired.
    pub(super) is_outdated: bool,
}

/// Reads what an earlier agent has recorded. Returns the status to go on from, if that is newer than the API's.
pub(super) async fn open(context: &Context, desired: &Desired) -> (Record, Option<PodStatus>) {
    let (pod, uid) = (&*desired.pod, crate::pod::uid(&desired.pod));
    let runs = context.has_ready_sandbox(uid);
    if !context.checkpoint.had_pod(uid) {
        return (Record { references_at: runs.then(Instant::now), ..Record::default() }, None);
    }
    let mut record = Record { is_outdated: desired.is_recalled, ..Record::default() };
    // A pod that has kept its sandbox has never been gone, so nobody can have taken it for dead.
    if desired.is_recalled
        && !runs
        && let Some(why) = reason_to_hold(context, pod).await
    {
        tracing::warn!(why, "this pod starts only when a master responds");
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
        let is_first = !self.record.has_pod;
        // A pod gets its sandbox only when the policies that apply to it have been read, and so recorded.
        let may_begin = || self.context.checkpoint.had_pod(&self.uid) || self.context.runtime.pod(&self.uid).is_some();
        let is_due = if is_first { may_begin() } else { !std::sync::Arc::ptr_eq(&self.seen, &desired.pod) };
        if !is_due {
            return;
        }
        self.record.has_pod = true;
        self.context.checkpoint.put_pod(&desired.pod);
        let value = annotation(&desired.pod);
        if (is_first || value != annotation(&self.seen)) && !matches!(value, None | Some("true" | "false")) {
            let message =
                format!("The annotation {ANNOTATION} must be \"true\" or \"false\"; it is taken as \"false\"");
            self.events.warn("InvalidAnnotation", message);
        }
    }

    /// Keeps a status that the recorded object may lack: without it, a pod that has finished would run again after a restart.
    pub(super) fn record_status(&mut self, reported: Option<Reported>) {
        if crate::pod::is_static(&self.uid) {
            // A rejection does not last, since the next agent may have other rules.
            let lasts = !self.memory.rejected && !self.desired.borrow().gone;
            if lasts && self.record.static_status.as_deref() != Some(&self.status) {
                self.context.checkpoint.put(&self.uid, UNREPORTED, &self.status);
                self.record.static_status = Some(Box::new(self.status.clone()));
            }
            return;
        }
        let ends_unseen = status::is_final(&self.status) && !self.seen.status.as_ref().is_some_and(status::is_final);
        if reported == Some(Reported::Refused) || ends_unseen {
            self.record.has_unreported_status = true;
            self.context.checkpoint.put(&self.uid, UNREPORTED, &self.status);
        } else if reported.is_some() && std::mem::take(&mut self.record.has_unreported_status) {
            self.context.checkpoint.remove(&self.uid, UNREPORTED);
        }
    }

    /// Called when a master responds again.
    pub(super) fn refresh_soon(&mut self) {
        let slot = self.uid.bytes().fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
        self.refresh_at = Instant::now() + REFRESH_SLOT * u32::from(slot);
        (self.record.is_outdated, self.record.references_at) = (false, Some(Instant::now()));
    }

    /// Reads what a start would, apart from volumes, if that is due. A reboot then brings no long outdated Secret back.
    pub(super) async fn record_references(&mut self, pod: &Pod) {
        let (now, next) = (Instant::now(), Instant::now() + REFERENCES_INTERVAL);
        if now < *self.record.references_at.get_or_insert(next) {
            return;
        }
        self.record.references_at = Some(next);
        for container in all_containers(pod) {
            self.sources(pod, container).await.ok();
        }
        self.pull_secrets(pod).await;
        self.runtime_handler(pod).await.ok();
    }

    pub(super) async fn runtime_handler(&self, pod: &Pod) -> Result<Handler, Rejection> {
        admission::handler(pod, &self.context.config.options.security.oci_runtime, |name| self.runtime_class(name))
            .await
    }

    async fn runtime_class(&self, name: String) -> Result<RuntimeClass, kube::Error> {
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
