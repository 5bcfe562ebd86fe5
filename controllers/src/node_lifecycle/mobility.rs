//! Decides whether evicting a pod from a failed node would let its workload run elsewhere.

use std::collections::BTreeMap;

use client::Key;
use client::matching::{selects_node, term_matches};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;

use crate::framework::caches::Caches;
use crate::framework::caches::resources::NODES;
use crate::framework::caches::storage::claims_of;
use crate::stateful_set::POD_NAME;

/// What would follow a pod's eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mobility {
    /// A replacement starts on another node.
    Free,
    /// Its workload allows only one copy, and this one may still run.
    Exclusive,
    /// Nothing would replace it, or the replacement fits no other node.
    Tied,
}

pub(super) fn of(caches: &Caches, pod: &Pod) -> Mobility {
    let Some(spec) = pod.spec.as_ref().filter(|_| has_controller(pod)) else { return Mobility::Tied };
    let claims: Vec<PersistentVolumeClaim> = claims_of(pod).filter_map(|key| caches.typed(&key)).collect();
    let replica_set: Option<ReplicaSet> = controller(&pod.metadata, "ReplicaSet").and_then(|key| caches.typed(&key));

    // The claims of ephemeral volumes end with the pod, and its replacement gets new ones.
    let lasting = claims.iter().filter(|claim| controller(&claim.metadata, "Pod").is_none());
    let affinities: Vec<NodeSelector> = lasting.filter_map(|claim| node_affinity(caches, claim)).collect();
    if replica_set.as_ref().is_some_and(names_a_node) || !fits_another_node(caches, spec, &affinities) {
        return Mobility::Tied;
    }

    let is_recreated = replica_set.is_some_and(|set| strategy(caches, &set).as_deref() == Some("Recreate"));
    if has_identity(pod) || is_recreated || claims.iter().any(is_for_one_pod) {
        return Mobility::Exclusive;
    }
    Mobility::Free
}

/// Whether the next pod of a StatefulSet will have the same name. One whose set is gone, or has released it, still has the label.
pub(super) fn has_identity(pod: &Pod) -> bool {
    controller(&pod.metadata, "StatefulSet").is_some() || pod.labels().contains_key(POD_NAME)
}

fn has_controller(pod: &Pod) -> bool {
    pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true))
}

/// The object's controller, if it is of this kind.
fn controller(metadata: &ObjectMeta, kind: &str) -> Option<Key> {
    let mut owners = metadata.owner_references.iter().flatten();
    let owner = owners.find(|owner| owner.controller == Some(true) && owner.kind == kind)?;
    Some(Key::new(metadata.namespace.as_deref()?, owner.name.as_str()))
}

fn names_a_node(set: &ReplicaSet) -> bool {
    let template = set.spec.template.as_ref().and_then(|template| template.spec.as_ref());
    template.and_then(|spec| spec.node_name.as_ref()).is_some_and(|name| !name.is_empty())
}

fn strategy(caches: &Caches, set: &ReplicaSet) -> Option<String> {
    caches.typed::<Deployment>(&controller(&set.metadata, "Deployment")?)?.spec.strategy?.type_
}

fn is_for_one_pod(claim: &PersistentVolumeClaim) -> bool {
    let mut modes = claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    modes.any(|mode| mode == "ReadWriteOncePod")
}

/// The nodes that can reach the claim's volume, unless all can.
fn node_affinity(caches: &Caches, claim: &PersistentVolumeClaim) -> Option<NodeSelector> {
    let name = claim.spec.as_ref()?.volume_name.as_deref()?;
    caches.typed::<PersistentVolume>(&Key::new("", name))?.spec?.node_affinity?.required
}

/// Only the pod's and its volumes' choice of nodes counts. A lack of room does not, since an autoscaler may provide it.
fn fits_another_node(caches: &Caches, spec: &PodSpec, affinities: &[NodeSelector]) -> bool {
    let fits = |name: &str, labels: &BTreeMap<String, String>| {
        let reaches =
            |affinity: &NodeSelector| affinity.node_selector_terms.iter().any(|term| term_matches(term, name, labels));
        selects_node(spec, name, labels) && affinities.iter().all(reaches)
    };

    let fits_any_node = fits("", &BTreeMap::new());
    fits_any_node
        || caches.of(&NODES).list().iter().any(|node| {
            let header = node.object.header();
            let labels = header.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
            spec.node_name.as_deref() != Some(&*header.name) && fits(&header.name, &labels)
        })
}
