//! The built-in kinds that histories create or cause, and where they are served.

/// The kind of every history's custom resource. Each history has its own group.
pub(super) const CUSTOM_KIND: &str = "Widget";
pub(super) const CUSTOM_GROUP: &str = "{ns}.example.com";

/// The kinds that have a controller of their own.
pub(super) const CONTROLLED: [&str; 8] = [
    "CronJob",
    "Deployment",
    "DaemonSet",
    "Job",
    "PodDisruptionBudget",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];

/// The kind, its API version, and whether it is namespaced.
const BUILT_IN: [(&str, &str, bool); 17] = [
    ("ClusterRole", "rbac.authorization.k8s.io/v1", false),
    ("ConfigMap", "v1", true),
    ("ControllerRevision", "apps/v1", true),
    ("CronJob", "batch/v1", true),
    ("CustomResourceDefinition", "apiextensions.k8s.io/v1", false),
    ("DaemonSet", "apps/v1", true),
    ("Deployment", "apps/v1", true),
    ("Job", "batch/v1", true),
    ("Namespace", "v1", false),
    ("Node", "v1", false),
    ("PersistentVolumeClaim", "v1", true),
    ("Pod", "v1", true),
    ("PodDisruptionBudget", "policy/v1", true),
    ("ReplicaSet", "apps/v1", true),
    ("ReplicationController", "v1", true),
    ("ResourceQuota", "v1", true),
    ("StatefulSet", "apps/v1", true),
];

#[derive(Clone)]
pub(super) struct Kind {
    pub(super) name: String,
    pub(super) api_version: String,
    pub(super) is_namespaced: bool,
}

impl Kind {
    pub(super) fn built_in() -> impl Iterator<Item = Self> {
        BUILT_IN.into_iter().map(|(name, api_version, is_namespaced)| Self {
            name: name.to_owned(),
            api_version: api_version.to_owned(),
            is_namespaced,
        })
    }

    /// The path of its objects in one namespace, or in all.
    pub(super) fn collection(&self, namespace: Option<&str>) -> String {
        let root = if self.api_version.contains('/') { "apis" } else { "api" };
        let scope = namespace.filter(|_| self.is_namespaced).map(|name| format!("namespaces/{name}/"));
        format!("/{root}/{}/{}{}s", self.api_version, scope.unwrap_or_default(), self.name.to_lowercase())
    }
}
