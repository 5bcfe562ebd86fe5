//! Drains a node as `kubectl drain` does. Pods of DaemonSets stay, and so do those that no controller would bring back.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::{View as _, core::v1::Node};
use http::{Method, Request};
use kontiki_access::cluster::Cluster;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    pods::{Pod, restart::TIMEOUT},
    record::{self, Undo},
};
use crate::{
    api::until,
    api::{get, insist, patch},
    faults::abridged,
};

const PAUSE: Duration = Duration::from_millis(200);

/// Cordons the node, and returns what it has recorded to undo that. A node that the user has cordoned stays so.
pub(crate) async fn cordon(cluster: &Cluster, kube: &kube::Client, host: &str) -> Result<Option<Undo>> {
    let path = format!("/api/v1/nodes/{host}");
    let node = until(async || get(kube, &path).await).await?;
    if Node::of(&node).spec().unschedulable() {
        return Ok(None);
    }

    let undo = Undo::Uncordon(host.to_owned());
    record::add(cluster, std::slice::from_ref(&undo))?;
    until(async || patch(kube, &path, &json!({"spec": {"unschedulable": true}})).await).await?;
    Ok(Some(undo))
}

pub(super) fn uncordon(cluster: &Cluster, host: &str) -> Result<()> {
    let patched =
        insist(cluster, &Method::PATCH, &format!("/api/v1/nodes/{host}"), r#"{"spec":{"unschedulable":null}}"#);
    patched.with_context(|| format!("cannot uncordon {host}"))
}

/// Evicts the node's pods as fast as their disruption budgets allow, and waits until they are gone. Returns what shows that.
pub(crate) async fn evict_all(kube: &kube::Client, host: &str) -> Result<String> {
    let is_movable = |pod: &Pod| pod.controller().is_some_and(|(kind, _)| !matches!(kind, "DaemonSet" | "Node"));
    let list = async || {
        let mut pods = until(async || Pod::list(kube, None).await).await?;
        pods.retain(|pod| pod.host() == host && is_movable(pod));
        anyhow::Ok(pods)
    };
    let mut left = list().await?;
    let victims = BTreeSet::from_iter(left.iter().map(|pod| pod.uid().to_owned()));
    ensure!(!victims.is_empty(), "{host} has no pod that a controller would replace");

    let deadline = Instant::now() + TIMEOUT;
    while !left.is_empty() {
        let names = Vec::from_iter(left.iter().map(Pod::name));
        ensure!(
            Instant::now() < deadline,
            "{} stayed for {} s: see their disruption budgets",
            abridged(&names),
            TIMEOUT.as_secs()
        );
        for pod in left.iter().filter(|pod| !pod.is_deleted()) {
            // A budget refuses the eviction until other pods are ready.
            evict(kube, pod).await.ok();
        }

        sleep(PAUSE).await;
        left = list().await?;
        left.retain(|pod| victims.contains(pod.uid()));
    }
    Ok(format!("{} {} evicted from {host}", victims.len(), if victims.len() == 1 { "pod was" } else { "pods were" }))
}

async fn evict(kube: &kube::Client, pod: &Pod) -> Result<String> {
    let metadata = json!({"name": pod.view().metadata().name()});
    let options = json!({"preconditions": {"uid": pod.uid()}});
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options});
    let request = Request::post(pod.path() + "/eviction").header("content-type", "application/json");
    Ok(kube.request_text(request.body(eviction.to_string().into())?).await?)
}
