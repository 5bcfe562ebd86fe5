//! The scheduler's writes: a binding, what its claims need, why a pod waits, the removal of a victim, and an eviction.

use apimachinery::stored::Header;
use apimachinery::view::{View as _, resource::v1::ResourceClaim};
use client::resource_claims::RESOURCE_CLAIMS;
use client::{Key, Resource};
use http::{Method, Request, header};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kontiki_api::status_cause;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::changes::PODS;
use crate::facts::PREEMPTION_REASON;
use crate::state::{BindingError, ClaimAction, ClaimOutcome, ClaimWrite, WRITE_TIMEOUT, Waiting, Write};

const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";

pub(super) async fn bind(client: &kube::Client, key: &Key, uid: &str, node: &str) -> Result<(), kube::Error> {
    let binding = json!({
        "apiVersion": "v1", "kind": "Binding",
        "metadata": {"namespace": &*key.namespace, "name": &*key.name, "uid": uid},
        "target": {"apiVersion": "v1", "kind": "Node", "name": node},
    });
    send(client, Method::POST, &path(key, "/binding"), JSON, &binding).await
}

pub(super) fn binding_error(error: &kube::Error) -> BindingError {
    match error {
        kube::Error::Api(status) if status.code == 404 => BindingError::Settled,
        kube::Error::Api(status) if status_cause::has(status, status_cause::ALREADY_BOUND) => BindingError::Settled,
        kube::Error::Api(status) if (400..500).contains(&status.code) && status.code != 408 => BindingError::Refused,
        _ => BindingError::Uncertain,
    }
}

/// Tells the binder and the provisioners what was chosen for a pod's claims. Stops at the first error.
pub(super) async fn reserve(client: &kube::Client, writes: &[Write]) -> Result<(), kube::Error> {
    for Write { resource, key, patch } in writes {
        let path = format!("{}/{}", resource.path(&key.namespace), key.name);
        send(client, Method::PATCH, &path, MERGE_PATCH, patch).await?;
    }
    Ok(())
}

pub(super) async fn claim(client: &kube::Client, write: &ClaimWrite, now: Timestamp) -> ClaimOutcome {
    let (key, mut body) = (&write.key, write.body.clone());
    let claims = RESOURCE_CLAIMS.path(&key.namespace);
    let (whole, status) = (format!("{claims}/{}", key.name), format!("{claims}/{}/status", key.name));
    let (method, target, kind) = match write.action {
        ClaimAction::Create => (Method::POST, claims, JSON),
        ClaimAction::Protect => (Method::PATCH, whole, MERGE_PATCH),
        ClaimAction::Allocate | ClaimAction::Release => (Method::PATCH, status, MERGE_PATCH),
        ClaimAction::Reserve => (Method::PATCH, status, STRATEGIC_PATCH),
        ClaimAction::Delete => (Method::DELETE, whole, JSON),
        ClaimAction::PodStatus => (Method::PATCH, path(key, "/status"), MERGE_PATCH),
    };
    if write.action == ClaimAction::Allocate {
        ResourceClaim::edit(&mut body).status().allocation().allocation_timestamp().set_json(json!(Time(now)));
    }
    match exchange(client, method, &target, kind, &body).await {
        Ok(text) => {
            if write.action == ClaimAction::Delete {
                tracing::info!(claim = %key, "deleted the ResourceClaim of an earlier attempt to schedule its pod");
            }
            let version = client::decode::identity(text.as_bytes()).resource_version;
            ClaimOutcome::Applied(version.and_then(|version| version.parse().ok()).unwrap_or_default())
        }
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 429) => ClaimOutcome::Conflict,
        Err(kube::Error::Api(status)) if (400..500).contains(&status.code) && status.code != 408 => {
            ClaimOutcome::Refused(status.message.clone())
        }
        Err(error) => ClaimOutcome::Uncertain(error.to_string()),
    }
}

/// Sets the condition PodScheduled to false, and the nominated node; nothing is written when the pod says so already.
pub(super) async fn explain(
    client: &kube::Client,
    key: &Key,
    pod: &Pod,
    waiting: &Waiting,
    now: Timestamp,
) -> Result<(), kube::Error> {
    match status_patch(pod, &waiting.message, waiting.nominated.as_deref(), now) {
        Some(patch) => send(client, Method::PATCH, &path(key, "/status"), MERGE_PATCH, &patch).await,
        None => Ok(()),
    }
}

/// Gives a victim the condition DisruptionTarget and deletes it, with its own grace period.
pub(super) async fn preempt(
    client: &kube::Client,
    key: &Key,
    (uid, generation): (&str, i64),
    scheduler: &str,
    now: Timestamp,
) -> Result<(), kube::Error> {
    let condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": PREEMPTION_REASON, "lastTransitionTime": Time(now),
        "message": format!("{scheduler}: preempting to accommodate a higher priority pod"),
        "observedGeneration": generation,
    });
    let patch = json!({"metadata": {"uid": uid}, "status": {"conditions": [condition]}});
    send(client, Method::PATCH, &path(key, "/status"), STRATEGIC_PATCH, &patch).await?;

    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}});
    send(client, Method::DELETE, &path(key, ""), JSON, &options).await
}

/// Deletes a pod if its disruption budget allows it.
pub(super) async fn evict(client: &kube::Client, key: &Key, uid: &str) -> Result<(), kube::Error> {
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": &*key.name},
        "deleteOptions": {"preconditions": {"uid": uid}},
    });
    send(client, Method::POST, &path(key, "/eviction"), JSON, &eviction).await
}

/// Reads the object that has the name of a replica's controller.
pub(super) async fn controller_of(client: &kube::Client, pod: &Header) -> Option<Value> {
    let owner = pod.owner_references.iter().find(|owner| owner.controller)?;
    let resource = match &*owner.kind {
        // Whoever creates a pod chooses this name, which becomes part of a path.
        _ if !apimachinery::names::dns1123_subdomain(&owner.name).is_empty() => return None,
        "ReplicaSet" => Resource::new("apps", "v1", "replicasets"),
        "StatefulSet" => Resource::new("apps", "v1", "statefulsets"),
        _ => Resource::new("", "v1", "replicationcontrollers"),
    };
    let path = format!("{}/{}", resource.path(&pod.namespace), owner.name);
    let request = Request::get(&path).header(header::ACCEPT, JSON).body(Vec::new()).ok()?;
    let text = timeout(WRITE_TIMEOUT, client.request_text(request)).await.ok()?;
    serde_json::from_str(&text.inspect_err(|error| tracing::debug!(%path, %error, "could not be read")).ok()?).ok()
}

/// Takes the condition back from a victim that was not deleted, unless the pod has changed since `revision`.
pub(super) async fn reprieve(
    client: &kube::Client,
    key: &Key,
    revision: i64,
    now: Timestamp,
) -> Result<(), kube::Error> {
    let condition = json!({
        "type": "DisruptionTarget", "status": "False", "reason": null, "message": null, "lastTransitionTime": Time(now),
    });
    let patch = json!({"metadata": {"resourceVersion": revision.to_string()}, "status": {"conditions": [condition]}});
    send(client, Method::PATCH, &path(key, "/status"), STRATEGIC_PATCH, &patch).await
}

fn path(key: &Key, subresource: &str) -> String {
    format!("{}/{}{subresource}", PODS.path(&key.namespace), key.name)
}

fn status_patch(pod: &Pod, message: &str, nominated: Option<&str>, now: Timestamp) -> Option<Value> {
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let present = conditions.iter().position(|condition| condition.type_ == "PodScheduled");
    let before = present.map(|index| conditions.remove(index));
    let same = |before: &PodCondition| {
        before.status == "False"
            && before.reason.as_deref() == Some("Unschedulable")
            && before.message.as_deref() == Some(message)
            && before.observed_generation == pod.metadata.generation
    };
    let was_nominated = pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref());
    if before.as_ref().is_some_and(same) && was_nominated == nominated {
        return None;
    }
    let since = before.filter(|before| before.status == "False").and_then(|before| before.last_transition_time);
    conditions.push(PodCondition {
        type_: "PodScheduled".to_owned(),
        status: "False".to_owned(),
        reason: Some("Unschedulable".to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(since.unwrap_or(Time(now))),
        observed_generation: pod.metadata.generation,
        ..PodCondition::default()
    });
    // The list is replaced whole, so the patch holds for this revision only.
    Some(json!({
        "metadata": {"resourceVersion": pod.metadata.resource_version},
        "status": {"conditions": conditions, "nominatedNodeName": nominated},
    }))
}

async fn send(client: &kube::Client, method: Method, path: &str, kind: &str, body: &Value) -> Result<(), kube::Error> {
    exchange(client, method, path, kind, body).await.map(drop)
}

async fn exchange(
    client: &kube::Client,
    method: Method,
    path: &str,
    kind: &str,
    body: &Value,
) -> Result<String, kube::Error> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::CONTENT_TYPE, kind)
        .header(header::ACCEPT, JSON)
        .extension(client::decode::Unrepaired)
        .body(body.to_string().into_bytes())
        .map_err(kube::Error::HttpError)?;
    match timeout(WRITE_TIMEOUT, client.request_text(request)).await {
        Ok(outcome) => outcome,
        Err(_elapsed) => Err(kube::Error::Service("no response in time".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_is_written_once_for_each_message() {
        let mut pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "a", "resourceVersion": "7", "generation": 1}, "spec": {"containers": []},
        }))
        .unwrap();
        let patch = status_patch(&pod, "0/1 nodes", None, Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        pod.status = Some(serde_json::from_value(patch["status"].clone()).unwrap());
        assert_eq!(status_patch(&pod, "0/1 nodes", None, Timestamp::UNIX_EPOCH), None);
        assert!(status_patch(&pod, "0/2 nodes", None, Timestamp::UNIX_EPOCH).is_some());
        assert!(status_patch(&pod, "0/1 nodes", Some("n"), Timestamp::UNIX_EPOCH).is_some());
        pod.metadata.generation = Some(2);
        let patch = status_patch(&pod, "0/1 nodes", None, Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(patch["status"]["conditions"][0]["observedGeneration"], 2);
    }
}
