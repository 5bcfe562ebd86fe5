//! Cordons a node and evicts its pods before a reboot.

use std::collections::BTreeSet;

use anyhow::Result;
use apimachinery::facts::pod::MIRROR;
use k8s_openapi::{
    api::core::v1::{Node, Pod},
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};

/// How far a drain has come.
pub(super) enum Progress {
    Empty,
    /// So many pods are left, and this is what one of them waits for.
    Waiting(usize, String),
    /// It cannot go on, for this reason.
    Refused(String),
}

pub(super) async fn is_cordoned(kube: &kube::Client, node: &str) -> Result<Option<bool>> {
    let node = Api::<Node>::all(kube.clone()).get_opt(node).await?;
    Ok(node.map(|node| node.spec.and_then(|spec| spec.unschedulable).unwrap_or_default()))
}

/// Does nothing if the node is gone.
pub(super) async fn set_cordoned(kube: &kube::Client, node: &str, cordoned: bool) -> Result<()> {
    if is_cordoned(kube, node).await? == Some(!cordoned) {
        let patch = Patch::Merge(json!({ "spec": { "unschedulable": cordoned.then_some(true) } }));
        Api::<Node>::all(kube.clone()).patch(node, &PatchParams::default(), &patch).await?;
    }
    Ok(())
}

/// Evicts the pods that may go now. While it `is_patient`, an application loses a replica only when its others are up.
pub(super) async fn evict_some(kube: &kube::Client, node: &str, force: bool, is_patient: bool) -> Result<Progress> {
    let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let mut pods = Api::<Pod>::all(kube.clone()).list(&on_node).await?.items;
    pods.retain(must_leave);
    let Some(first) = pods.first() else { return Ok(Progress::Empty) };
    if let Some(pod) = pods.iter().find(|pod| !force && controller(pod).is_none() && !is_terminating(pod)) {
        let name = full_name(pod);
        return Ok(Progress::Refused(format!("pod {name} has no controller to replace it: delete it, or add --force")));
    }

    let mut neighbours = Vec::new();
    if is_patient {
        for namespace in BTreeSet::from_iter(pods.iter().filter_map(|pod| pod.namespace())) {
            neighbours
                .extend(Api::<Pod>::namespaced(kube.clone(), &namespace).list(&ListParams::default()).await?.items);
        }
    }

    let mut why = format!("pod {} is leaving node {node}", full_name(first));
    for pod in evictable(&pods, &neighbours) {
        if let Err(error) = evict(kube, pod).await {
            why = format!("pod {} cannot be evicted from node {node} yet: {error:#}", full_name(pod));
        }
    }
    Ok(Progress::Waiting(pods.len(), why))
}

async fn evict(kube: &kube::Client, pod: &Pod) -> Result<()> {
    let name = pod.name_any();
    let path = format!("/api/v1/namespaces/{}/pods/{name}/eviction", pod.namespace().unwrap_or_default());
    let options = json!({ "preconditions": { "uid": pod.uid() } });
    let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name }, "deleteOptions": options });
    let request = http::Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
    match kube.request::<Value>(request.body(serde_json::to_vec(&eviction)?)?).await {
        Err(kube::Error::Api(status)) => {
            // Only the cause names the disruption budget.
            let cause = status.details.as_ref().and_then(|details| details.causes.first());
            anyhow::bail!("{}", cause.map_or(&status.message, |cause| &cause.message).trim_end_matches('.'))
        }
        evicted => Ok(evicted.map(drop)?),
    }
}

/// At most one pod of each controller, and no ready one while another of them is starting or leaving.
fn evictable<'a>(pods: &'a [Pod], neighbours: &[Pod]) -> Vec<&'a Pod> {
    let is_in_motion = |pod: &&Pod| {
        let is_starting = condition(pod, "Ready") != Some("True") && condition(pod, "PodScheduled") != Some("False");
        !has_ended(pod) && if is_terminating(pod) { pods.iter().any(|own| own.uid() == pod.uid()) } else { is_starting }
    };
    let busy =
        BTreeSet::from_iter(neighbours.iter().filter(is_in_motion).filter_map(controller).map(|owner| &owner.uid));

    let mut served = BTreeSet::new();
    let mut chosen = Vec::new();
    for pod in pods.iter().filter(|pod| !is_terminating(pod)) {
        let owner = controller(pod).filter(|_| condition(pod, "Ready") == Some("True"));
        if owner.is_none_or(|owner| !busy.contains(&owner.uid) && served.insert(&owner.uid)) {
            chosen.push(pod);
        }
    }
    chosen
}

/// The pods of DaemonSets and static pods belong to the machine, and stop with it.
fn must_leave(pod: &Pod) -> bool {
    let is_daemon = controller(pod).is_some_and(|owner| owner.kind == "DaemonSet");
    !is_daemon && !pod.annotations().contains_key(MIRROR) && !has_ended(pod)
}

fn controller(pod: &Pod) -> Option<&OwnerReference> {
    pod.owner_references().iter().find(|owner| owner.controller == Some(true))
}

fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a str> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind).map(|condition| condition.status.as_str())
}

fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

fn full_name(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `kind` also identifies its controller.
    fn pod(name: &str, kind: &str, (condition, status): (&str, &str)) -> Pod {
        let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "a", "uid": kind, "controller": true});
        let metadata = json!({"name": name, "uid": name, "ownerReferences": [owner]});
        let status = json!({"conditions": [{"type": condition, "status": status}]});
        serde_json::from_value(json!({"metadata": metadata, "status": status})).unwrap()
    }

    #[test]
    fn an_application_loses_one_replica_at_a_time() {
        let ready = ("Ready", "True");
        let pods =
            [pod("web-1", "ReplicaSet", ready), pod("web-2", "ReplicaSet", ready), pod("db", "StatefulSet", ready)];
        let beside = |state| {
            Vec::from_iter(evictable(&pods, &[pod("web-3", "ReplicaSet", state)]).iter().map(|it| it.name_any()))
        };
        assert_eq!(beside(ready), ["web-1", "db"]);
        assert_eq!(beside(("Ready", "False")), ["db"]);
        assert_eq!(beside(("PodScheduled", "False")), ["web-1", "db"], "a replica without a node is not waited for");
        assert!(must_leave(&pods[0]) && !must_leave(&pod("logs", "DaemonSet", ready)));
    }
}
