//! The discovery documents of `metrics.k8s.io`, whose objects are computed on request and so are not in the catalog.

use serde_json::{Value, json};

pub(crate) const GROUP: &str = "metrics.k8s.io";
/// The preferred one first.
pub(crate) const VERSIONS: [&str; 2] = ["v1", "v1beta1"];
/// Plural, kind, and whether it is namespaced.
const RESOURCES: [(&str, &str, bool); 2] = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)];
const VERBS: [&str; 2] = ["get", "list"];

/// The entries of a version's APIResourceList.
pub(super) fn entries() -> Vec<Value> {
    let resources = RESOURCES.map(|(name, kind, namespaced)| {
        json!({ "name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": VERBS })
    });
    resources.into()
}
