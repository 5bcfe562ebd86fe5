//! The Node authorizer: an agent may reach its own Node and Lease, the pods bound to it, and what those pods refer to.
//!
//! The rules are those of Kubernetes 1.37, without its graph: a node's pods are found by an [`index`] and read from the local replica
//! when an object is asked for, which agents do about once a pod. Writes are narrowed further by NodeRestriction.

use std::{collections::BTreeSet, sync::Arc};

use apimachinery::{
    selector::FieldSelector,
    stored::{Part, StoredObject},
    view::{
        View as _,
        core::v1::{PersistentVolume, PersistentVolumeSpec, Pod},
        storage::v1::VolumeAttachment,
    },
};
use bytes::Bytes;
use kontiki_api::{GROUP, node_network, node_storage::NodeStorage};
use tokio_util::sync::CancellationToken;

use super::Attributes;
use crate::{
    registry::{resource::Resource, storage::Storage},
    request::user::UserInfo,
};

mod index;
mod policy_view;
pub(crate) mod references;
mod routes_view;
pub(crate) mod view;

use index::Index;

/// The namespace of the nodes' Leases.
pub(crate) const LEASE_NAMESPACE: &str = "kube-node-lease";

const READ: &[&str] = &["get", "list", "watch"];

/// Rules that hold for every agent whatever the object: group, resource with subresource, verbs.
const ALWAYS: &[(&str, &str, &[&str])] = &[
    // NodeRestriction admits these for the agent's own objects only.
    ("", "nodes", &["create", "update", "patch"]),
    ("", "nodes/status", &["update", "patch"]),
    ("", "pods", &["create", "delete"]),
    ("", "pods/status", &["update", "patch"]),
    ("", "pods/eviction", &["create"]),
    ("certificates.k8s.io", "podcertificaterequests", &["create"]),
    (GROUP, "nodestorages", &["create"]),
    ("resource.k8s.io", "resourceslices", &["create"]),
    ("storage.k8s.io", "csinodes", &["create"]),
    ("certificates.k8s.io", "certificatesigningrequests", &["create", "get", "list", "watch"]),
    // These are not narrowed.
    ("", "services", READ),
    ("", "endpoints", &["get"]),
    ("", "events", &["create", "update", "patch"]),
    ("events.k8s.io", "events", &["create", "update", "patch"]),
    ("authentication.k8s.io", "tokenreviews", &["create"]),
    ("authorization.k8s.io", "subjectaccessreviews", &["create"]),
    ("authorization.k8s.io", "localsubjectaccessreviews", &["create"]),
    ("certificates.k8s.io", "clustertrustbundles", READ),
    ("node.k8s.io", "runtimeclasses", READ),
    ("storage.k8s.io", "csidrivers", READ),
    // Beyond the kubelet's rights: the agent is also kube-proxy and the cluster's DNS, and enforces NetworkPolicies.
    ("discovery.k8s.io", "endpointslices", &["list", "watch"]),
    ("networking.k8s.io", "networkpolicies", &["list", "watch"]),
    ("networking.k8s.io", "servicecidrs", &["get", "list"]),
];

/// Decides for agents.
#[derive(Clone)]
pub(crate) struct NodeAuthorizer {
    storage: Storage,
    pods_by_node: Arc<Index>,
    volumes_by_claim: Arc<Index>,
}

impl NodeAuthorizer {
    /// An authorizer that looks pods up in `storage`.
    pub(crate) fn new(storage: Storage) -> Self {
        let pods_by_node = Arc::new(Index::new(storage.clone(), "pods", Some("\"nodeName\""), node_of));
        let volumes_by_claim = Arc::new(Index::new(storage.clone(), "persistentvolumes", None, claim_of));
        Self { storage, pods_by_node, volumes_by_claim }
    }

    /// Keeps the indexes until `shutdown`. The decisions are the same without them, and slower.
    pub(crate) async fn follow(self, shutdown: CancellationToken) {
        let both = futures_util::future::join(self.pods_by_node.follow(), self.volumes_by_claim.follow());
        shutdown.run_until_cancelled(both).await;
    }

    /// The storage keys of the pods that were bound to a node at a revision, and perhaps of others.
    /// `None` for any other resource, and if the index does not know them.
    pub(crate) fn pods_on(
        &self,
        resource: &Resource,
        node: &str,
        namespace: &str,
        revision: i64,
    ) -> Option<BTreeSet<Bytes>> {
        let is_indexed = (resource.kind.group, resource.kind.plural) == ("", "pods") && !node.is_empty();
        is_indexed.then(|| self.pods_by_node.candidates(node, namespace, revision)).flatten()
    }

    /// True when the caller is an agent and the request is about what concerns it.
    pub(crate) fn allows(&self, user: &UserInfo, request: &Attributes<'_>) -> bool {
        let Some(node) = user.node_name().filter(|node| request.is_resource && !node.is_empty()) else { return false };
        let Attributes { verb, group, resource, subresource, namespace, name, .. } = *request;
        let always = ALWAYS.iter().any(|(rule_group, rule, verbs)| {
            *rule_group == group && super::rbac::names(rule, resource, subresource) && verbs.contains(&verb)
        });
        let is_selected = || selects_node(request.field_selector, node);
        let is_referenced = || self.is_referenced(node, resource, namespace, name);
        let is_bound = || {
            let bound = self.storage.local_field(group, resource, namespace, name, "spec.nodeName");
            bound.is_some_and(|bound| bound == node)
        };
        always
            || match (group, resource, subresource, verb) {
                ("", "nodes", "", "get" | "list" | "watch")
                | (GROUP, "nodestorages", "", "get" | "list" | "watch")
                | (GROUP, "nodestorages", "status", "update")
                | ("storage.k8s.io", "csinodes", "", "get" | "update" | "patch" | "delete") => name == node,
                ("coordination.k8s.io", "leases", "", "create") => namespace == LEASE_NAMESPACE,
                ("coordination.k8s.io", "leases", "", "get" | "update" | "patch" | "delete") => {
                    namespace == LEASE_NAMESPACE && name == node
                }
                ("", "pods", "", "list" | "watch") => is_selected() || is_bound(),
                ("", "pods", "", "get")
                | ("certificates.k8s.io", "podcertificaterequests", "", "get")
                | ("resource.k8s.io", "resourceslices", "", "get" | "update" | "patch" | "delete") => is_bound(),
                ("certificates.k8s.io", "podcertificaterequests", "", "list" | "watch")
                | ("resource.k8s.io", "resourceslices", "", "list" | "watch" | "deletecollection") => is_selected(),
                ("", "secrets", "", "get" | "list" | "watch") => {
                    is_referenced()
                        || self.mounts_with(node, namespace, name)
                        || self.has_task_with(node, namespace, name)
                }
                ("", "configmaps", "", "get" | "list" | "watch")
                    if (namespace, name) == (node_network::NAMESPACE, node_network::CONFIG_MAP)
                        || (namespace, name) == (corefile::NAMESPACE, corefile::CONFIG_MAP) =>
                {
                    true
                }
                ("", "configmaps", "", "get" | "list" | "watch")
                | ("", "persistentvolumeclaims" | "serviceaccounts", "", "get")
                | ("", "persistentvolumeclaims", "status", "update" | "patch")
                | ("", "serviceaccounts", "token", "create")
                | ("resource.k8s.io", "resourceclaims", "", "get") => is_referenced(),
                ("", "persistentvolumes", "", "get") => self.claims(node, name),
                ("storage.k8s.io", "volumeattachments", "", "get") => {
                    let attachment = self.storage.local_object(VolumeAttachment::TYPE, group, resource, "", name);
                    attachment.is_some_and(|it| VolumeAttachment::of(&it).spec().node_name() == node)
                }
                // The addresses of the masters.
                ("discovery.k8s.io", "endpointslices", "", "get") => (namespace, name) == ("default", "kubernetes"),
                _ => false,
            }
    }

    /// True when a pod bound to the node refers to the object.
    fn is_referenced(&self, node: &str, resource: &str, namespace: &str, name: &str) -> bool {
        // A list over all namespaces would show what has the same name elsewhere.
        if namespace.is_empty() || name.is_empty() {
            return false;
        }
        self.pods_by_node.any(node, namespace, |pod| referenced_by(pod, resource).iter().any(|own| own == name))
    }

    /// True when a pod bound to the node refers to the claim that the PersistentVolume belongs to.
    fn claims(&self, node: &str, volume: &str) -> bool {
        let volume = self.storage.local_object(PersistentVolume::TYPE, "", "persistentvolumes", "", volume);
        let claim = PersistentVolume::of(volume.as_ref()).spec().claim_ref();
        self.is_referenced(node, "persistentvolumeclaims", claim.namespace(), claim.name())
    }

    /// True when one of the node's storage tasks names the Secret.
    fn has_task_with(&self, node: &str, namespace: &str, name: &str) -> bool {
        let stored = self.storage.local_json(GROUP, "nodestorages", "", node);
        let Some(Ok(storage)) = stored.map(serde_json::from_value::<NodeStorage>) else { return false };
        let mut secrets = storage.spec.tasks.values().filter_map(|task| task.directory()?.secret_ref.as_ref());
        secrets.any(|secret| secret.namespace == namespace && secret.name == name)
    }

    /// True when the node needs the Secret to mount a PersistentVolume of one of its pods.
    fn mounts_with(&self, node: &str, namespace: &str, name: &str) -> bool {
        if namespace.is_empty() || name.is_empty() {
            return false;
        }
        let needs_secret = |volume: &StoredObject| {
            let Ok(spec) = volume.decode_part(Part::Spec, PersistentVolumeSpec::TYPE) else { return false };
            references::secrets_of_volume(PersistentVolumeSpec::of(&spec)).contains(&(namespace, name))
        };
        self.pods_by_node.any(node, "", |pod| {
            referenced_by(pod, "persistentvolumeclaims").iter().any(|claim| {
                self.volumes_by_claim.any(&format!("{}/{claim}", pod.header().namespace), "", needs_secret)
            })
        })
    }
}

/// True when the field selector admits only objects of this node. Further terms can only narrow that.
fn selects_node(field_selector: &str, node: &str) -> bool {
    let selector = FieldSelector::parse(field_selector).unwrap_or_default();
    selector.required_values("spec.nodeName").any(|name| name == node)
}

/// The names of the objects of a resource that a pod gives its node access to.
fn referenced_by(pod: &StoredObject, resource: &str) -> Vec<String> {
    match pod.to_object(Pod::TYPE).as_ref().map(Pod::of) {
        // A node makes its mirror pods itself, so they grant it nothing.
        Ok(pod) if !references::is_mirror(pod) => references::of_pod(pod, resource),
        _ => Vec::new(),
    }
}

fn node_of(pods: &Resource, pod: &StoredObject) -> Option<String> {
    pods.field(pod.header(), "spec.nodeName").filter(|node| !node.is_empty()).map(str::to_owned)
}

/// `namespace/name` of the claim that a PersistentVolume belongs to.
fn claim_of(_: &Resource, volume: &StoredObject) -> Option<String> {
    let spec = volume.decode_part(Part::Spec, PersistentVolumeSpec::TYPE).ok()?;
    let claim = PersistentVolumeSpec::of(&spec).claim_ref();
    let is_named = !claim.namespace().is_empty() && !claim.namespace().contains('/') && !claim.name().is_empty();
    is_named.then(|| format!("{}/{}", claim.namespace(), claim.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_term_can_confine_a_selector_to_the_node() {
        for (selector, expected) in [
            ("spec.nodeName=one", true),
            ("spec.nodeName=one,spec.nodeName=", true),
            ("spec.nodeName=another,spec.nodeName==one", true),
            ("spec.nodeName=another,spec.nodeName!=one", false),
            ("spec.nodeName=one,malformed", false),
            ("metadata.name=one", false),
            ("", false),
        ] {
            assert_eq!(selects_node(selector, "one"), expected, "{selector}");
        }
    }
}
