//! Plays the scheduler and the kubelet. A pod's image says what becomes of it.

use serde_json::{Value, json};

use super::{
    actions::{delete, patch, post},
    mirror::Mirror,
};
use crate::{case::Step, catalog::text};

/// Such a pod runs, and never becomes ready.
pub(super) const UNREADY_IMAGE: &str = "unready";
/// Such a pod fails as soon as it has a node.
pub(super) const FAILING_IMAGE: &str = "failing";

/// The label by which a history's pods select its nodes.
pub(super) const POOL_LABEL: &str = "pool";
/// The pool of the histories that create no nodes. The nodes of a pool have its name, and `-a` or `-b`.
pub(super) const SHARED_POOL: &str = "shared";

/// Everything is reported to have happened then, so that `minReadySeconds` and a Job's back-off have passed.
const LONG_AGO: &str = "2026-01-01T00:00:00Z";
const KILLED: u8 = 137;

#[derive(Clone, Copy)]
pub(super) enum Status {
    Running { is_ready: bool },
    Exited(u8),
}

pub(super) fn node(pool: &str, suffix: &str) -> Value {
    json!({
        "kind": "Node",
        "metadata": { "name": format!("{pool}-{suffix}"), "labels": { POOL_LABEL: pool } },
        "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}

/// The next request for each pod that needs one, unless it has been sent already.
pub(super) fn tend(mirror: &mut Mirror) -> Vec<Step> {
    mirror.awaits_kubelet = false;
    let mut due = Vec::new();
    for pod in mirror.all("Pod") {
        let uid = text(&pod["metadata"]["uid"]);
        let version = &pod["metadata"]["resourceVersion"];
        if mirror.tended.get(uid) != Some(version) {
            due.extend(next_request(mirror, pod).map(|request| (uid.to_owned(), version.clone(), request)));
        }
    }

    let mut requests = Vec::new();
    for (uid, version, request) in due {
        mirror.tended.insert(uid, version);
        requests.push(request);
    }
    requests
}

fn next_request(mirror: &Mirror, pod: &Value) -> Option<Step> {
    let metadata = &pod["metadata"];
    let phase = text(&pod["status"]["phase"]);
    if metadata["deletionTimestamp"].is_string() {
        // Only a finalizer lets anybody see how the pod has ended.
        if metadata["finalizers"].is_array() && matches!(phase, "Pending" | "Running") {
            return Some(report(mirror, pod, Status::Exited(KILLED)));
        }
        let options = json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": metadata["uid"] } });
        return (metadata["deletionGracePeriodSeconds"] != 0).then(|| delete(&mirror.path_of(pod), options));
    }

    let Some(node) = pod["spec"]["nodeName"].as_str() else {
        let name = json!({ "name": metadata["name"], "uid": metadata["uid"] });
        let binding = json!({ "metadata": name, "target": { "kind": "Node", "name": place(mirror, pod)? } });
        return Some(post(&format!("{}/binding", mirror.path_of(pod)), binding));
    };

    let status = match text(&pod["spec"]["containers"][0]["image"]) {
        FAILING_IMAGE => Status::Exited(1),
        image => Status::Running { is_ready: image != UNREADY_IMAGE },
    };
    let has_kubelet = node.starts_with(SHARED_POOL) || mirror.get("Node", node).is_some();
    (phase == "Pending" && has_kubelet).then(|| report(mirror, pod, status))
}

/// The node that a DaemonSet has chosen, or else the first one without a taint.
fn place(mirror: &Mirror, pod: &Value) -> Option<String> {
    let terms = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    if let Some(chosen) = terms["nodeSelectorTerms"][0]["matchFields"][0]["values"][0].as_str() {
        return Some(chosen.to_owned());
    }
    if pod["spec"]["nodeSelector"][POOL_LABEL] == SHARED_POOL {
        return Some(format!("{SHARED_POOL}-a"));
    }
    let untainted = mirror.all("Node").filter(|node| node["spec"]["taints"][0].is_null());
    untainted.map(|node| text(&node["metadata"]["name"]).to_owned()).min()
}

/// The request that gives the pod this status, unless the pod has changed.
pub(super) fn report(mirror: &Mirror, pod: &Value, status: Status) -> Step {
    let (phase, state) = match status {
        Status::Running { .. } => ("Running", json!({ "running": { "startedAt": LONG_AGO } })),
        Status::Exited(code) => {
            let phase = if code == 0 { "Succeeded" } else { "Failed" };
            (phase, json!({ "terminated": { "exitCode": code, "finishedAt": LONG_AGO } }))
        }
    };
    let is_ready = matches!(status, Status::Running { is_ready: true });

    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let containers =
        containers.map(|it| json!({ "name": it["name"], "image": it["image"], "ready": is_ready, "state": state }));
    let others = pod["status"]["conditions"].as_array().into_iter().flatten().filter(|it| it["type"] != "Ready");
    let ready =
        json!({ "type": "Ready", "status": if is_ready { "True" } else { "False" }, "lastTransitionTime": LONG_AGO });

    let change = json!({
        "metadata": { "resourceVersion": pod["metadata"]["resourceVersion"] },
        "status": {
            "phase": phase,
            "conditions": Vec::from_iter(others.chain([&ready])),
            "containerStatuses": Vec::from_iter(containers),
        },
    });
    patch(&format!("{}/status", mirror.path_of(pod)), change)
}
