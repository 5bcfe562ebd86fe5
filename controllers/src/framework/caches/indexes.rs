//! Indexes of pods and nodes, so that a reconcile reads what concerns it and not the whole cluster.

use apimachinery::cidr::Cidr;
use client::Resource;
use client::cache::{Entry, Terms};
use k8s_openapi::api::core::v1::Node;

use super::resources::{NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, VOLUME_ATTACHMENTS};
use super::{
    Cached, Caches, Digest, decode, devices, load_balancers, local_volumes, references, storage, storage_tasks,
};
use crate::meta::{self, Strings};
use crate::node_health;

const POD_CIDR: &str = "cidr ";
const DISRUPTED: &str = "disrupted";
const FINISHED: &str = "finished";
/// A pod with more labels is not indexed by them, and is a candidate for every selector of its namespace.
const LABELS_MAX: usize = 64;

pub(super) fn terms_of(resource: &Resource) -> Terms<Digest> {
    match () {
        () if *resource == PODS => of_pod,
        () if *resource == NODES => of_node,
        () if *resource == super::resources::SERVICES => load_balancers::service_terms,
        () if *resource == PERSISTENT_VOLUME_CLAIMS => |entry| {
            let terms = storage::claim_terms(entry).into_iter().chain(local_volumes::term(entry));
            terms.chain(storage_tasks::shared_handle(entry)).collect()
        },
        () if *resource == PERSISTENT_VOLUMES => {
            |entry| storage::volume_terms(entry).into_iter().chain(local_volumes::term(entry)).collect()
        }
        () if *resource == VOLUME_ATTACHMENTS => storage::attachment_terms,
        () if *resource == super::resources::NODE_STORAGES => storage_tasks::owners,
        () if *resource == super::resources::VOLUME_BACKUPS => storage_tasks::backup_terms,
        () if *resource == super::resources::VOLUME_SNAPSHOT_CONTENTS => local_volumes::content_terms,
        () if *resource == client::resource_claims::RESOURCE_CLAIMS => devices::claim_terms,
        () if *resource == client::resource_claims::RESOURCE_SLICES => devices::slice_terms,
        () => references::terms_of(resource).unwrap_or(|_| Vec::new()),
    }
}

fn on_node(node: &str) -> String {
    ["node ", node].concat()
}

fn unwell(node: &str) -> String {
    ["unwell ", node].concat()
}

fn orphan(namespace: &str) -> String {
    ["orphan ", namespace].concat()
}

fn unindexed(namespace: &str) -> String {
    ["unindexed ", namespace].concat()
}

fn labelled(namespace: &str, key: &str, value: &str) -> String {
    ["label ", namespace, " ", key, "=", value].concat()
}

fn of_pod(entry: &Entry<Digest>) -> Vec<String> {
    let header = entry.object.header();
    let mut terms: Vec<String> = if header.labels.len() > LABELS_MAX {
        vec![unindexed(&header.namespace)]
    } else {
        header.labels.iter().map(|(key, value)| labelled(&header.namespace, key, value)).collect()
    };
    if meta::controller_uid(&entry.object).is_none() {
        terms.push(orphan(&header.namespace));
    }
    if let Digest::Pod(digest) = &entry.projection {
        terms.extend((!digest.node.is_empty()).then(|| on_node(&digest.node)));
        terms.extend(digest.is_finished().then(|| FINISHED.to_owned()));
    }
    terms.extend(storage::pod_terms(entry));
    terms.extend(devices::pod_terms(entry));
    terms
}

fn of_node(entry: &Entry<Digest>) -> Vec<String> {
    let Some(node) = decode::<Node>(entry) else { return Vec::new() };
    let cidrs = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
    let mut terms: Vec<String> = cidrs.map(|cidr| format!("{POD_CIDR}{cidr}")).collect();
    terms.extend(load_balancers::node_terms(&node));
    if !node_health::is_well(&node) {
        terms.push(unwell(&entry.object.header().name));
    }
    if node_health::is_disrupted(&node) {
        terms.push(DISRUPTED.to_owned());
    }
    terms.extend(storage::node_terms(&node));
    terms
}

impl Caches {
    /// The pods that are bound to a node.
    pub(crate) fn pods_on(&self, node: &str) -> Vec<Cached> {
        self.of(&PODS).by_term(&on_node(node))
    }

    pub(crate) fn has_pods_on(&self, node: &str) -> bool {
        self.of(&PODS).count_by_term(&on_node(node)) > 0
    }

    /// The pods that will never run again.
    pub(crate) fn finished_pods(&self) -> Vec<Cached> {
        self.of(&PODS).by_term(FINISHED)
    }

    /// The pods of a namespace that have no controller.
    pub(crate) fn orphan_pods(&self, namespace: &str) -> Vec<Cached> {
        self.of(&PODS).by_term(&orphan(namespace))
    }

    /// The pods of a namespace that have the rarest of these labels, by name. The caller checks the rest of its selector.
    pub(crate) fn pods_that_may_match(&self, namespace: &str, labels: &Strings) -> Vec<Cached> {
        let pods = self.of(&PODS);
        let terms = labels.iter().map(|(key, value)| labelled(namespace, key, value));
        match terms.min_by_key(|term| pods.count_by_term(term)) {
            Some(term) => {
                let mut found = pods.by_term(&term);
                found.extend(pods.by_term(&unindexed(namespace)));
                found.sort_by(|one, other| one.object.header().name.cmp(&other.object.header().name));
                found.dedup_by(|one, other| one.object.header().name == other.object.header().name);
                found
            }
            None => pods.in_namespace(namespace),
        }
    }

    /// The pod CIDRs that nodes have.
    pub(crate) fn pod_cidrs(&self) -> Vec<Cidr> {
        self.of(&NODES).terms_after(POD_CIDR).iter().filter_map(|text| text.parse().ok()).collect()
    }

    /// Whether the node exists and is not [well](node_health::is_well).
    pub(crate) fn is_unwell(&self, node: &str) -> bool {
        self.of(&NODES).count_by_term(&unwell(node)) > 0
    }

    /// See [`node_health::is_disrupted`].
    pub(crate) fn has_disrupted_node(&self) -> bool {
        self.of(&NODES).count_by_term(DISRUPTED) > 0
    }
}

#[cfg(test)]
mod tests {
    use client::SourceEvent;
    use serde_json::json;

    use super::*;
    use crate::testing::{caches, see};

    fn names(entries: &[Cached]) -> String {
        entries.iter().map(|entry| &*entry.object.header().name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_indexes_follow_changes_and_deletions_of_pods() {
        let caches = caches(
            "{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: x, labels: {app: web, tier: front}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: b, namespace: x, labels: {app: db, tier: front}}, spec: {nodeName: n1}}
---
{apiVersion: v1, kind: Pod, metadata: {name: c, namespace: z, labels: {app: web}}, spec: {nodeName: n1}}",
        );
        let web = Strings::from([("app".to_owned(), "web".to_owned()), ("tier".to_owned(), "front".to_owned())]);
        let found = || [caches.pods_on("n1"), caches.orphan_pods("x"), caches.pods_that_may_match("x", &web)];
        assert_eq!(found().map(|pods| names(&pods)), ["b c", "a b", "a"]);
        assert_eq!(names(&caches.pods_that_may_match("x", &Strings::new())), "a b");
        assert_eq!(names(&caches.of(&PODS).with_name_prefix("x", "a")), "a");

        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u", "controller": true});
        let metadata = json!({"name": "a", "namespace": "x", "resourceVersion": "11", "ownerReferences": [owner]});
        see(&caches, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"nodeName": "n1"}}));
        assert_eq!(found().map(|pods| names(&pods)), ["a b c", "b", ""]);

        caches.of(&PODS).apply(SourceEvent::Reset(Vec::new(), 12));
        assert!(!caches.has_pods_on("n1") && caches.of(&PODS).terms_after("").is_empty());
    }

    #[test]
    fn the_indexes_follow_the_health_of_nodes() {
        let caches = caches("");
        let report = |revision: &str, ready: &str, taints: serde_json::Value| {
            let metadata = json!({"name": "n1", "resourceVersion": revision});
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let spec = json!({"taints": taints});
            see(
                &caches,
                json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec, "status": status}),
            );
            (caches.is_unwell("n1"), caches.has_disrupted_node())
        };
        let taint = |key: &str, effect: &str| json!([{"key": key, "effect": effect}]);
        assert_eq!(report("11", "True", json!([])), (false, false));
        assert_eq!(report("12", "True", taint("maintenance", "NoExecute")), (true, false));
        assert_eq!(report("13", "Unknown", taint("node.kubernetes.io/unreachable", "NoSchedule")), (true, true));
        assert_eq!(report("14", "True", json!([])), (false, false));
    }
}
