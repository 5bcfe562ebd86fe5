//! The discovery documents of `metrics.k8s.io`, whose objects are computed on request and so are not in the catalog.

use serde_json::{Value, json};

pub(crate) const GROUP: &str = "metrics.k8s.io";
/// The preferred one first.
pub(crate) const VERSIONS: [&str; 2] = ["v1", "v1beta1"];
/// Plural, kind, and whether it is namespaced.
const RESOURCES: [(&str, &str, bool); 2] = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)];
const VERBS: [&str; 2] = ["get", "list"];

pub(super) fn resource_list(version: &str) -> Value {
    let resources = RESOURCES.map(|(name, kind, namespaced)| {
        json!({ "name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": VERBS })
    });
    let group_version = format!("{GROUP}/{version}");
    json!({ "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources })
}

/// A version's item in aggregated discovery.
pub(super) fn aggregated(version: &str) -> Value {
    let resources = RESOURCES.map(|(name, kind, namespaced)| {
        let scope = if namespaced { "Namespaced" } else { "Cluster" };
        json!({
            "resource": name, "responseKind": { "group": GROUP, "version": version, "kind": kind },
            "scope": scope, "singularResource": "", "verbs": VERBS,
        })
    });
    json!({ "version": version, "resources": resources, "freshness": "Current" })
}
