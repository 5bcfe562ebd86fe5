//! Waits until the API no longer shows the state from before a fault, so that no check is judged on that.
//!
//! A node reports its pods some time after it has booted, and the controllers count them later still.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use apimachinery::view::{UnstructuredList, View as _, apps::v1};
use tokio::time::timeout;

use super::{Driver, PAUSE, RECOVERY_TIMEOUT};
use crate::{
    api::{get, retry},
    faults::pods::Pod,
};

/// Without a quorum, a master may not respond.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// What faults have ended.
#[derive(Default)]
pub(super) struct Ended {
    /// The IDs of containers.
    containers: BTreeSet<String>,
    /// The namespaces of the pods that were hit.
    namespaces: BTreeSet<String>,
}

impl Driver<'_> {
    /// Notes that these containers of the pod have ended. Without any, only its workload's counts may be outdated.
    pub(super) fn note_ended(&self, pod: &Pod, containers: Vec<String>) {
        let ended = &mut self.done.lock().ended;
        ended.containers.extend(containers);
        ended.namespaces.insert(pod.namespace().to_owned());
    }

    /// Notes all containers of hosts that are about to lose power. The run's own clients do not go by any status.
    pub(super) async fn note_containers_on(&self, hosts: &[String]) {
        let scenario = &self.plan.scenario;
        if scenario.checks.is_empty() && scenario.workload.is_none() && scenario.promises {
            return;
        }
        if let Ok(Ok(pods)) = timeout(LIST_TIMEOUT, Pod::list(&self.session.kube, None)).await {
            for pod in pods.iter().filter(|pod| hosts.iter().any(|host| host == pod.host())) {
                self.note_ended(pod, pod.running_ids(&[]));
            }
        }
    }

    /// False if that takes too long.
    pub(super) async fn await_statuses(&self) -> bool {
        let ended = std::mem::take(&mut self.done.lock().ended);
        let are_current = async || {
            for namespace in &ended.namespaces {
                timeout(LIST_TIMEOUT, check(&self.session.kube, namespace, &ended.containers)).await??;
            }
            Ok(())
        };
        let Some(Err(why)) = self.stop.run_until_cancelled(retry(RECOVERY_TIMEOUT, PAUSE, are_current)).await else {
            return true;
        };
        self.say(&format!("          {why:#}"));
        false
    }
}

/// Fails while a pod reports an ended container as running, or a workload counts more ready pods than it has.
async fn check(kube: &kube::Client, namespace: &str, ended: &BTreeSet<String>) -> Result<()> {
    let pods = Pod::list(kube, Some(namespace)).await?;
    for pod in &pods {
        ensure!(
            pod.running_ids(&[]).iter().all(|id| !ended.contains(id)),
            "{} still has its status from before",
            pod.name()
        );
    }

    for resource in ["deployments", "statefulsets", "daemonsets"] {
        let list = get(kube, &format!("/apis/apps/v1/namespaces/{namespace}/{resource}")).await?;
        for workload in UnstructuredList::of(&list).items().iter().filter_map(|item| item.as_json()) {
            // The three kinds have the same selector. Its expressions could only make the count smaller.
            let deployment = v1::Deployment::of(workload);
            let labels = deployment.spec().selector().match_labels();
            let is_own =
                |pod: &&Pod| labels.iter().all(|(key, value)| pod.view().metadata().labels().get(key) == Some(value));
            let counts = |pod: &&Pod| pod.has_condition("Ready") && !(pod.is_deleted() && resource == "deployments");

            let ready = i64::try_from(pods.iter().filter(is_own).filter(counts).count())?;
            let reported =
                deployment.status().ready_replicas().max(v1::DaemonSet::of(workload).status().number_ready());
            ensure!(reported <= ready, "{resource}/{} still counts its pods from before", deployment.metadata().name());
        }
    }
    Ok(())
}
