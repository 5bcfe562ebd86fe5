//! Keeps one mirror pod in the API for each static pod, with its status. What happens to a mirror pod never reaches the pod.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use apimachinery::facts::pod::MIRROR;
use client::changes::Change;
use client::manifests::Problem;
use k8s_openapi::api::core::v1::{Node, Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Api;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::files::file_of;
use super::{Context, Pods, StaticPods, new_warnings, same_name, warn};
use crate::base::api_errors::{Unavailable as _, is_unauthorized};
use crate::pod::api::PodApi;
use crate::pod::{is_static, name, namespace, revision, status, uid};

/// How often the pods' statuses are compared with their mirrors', while there are any.
const INTERVAL: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(2);

/// The mirror pods that are bound to this node.
#[derive(Default)]
pub(super) struct Mirrors {
    /// `None` until a master has listed them.
    known: Mutex<Option<Pods>>,
    changed: Notify,
}

/// One request.
#[derive(Debug, PartialEq)]
enum Step {
    /// For this static pod.
    Create(Arc<Pod>),
    Report(Arc<Pod>, Arc<PodStatus>),
    Delete(Arc<Pod>),
}

impl Step {
    fn pod(&self) -> &Pod {
        let (Self::Create(pod) | Self::Report(pod, _) | Self::Delete(pod)) = self;
        pod
    }
}

fn mirrored_uid(pod: &Pod) -> Option<&str> {
    client::storage::annotation(&pod.metadata, MIRROR)
}

impl Mirrors {
    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }

    /// Returns what is left of the change for the pod manager.
    pub(super) fn take(&self, change: Change<Pod>) -> Option<Change<Pod>> {
        match change {
            Change::Reset(pods) => {
                let (mirrors, others): (Vec<_>, Vec<_>) = pods.into_iter().partition(|pod| mirrored_uid(pod).is_some());
                *self.known.lock() =
                    Some(mirrors.into_iter().map(|pod| (uid(&pod).to_owned(), Arc::new(pod))).collect_map());
                self.wake();
                Some(Change::Reset(others))
            }
            Change::Applied(pod) if mirrored_uid(&pod).is_some() => {
                self.remember(pod);
                self.wake();
                None
            }
            Change::Applied(pod) => Some(Change::Applied(pod)),
            // The manager ignores a pod that it does not run.
            Change::Deleted(pod) => {
                self.forget(&pod);
                Some(Change::Deleted(pod))
            }
        }
    }

    /// Responses and the watch may overtake each other.
    fn remember(&self, mirror: Pod) {
        let mut known = self.known.lock();
        let Some(known) = known.as_mut() else { return };
        if known.get(uid(&mirror)).is_none_or(|old| revision(old) < revision(&mirror)) {
            known.insert(uid(&mirror).to_owned(), Arc::new(mirror));
        }
    }

    fn forget(&self, mirror: &Pod) {
        if let Some(known) = self.known.lock().as_mut() {
            known.remove(uid(mirror));
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn keep(&self, context: &Context, pods: &StaticPods) {
        pods.loaded().await;
        let mut warnings = new_warnings(context);
        // By the pod's namespace and name: when to try again, and a master's refusal.
        let mut failures: BTreeMap<String, (Instant, Option<Problem>)> = BTreeMap::new();
        loop {
            let (wanted, mirrors) = (pods.wanted(), self.known.lock().clone());
            let Some(mirrors) = mirrors.filter(|mirrors| !mirrors.is_empty() || !wanted.is_empty()) else {
                self.changed.notified().await;
                continue;
            };
            let status_of = |uid: &str| context.table.by_uid(uid).map(|entry| (entry.pod, entry.status));
            let mut before = std::mem::take(&mut failures);
            for step in plan(&wanted, &mirrors, status_of) {
                let pod = step.pod();
                let place = format!("{}/{}", namespace(pod), name(pod));
                if let Some(failure) = before.remove(&place).filter(|(retry_at, _)| Instant::now() < *retry_at) {
                    failures.insert(place, failure);
                } else if let Some(Err(error)) = context.contact.unless_lost(self.carry_out(context, &step)).await {
                    let message = format!("cannot keep the mirror pod {place} up to date: {error}");
                    let is_refusal = !error.is_unavailable() && !is_unauthorized(&error);
                    let problem = is_refusal.then(|| Problem::new(file_of(pod), None, message));
                    failures.insert(place, (Instant::now() + RETRY, problem));
                }
            }
            let problems: Vec<Problem> = failures.values().filter_map(|(_, problem)| problem.clone()).collect();
            warn(context, &mut warnings, "MirrorPodFailed", &problems);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn carry_out(&self, context: &Context, step: &Step) -> Result<(), kube::Error> {
        let client = &context.config.client;
        let api = PodApi::new(client, step.pod());
        match step {
            Step::Create(pod) => {
                let node = Api::<Node>::all(client.clone()).get(&context.config.node_name).await?;
                let created = api.create(&mirror_of(pod, node)).await?;
                self.remember(created);
            }
            Step::Report(mirror, status) => {
                let Some(patch) = status_patch(mirror, status) else { return Ok(()) };
                match api.patch_status(patch).await {
                    Ok(patched) => self.acknowledge(patched, status),
                    Err(kube::Error::Api(answer)) if answer.code == 404 => self.forget(mirror),
                    Err(error) => return Err(error),
                }
            }
            Step::Delete(mirror) => match api.delete(uid(mirror)).await {
                Ok(()) => {}
                Err(kube::Error::Api(answer)) if matches!(answer.code, 404 | 409) => self.forget(mirror),
                Err(error) => return Err(error),
            },
        }
        Ok(())
    }

    /// Keeps the status as it was sent, which the API may spell differently. A mirror that has gone meanwhile stays gone.
    fn acknowledge(&self, patched: Pod, status: &PodStatus) {
        let mut known = self.known.lock();
        let old = known.as_mut().and_then(|known| known.get_mut(uid(&patched)));
        if let Some(old) = old.filter(|old| revision(old) <= revision(&patched)) {
            *old = Arc::new(Pod { status: Some(status.clone()), ..patched });
        }
    }
}

fn status_patch(mirror: &Pod, own: &PodStatus) -> Option<serde_json::Value> {
    status::patch(uid(mirror), mirror.status.as_ref().unwrap_or(&PodStatus::default()), own)
}

/// `status_of` gives a pod that has a worker, with its status. A replaced pod keeps its mirror until it has stopped.
fn plan(wanted: &Pods, mirrors: &Pods, status_of: impl Fn(&str) -> Option<(Arc<Pod>, Arc<PodStatus>)>) -> Vec<Step> {
    let mut steps = Vec::new();
    for mirror in mirrors.values() {
        let id = mirrored_uid(mirror).filter(|id| is_static(id)).unwrap_or_default();
        let running = status_of(id).filter(|(pod, _)| same_name(pod, mirror));
        let is_wanted = wanted.get(id).is_some_and(|pod| same_name(pod, mirror));
        if mirror.metadata.deletion_timestamp.is_some() || (running.is_none() && !is_wanted) {
            // After that, only a finalizer can hold it.
            if mirror.metadata.deletion_grace_period_seconds != Some(0) {
                steps.push(Step::Delete(mirror.clone()));
            }
        } else if let Some((_, status)) = running.filter(|(_, status)| status_patch(mirror, status).is_some()) {
            steps.push(Step::Report(mirror.clone(), status));
        }
    }
    for (id, pod) in wanted {
        if status_of(id).is_some() && !mirrors.values().any(|mirror| same_name(pod, mirror)) {
            steps.push(Step::Create(pod.clone()));
        }
    }
    steps
}

fn mirror_of(pod: &Pod, node: Node) -> Pod {
    let mut mirror = Pod { status: None, ..pod.clone() };
    let (metadata, seen) = (&mut mirror.metadata, apimachinery::clock::now().to_string());
    let own = [(MIRROR, metadata.uid.take().unwrap_or_default()), ("kubernetes.io/config.seen", seen)];
    metadata.annotations.get_or_insert_default().extend(own.map(|(key, value)| (key.to_owned(), value)));
    metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.metadata.name.unwrap_or_default(),
        uid: node.metadata.uid.unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: None,
    }]);
    mirror
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef";

    fn pod(metadata: &Value) -> Arc<Pod> {
        Arc::new(serde_json::from_value(json!({ "metadata": metadata })).unwrap())
    }

    #[test]
    fn a_mirror_follows_its_pod_and_no_other_gets_its_status() {
        let own = pod(&json!({ "name": "web-w1", "uid": ID }));
        let status = Arc::new(PodStatus { phase: Some("Running".to_owned()), ..PodStatus::default() });
        let wanted = Pods::from([(ID.to_owned(), own.clone())]);
        let runs = |id: &str| (id == ID).then(|| (own.clone(), status.clone()));
        let known = |mirror: &Arc<Pod>| Pods::from([("m".to_owned(), mirror.clone())]);
        let mirror = |name: &str, id: &str| pod(&json!({ "name": name, "uid": "m", "annotations": { MIRROR: id } }));

        assert_eq!(plan(&wanted, &Pods::new(), runs), [Step::Create(own.clone())]);
        let (good, old, foreign) = (mirror("web-w1", ID), mirror("web-w1", "old"), mirror("spy", ID));
        assert_eq!(plan(&wanted, &known(&good), runs), [Step::Report(good.clone(), status.clone())]);
        assert!(plan(&wanted, &known(&good), |_| None).is_empty(), "the agent has only just started");
        assert_eq!(plan(&Pods::new(), &known(&good), |_| None), [Step::Delete(good.clone())]);
        assert_eq!(plan(&wanted, &known(&old), runs), [Step::Delete(old.clone())]);
        assert_eq!(plan(&wanted, &known(&foreign), runs), [Step::Delete(foreign.clone()), Step::Create(own.clone())]);
    }
}
