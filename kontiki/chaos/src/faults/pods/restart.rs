//! The rolling restart of the workloads that pods belong to.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result, bail};
use apimachinery::view::{Unstructured, View as _, apps::v1};
use serde_json::Value;

use super::Pod;
use crate::api::{get, patch, restart_patch, retry, until};

/// How long a rollout or a drain may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_millis(100);

/// Restarts the victims' Deployments, StatefulSets and DaemonSets as kubectl does, and returns their paths.
pub(super) async fn begin(kube: &kube::Client, victims: &[Pod]) -> Result<Vec<String>> {
    let mut paths = BTreeSet::new();
    for pod in victims {
        paths.insert(workload_of(kube, pod).await?);
    }
    for path in &paths {
        let workload = until(async || get(kube, path).await).await?;
        anyhow::ensure!(!v1::Deployment::of(&workload).spec().paused(), "{} is paused: resume it first", short(path));
    }

    let restart = restart_patch();
    for path in &paths {
        until(async || patch(kube, path, &restart).await)
            .await
            .with_context(|| format!("cannot restart {}", short(path)))?;
    }
    Ok(Vec::from_iter(paths))
}

async fn workload_of(kube: &kube::Client, pod: &Pod) -> Result<String> {
    let path = |resource: &str, name: &str| format!("/apis/apps/v1/namespaces/{}/{resource}/{name}", pod.namespace());
    let workload = match pod.controller() {
        Some(("StatefulSet", name)) => Some(path("statefulsets", name)),
        Some(("DaemonSet", name)) => Some(path("daemonsets", name)),
        Some(("ReplicaSet", name)) => {
            let replica_set = until(async || get(kube, &path("replicasets", name)).await).await?;
            let owners = Unstructured::of(&replica_set).metadata().owner_references();
            let owner = owners.iter().find(|owner| owner.kind() == "Deployment");
            let owner = owner.with_context(|| format!("{} has no Deployment: use pod-kill", pod.name()))?;
            Some(path("deployments", owner.name()))
        }
        _ => None,
    };
    workload.with_context(|| format!("{} has no Deployment, StatefulSet or DaemonSet: use pod-kill", pod.name()))
}

/// Waits until the rollouts have finished, and every victim is gone.
pub(super) async fn finish(kube: &kube::Client, workloads: &[String], victims: &[Pod]) -> Result<String> {
    let finished = retry(TIMEOUT, PAUSE, async || has_finished(kube, workloads, victims).await).await;
    finished.with_context(|| format!("the restart did not finish within {} s", TIMEOUT.as_secs()))?;

    Ok(format!("all pods of {} were replaced", Vec::from_iter(workloads.iter().map(|path| short(path))).join(", ")))
}

async fn has_finished(kube: &kube::Client, workloads: &[String], victims: &[Pod]) -> Result<()> {
    for path in workloads {
        anyhow::ensure!(is_rolled_out(&get(kube, path).await?), "{} is not rolled out", short(path));
    }
    for namespace in BTreeSet::from_iter(victims.iter().map(Pod::namespace)) {
        let present = Pod::list(kube, Some(namespace)).await?;
        if let Some(pod) = present.iter().find(|pod| victims.iter().any(|victim| victim.uid() == pod.uid())) {
            bail!("{} is still there", pod.name());
        }
    }
    Ok(())
}

fn is_rolled_out(workload: &Value) -> bool {
    // A StatefulSet has these fields of a Deployment too.
    let deployment = v1::Deployment::of(workload);
    let status = deployment.status();
    let counts = if Unstructured::of(workload).kind() == "DaemonSet" {
        let status = v1::DaemonSet::of(workload).status();
        [status.desired_number_scheduled(), status.updated_number_scheduled(), status.number_available()]
    } else {
        [deployment.spec().replicas().unwrap_or(1), status.updated_replicas(), status.available_replicas()]
    };
    status.observed_generation() >= deployment.metadata().generation() && counts.iter().all(|count| *count == counts[0])
}

/// `deployments/web` for its path.
fn short(path: &str) -> &str {
    path.splitn(7, '/').last().unwrap_or(path)
}
