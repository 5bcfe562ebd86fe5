//! A history's settled state, without what differs between two correct control planes.

use std::{collections::BTreeMap, sync::LazyLock};

use parking_lot::Mutex;
use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    history::NAMESPACE,
    kinds::CUSTOM_KIND,
    mirror::{Mirror, NUDGE_LABEL},
};
use crate::{catalog::text, error::Result, normalize::normalize, server::Server};

/// Which of these a Deployment shows last depends on the order in which its controller sees changes.
const PROGRESS_REASONS: [&str; 3] = ["NewReplicaSetCreated", "FoundNewReplicaSet", "ReplicaSetUpdated"];

static DRAWN_NAMES: LazyLock<[(Regex, &str); 3]> = LazyLock::new(|| {
    [
        // The shared nodes are alike.
        (r"\bshared-[ab]\b", "<shared node>"),
        // How much of a long name is left depends on the length of the hash behind it.
        (r"x{20,}", "<long>"),
        // A CronJob's Job has the minutes since 1970 in its name. The last digit is the minute of its schedule in any year.
        (r"-\d{7}(\d)\b", "-<run $1>"),
    ]
    .map(|(pattern, mask)| (Regex::new(pattern).expect("the pattern is valid"), mask))
});

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    /// By `Kind/name`. Objects with generated names share a key.
    pub(super) objects: BTreeMap<String, Vec<Value>>,
    /// The status codes of the step's requests, with 200 for any success.
    pub(super) responses: Vec<u16>,
    /// The number of changes that the step has caused, including its own and the kubelet's.
    pub(super) writes: usize,
    /// See [`Mirror::excused_writes`].
    #[serde(skip)]
    pub(super) excused_writes: usize,
    /// The history was stopped for its number of writes.
    pub(super) is_restless: bool,
}

impl State {
    pub(super) fn read(mirror: &Mutex<Mirror>, api: &mut Server) -> Result<Self> {
        // The path of custom objects changes with their definition, so they have no watch.
        let custom_path = {
            let mirror = mirror.lock();
            mirror.all("CustomResourceDefinition").next().map(|_| mirror.kind(CUSTOM_KIND).collection(None))
        };
        let custom = custom_path.map(|path| api.get(&path)).transpose()?.flatten().unwrap_or_default();

        let mirror = mirror.lock();
        if mirror.is_restless() {
            return Ok(Self { is_restless: true, ..Self::default() });
        }

        let mut objects = BTreeMap::<_, Vec<_>>::new();
        for object in mirror.objects().chain(custom["items"].as_array().into_iter().flatten()) {
            let object = normalized(&mirror, object);
            let key = format!("{}/{}", text(&object["kind"]), text(&object["metadata"]["name"]));
            objects.entry(key).or_default().push(object);
        }
        objects.values_mut().for_each(|alike| alike.sort_by_cached_key(Value::to_string));
        Ok(Self {
            objects,
            responses: mirror.responses.clone(),
            writes: mirror.writes,
            excused_writes: mirror.excused_writes,
            is_restless: false,
        })
    }
}

/// Whether two plays of a history went through the same states, with any number of writes.
pub(super) fn are_alike(some: &[State], others: &[State]) -> bool {
    some.iter().map(|it| (&it.objects, &it.responses)).eq(others.iter().map(|it| (&it.objects, &it.responses)))
}

pub(super) fn normalized(mirror: &Mirror, object: &Value) -> Value {
    let mut object = normalize(object.clone(), &BTreeMap::new());
    keep_what_controllers_decide(&mut object);

    // How often an object has changed depends on the way, so it only matters whether its status is current.
    let generation = object["metadata"].as_object_mut().and_then(|metadata| metadata.remove("generation"));
    if let Some(observed) = object.pointer_mut("/status/observedGeneration") {
        *observed = if generation.as_ref() == Some(observed) { "current" } else { "outdated" }.into();
    }
    if let Some(conditions) = object.pointer_mut("/status/conditions") {
        *conditions = by_type(conditions);
    }
    if let Some(Value::Object(labels)) = object.pointer_mut("/metadata/labels") {
        labels.remove(NUDGE_LABEL);
    }
    for unordered in ["/metadata/finalizers", "/metadata/ownerReferences", "/status/active"] {
        if let Some(Value::Array(items)) = object.pointer_mut(unordered) {
            items.iter_mut().filter_map(Value::as_object_mut).for_each(|item| drop(item.remove("resourceVersion")));
            items.sort_by_cached_key(Value::to_string);
        }
    }

    let mut json = object.to_string().replace(&mirror.namespace, NAMESPACE);
    for (index, hash) in mirror.hashes.iter().enumerate() {
        json = json.replace(hash, &format!("<hash {}>", index + 1));
    }
    for (pattern, mask) in DRAWN_NAMES.iter() {
        json = pattern.replace_all(&json, *mask).into_owned();
    }
    serde_json::from_str(&json).unwrap_or_default()
}

/// Removes what the API server or the played kubelet has decided.
fn keep_what_controllers_decide(object: &mut Value) {
    match text(&object["kind"]) {
        "Node" => {
            object["spec"] = json!({ "taints": object["spec"]["taints"] });
            object["status"] = Value::Null;
        }
        "CustomResourceDefinition" => object["spec"] = Value::Null,
        "Pod" => {
            let status = &object["status"];
            let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
            conditions.retain(|condition| condition["type"] != "PodScheduled");
            object["status"] = json!({ "phase": status["phase"], "conditions": conditions });
            // Which of equal pods remains is a free choice. A DaemonSet's pod names its node in the affinity too.
            object["spec"]["nodeName"] = Value::Null;
        }
        _ => {}
    }
}

/// The status and the reason of each type.
fn by_type(conditions: &Value) -> Value {
    let conditions = conditions.as_array().into_iter().flatten().map(|condition| {
        let reason = Some(text(&condition["reason"])).filter(|reason| !PROGRESS_REASONS.contains(reason));
        let summary = format!("{} {}", text(&condition["status"]), reason.unwrap_or("<in progress>"));
        (text(&condition["type"]).to_owned(), summary.trim_end().into())
    });
    Map::from_iter(conditions).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica_set(history: usize, hash: &str, generation: u64, observed: u64) -> Value {
        let mut mirror = Mirror::new(history);
        let labels = json!({ "pod-template-hash": hash });
        let object = json!({
            "kind": "ReplicaSet",
            "metadata": { "name": format!("web-{hash}"), "namespace": mirror.namespace, "labels": labels, "generation": generation },
            "status": { "observedGeneration": observed, "conditions": [{ "type": "A", "status": "True", "message": hash }] },
        });
        mirror.apply(object.clone(), false);
        normalized(&mirror, &object)
    }

    #[test]
    fn hashes_namespaces_and_generations_do_not_differ_but_an_outdated_status_does() {
        assert_eq!(replica_set(1, "5d8f7c9b6", 2, 2), replica_set(2, "bbc47d59fd", 5, 5));
        assert_ne!(replica_set(1, "5d8f7c9b6", 2, 2), replica_set(1, "5d8f7c9b6", 2, 1));
    }
}
