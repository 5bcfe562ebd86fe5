//! What one control plane holds of each history, as one watch for each kind reports it.

use std::{
    collections::{BTreeMap, HashMap},
    sync::LazyLock,
    time::{Duration, Instant},
};

use regex::Regex;
use serde_json::Value;

use super::{
    history::NAMESPACE,
    kinds::{CONTROLLED, CUSTOM_GROUP, CUSTOM_KIND, Kind},
};
use crate::catalog::text;

/// A change of this label makes Kubernetes' controllers look at an object again. It counts as no write.
pub(super) const NUDGE_LABEL: &str = "nudged";

/// A step that causes more writes than this does not come to rest. A rollout needs about a quarter.
const WRITES_MAX: usize = 400;

/// The end of the name of a node that never exists.
pub(super) const MISSING_NODE: &str = "-missing";
/// A pod on that node is rightly replaced if it has lasted so long, and that may cost so many writes.
const REPLACEMENT: (Duration, usize) = (Duration::from_secs(30), 15);

/// The labels with the hash of a pod template.
const HASH_LABELS: [&str; 3] = ["pod-template-hash", "controller.kubernetes.io/hash", "controller-revision-hash"];

static NAMESPACE_NAME: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\bhistory(\d{4})\b").expect("it is valid"));

/// The index of the history that has this in the name of a namespace or of a cluster-scoped object.
pub(super) fn history_in(name: &str) -> Option<usize> {
    NAMESPACE_NAME.captures(name)?[1].parse().ok()
}

#[derive(Default)]
pub(super) struct Mirror {
    pub(super) namespace: String,
    /// The objects by their UID.
    objects: BTreeMap<String, Value>,
    /// The hashes of pod templates, in the order of their first use.
    pub(super) hashes: Vec<String>,
    /// The UID of the last object that the history has created as `Kind/name`.
    pub(super) uids: HashMap<String, Value>,
    /// The status codes of the current step's requests.
    pub(super) responses: Vec<u16>,
    /// The number of changes since the current step began.
    pub(super) writes: usize,
    /// How many of them are due to the time that the step has lasted, which differs between the sides.
    pub(super) excused_writes: usize,
    /// When each pod on the missing node appeared.
    stranded_since: HashMap<String, Instant>,
    /// The `resourceVersion` of each pod at which the kubelet has last acted on it.
    pub(super) tended: HashMap<String, Value>,
    pub(super) awaits_kubelet: bool,
    /// Its workloads have been deleted, and the kubelet ignores it.
    pub(super) is_stopped: bool,
}

impl Mirror {
    pub(super) fn new(history: usize) -> Self {
        Self { namespace: format!("history{history:04}"), ..Self::default() }
    }

    pub(super) fn is_restless(&self) -> bool {
        self.writes > WRITES_MAX + self.excused_writes
    }

    pub(super) fn apply(&mut self, mut object: Value, is_deleted: bool) {
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.remove("managedFields");
        }
        let metadata = &object["metadata"];
        // Only Kontiki publishes its CA here.
        if metadata["name"] == "kube-root-ca.crt" {
            return;
        }

        if matches!(text(&object["kind"]), "ReplicaSet" | "ControllerRevision")
            && let Some(hash) = HASH_LABELS.iter().find_map(|label| metadata["labels"][label].as_str())
            && self.hashes.iter().all(|known| known != hash)
        {
            self.hashes.push(hash.to_owned());
        }

        let uid = text(&metadata["uid"]).to_owned();
        if text(&object["spec"]["nodeName"]).ends_with(MISSING_NODE) {
            let since = self.stranded_since.entry(uid.clone()).or_insert_with(Instant::now);
            if is_deleted && since.elapsed() >= REPLACEMENT.0 {
                self.excused_writes += REPLACEMENT.1;
            }
        }

        let nudges = &metadata["labels"][NUDGE_LABEL];
        let is_nudge = self.objects.remove(&uid).is_some_and(|old| old["metadata"]["labels"][NUDGE_LABEL] != *nudges);
        self.writes += usize::from(!is_nudge);
        if !is_deleted {
            self.objects.insert(uid, object);
        }
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &Value> {
        self.objects.values()
    }

    pub(super) fn all(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.objects().filter(move |object| object["kind"] == kind)
    }

    pub(super) fn get(&self, kind: &str, name: &str) -> Option<&Value> {
        self.all(kind).find(|object| object["metadata"]["name"] == name)
    }

    /// A built-in kind, or else the history's custom one in the version that its definition stores.
    pub(super) fn kind(&self, name: &str) -> Kind {
        Kind::built_in().find(|kind| kind.name == name).unwrap_or_else(|| {
            let spec = self.all("CustomResourceDefinition").next().map_or(&Value::Null, |it| &it["spec"]);
            let stored = spec["versions"].as_array().into_iter().flatten().find(|version| version["storage"] == true);
            let group = CUSTOM_GROUP.replace(NAMESPACE, &self.namespace);
            Kind {
                name: CUSTOM_KIND.to_owned(),
                api_version: format!("{group}/{}", stored.map_or("v1", |version| text(&version["name"]))),
                is_namespaced: spec["scope"] != "Cluster",
            }
        })
    }

    pub(super) fn controlled_paths(&self) -> impl Iterator<Item = String> {
        CONTROLLED.iter().flat_map(|kind| self.all(kind)).map(|object| self.path_of(object))
    }

    pub(super) fn path_of(&self, object: &Value) -> String {
        let metadata = &object["metadata"];
        let collection = self.kind(text(&object["kind"])).collection(metadata["namespace"].as_str());
        format!("{collection}/{}", text(&metadata["name"]))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_slow_replacement_of_pods_on_the_missing_node_is_rest() {
        for (lifetime, is_restless) in [(Duration::ZERO, true), (REPLACEMENT.0, false)] {
            let mut mirror = Mirror::new(1);
            for uid in (0..WRITES_MAX).map(|number| number.to_string()) {
                let pod = json!({ "kind": "Pod", "metadata": { "uid": uid }, "spec": { "nodeName": MISSING_NODE } });
                mirror.apply(pod.clone(), false);
                mirror.stranded_since.insert(uid, Instant::now().checked_sub(lifetime).unwrap());
                mirror.apply(pod, true);
            }
            assert_eq!(mirror.is_restless(), is_restless);
        }
    }
}
