//! Turns an action into a request for one control plane.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Value, json};

use super::{
    history::{Action, Fate, History, NAMESPACE},
    kubelet::{self, POOL_LABEL, SHARED_POOL, Status},
    mirror::Mirror,
    state,
};
use crate::{
    case::{Body, Step},
    catalog::text,
    users::ADMINISTRATOR,
};

/// The UID of an owner that the history has never created.
const MISSING_UID: &str = "00000000-0000-4000-8000-000000000000";

/// In a name, `{50x}` stands for fifty times that letter.
static PADDING: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{(\d{1,3})x\}").expect("it is valid"));

pub(super) fn post(path: &str, object: Value) -> Step {
    Step::new(ADMINISTRATOR, "POST", path).with_body(Body::Object(object))
}

pub(super) fn patch(path: &str, change: Value) -> Step {
    Step::new(ADMINISTRATOR, "PATCH", path).with_body(Body::MergePatch(change))
}

pub(super) fn delete(path: &str, options: Value) -> Step {
    Step::new(ADMINISTRATOR, "DELETE", path).with_body(Body::Object(options))
}

/// There is none for a change of leader, or if no pod runs.
pub(super) fn request(mirror: &Mirror, history: &History, action: &Action) -> Option<Step> {
    let pool = if history.creates("Node") { &mirror.namespace } else { SHARED_POOL };
    let completed = |value: &Value| {
        let mut value = value.clone();
        complete(mirror, pool, &mut value);
        value
    };

    Some(match action {
        Action::Create(object) => {
            let mut object = completed(object);
            let kind = mirror.kind(text(&object["kind"]));
            let path = kind.collection(object["metadata"]["namespace"].as_str().or(Some(&mirror.namespace)));
            object.as_object_mut()?.insert("apiVersion".to_owned(), kind.api_version.into());
            post(&path, object)
        }
        Action::Patch { target, with } => patch(&path_of(mirror, target), completed(with)),
        Action::Delete { target, cascade } => delete(&path_of(mirror, target), json!({ "propagationPolicy": cascade })),
        Action::Pod { nth, fate } => request_for_pod(mirror, *nth, *fate)?,
        Action::ChangeLeader => return None,
    })
}

fn request_for_pod(mirror: &Mirror, nth: usize, fate: Fate) -> Option<Step> {
    let is_running =
        |pod: &&Value| pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null();
    let mut pods = Vec::from_iter(mirror.all("Pod").filter(is_running));
    pods.sort_by_cached_key(|pod| {
        // Kontiki's own annotations would put its pods in another order than Kubernetes'.
        let mut pod = state::normalized(mirror, pod);
        pod["metadata"]["annotations"] = Value::Null;
        pod.to_string()
    });
    let pod = pods[nth.checked_rem(pods.len())?];

    let path = mirror.path_of(pod);
    Some(match fate {
        Fate::Deleted => delete(&path, json!({})),
        Fate::Evicted => {
            let metadata = json!({ "name": pod["metadata"]["name"] });
            post(
                &format!("{path}/eviction"),
                json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata }),
            )
        }
        Fate::Relabelled => patch(&path, json!({ "metadata": { "labels": { "app": "other" } } })),
        Fate::Unready => kubelet::report(mirror, pod, Status::Running { is_ready: false }),
        Fate::Exits(code) => kubelet::report(mirror, pod, Status::Exited(code)),
    })
}

fn expand(mirror: &Mirror, text: &str) -> String {
    let padded = PADDING.replace_all(text, |found: &Captures| "x".repeat(found[1].parse().unwrap_or_default()));
    padded.replace(NAMESPACE, &mirror.namespace)
}

fn path_of(mirror: &Mirror, target: &str) -> String {
    let target = expand(mirror, target);
    let (target, namespace) = target.split_once('@').unwrap_or((&target, &mirror.namespace));
    let (kind, name) = target.split_once('/').unwrap_or((target, ""));
    format!("{}/{name}", mirror.kind(kind).collection(Some(namespace)))
}

/// Expands the placeholders, and adds what a history leaves out of owner references and pod specs.
fn complete(mirror: &Mirror, pool: &str, value: &mut Value) {
    match value {
        Value::String(text) => *text = expand(mirror, text),
        Value::Array(items) => items.iter_mut().for_each(|item| complete(mirror, pool, item)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|field| complete(mirror, pool, field));

            let owners = fields.get_mut("ownerReferences").and_then(Value::as_array_mut);
            for owner in owners.into_iter().flatten().filter(|owner| owner.is_object()) {
                let uid = mirror.uids.get(&key_of(&owner["kind"], &owner["name"]));
                owner["uid"] = uid.cloned().unwrap_or_else(|| MISSING_UID.into());
                owner["apiVersion"] = mirror.kind(text(&owner["kind"])).api_version.into();
            }

            if fields.contains_key("containers") {
                value["schedulerName"] = "played".into();
                value["nodeSelector"] = json!({ POOL_LABEL: pool });
                value["automountServiceAccountToken"] = false.into();
                // A namespace's deletion waits for half of this.
                value["terminationGracePeriodSeconds"] = 2.into();
            }
        }
        _ => {}
    }
}

pub(super) fn key_of(kind: &Value, name: &Value) -> String {
    format!("{}/{}", text(kind), text(name))
}
