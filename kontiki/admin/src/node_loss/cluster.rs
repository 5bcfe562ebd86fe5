//! The objects that the analysis reads, indexed.

use std::collections::{BTreeMap, BTreeSet};

use client::{Key, storage};
use k8s_openapi::{
    api::core::v1::{Node, PersistentVolume, Pod},
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kontiki_access::store_report::MemberReport;
use kube::ResourceExt as _;

pub(super) struct Cluster {
    pub(super) nodes: BTreeMap<String, Node>,
    /// By node, without those that are being deleted.
    pub(super) pods: BTreeMap<String, Vec<Pod>>,
    /// By claim: the volumes that have a node affinity and outlive their pods.
    pub(super) volumes: BTreeMap<Key, Volume>,
    pub(super) masters: Vec<MemberReport>,
}

pub(super) struct Volume {
    pub(super) object: PersistentVolume,
    /// The nodes that reach it.
    pub(super) nodes: BTreeSet<String>,
}

impl Cluster {
    pub(super) fn new(
        nodes: Vec<Node>,
        pods: Vec<Pod>,
        volumes: Vec<PersistentVolume>,
        masters: Vec<MemberReport>,
    ) -> Self {
        let nodes: BTreeMap<String, Node> = nodes.into_iter().map(|node| (node.name_any(), node)).collect();
        let index = |object: PersistentVolume| {
            let volume =
                Some(storage::Volume::new(&object)).filter(|it| it.node_affinity.is_some() && it.phase == "Bound")?;
            let reaching = nodes.iter().filter(|(name, node)| volume.is_reachable_from(name, node.labels()));
            let nodes = reaching.map(|(name, _)| name.clone()).collect();
            Some((volume.claim?.key, Volume { object, nodes }))
        };
        let mut volumes: BTreeMap<Key, Volume> = volumes.into_iter().filter_map(index).collect();
        let mut by_node: BTreeMap<String, Vec<Pod>> = BTreeMap::new();
        for pod in pods {
            for claim in claims(&pod, true) {
                volumes.remove(&claim);
            }
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default();
            if nodes.contains_key(&node) && pod.metadata.deletion_timestamp.is_none() {
                by_node.entry(node).or_default().push(pod);
            }
        }
        Self { nodes, pods: by_node, volumes, masters }
    }

    pub(super) fn pods_on(&self, node: &str) -> &[Pod] {
        self.pods.get(node).map_or_default(Vec::as_slice)
    }

    /// The nodes that reach all volumes of the pod; `None` if any node does.
    pub(super) fn nodes_for_volumes(&self, pod: &Pod) -> Option<BTreeSet<String>> {
        claims(pod, false).filter_map(|claim| Some(self.volumes.get(&claim)?.nodes.clone())).reduce(|a, b| &a & &b)
    }
}

fn claims(pod: &Pod, ephemeral: bool) -> impl Iterator<Item = Key> {
    let all = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let wanted = all.filter(move |volume| volume.ephemeral.is_some() == ephemeral);
    wanted.filter_map(|volume| Some(Key::new(pod.namespace()?, storage::claim_name(&pod.name_any(), volume)?)))
}

pub(super) fn controller(pod: &Pod) -> Option<&OwnerReference> {
    pod.owner_references().iter().find(|owner| owner.controller == Some(true))
}

/// Like `Deployment shop/web`. A pod without a controller has none, nor has one that exists only for its node.
pub(super) fn workload(pod: &Pod) -> Option<String> {
    let owner = controller(pod).filter(|owner| !matches!(owner.kind.as_str(), "DaemonSet" | "Node"))?;
    let hash = pod.labels().get("pod-template-hash").filter(|_| owner.kind == "ReplicaSet");
    let (kind, name) = match hash.and_then(|hash| owner.name.strip_suffix(&format!("-{hash}"))) {
        Some(name) => ("Deployment", name),
        None => (owner.kind.as_str(), owner.name.as_str()),
    };
    Some(format!("{kind} {}/{name}", pod.namespace()?))
}
