//! What the attach controller reads about one volume: for each node, who needs it there and whether it is attached.

use std::collections::BTreeMap;
use std::time::Duration;

use client::Key;
use client::storage::{CsiVolume, FENCED_VOLUMES, RESTORED, Volume, annotation, claim_name};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{AttachedVolume, Node, ObjectReference};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::attachment_name;
use crate::framework::Context;
use crate::framework::caches::resources::{
    LEASES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, VOLUME_ATTACHMENTS,
};
use crate::framework::caches::storage::{
    ATTACHED_VOLUME, claim_of, inline_disks_of, pod_with_storage, volume_of, volumes_of,
};
use crate::framework::caches::{Cached, Caches, Digest, decode};
use crate::meta::{self, reference};
use crate::node_health::{UNREACHABLE, is_out_of_service, readiness, ready_condition, taints_of};
use crate::shared::forced_deletion::enforced_after;

/// On a node whose agent waits for this controller to attach its volumes.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// The volume and one node.
#[derive(Default)]
pub(super) struct Place {
    /// `None` if the node does not exist.
    pub(super) node: Option<NodeState>,
    pub(super) uses: Vec<Use>,
    pub(super) attachment: Option<Attachment>,
    /// Set if the node is unreachable, and has promised to cut the volume off when its fence runs out.
    pub(super) fence: Option<Fence>,
}

pub(super) struct Fence {
    /// The node's last renewal.
    pub(super) lease: Lease,
    /// Until the volume is certainly cut off.
    pub(super) remaining: Duration,
}

impl Fence {
    fn of(context: &Context<'_>, node: &NodeState, volume: &str) -> Option<Self> {
        node.fenced.lines().find(|fenced| node.unreachable && *fenced == volume)?;
        let entry = context.caches.get(&LEASES, &Key::new("kube-node-lease", node.key.name.clone()))?;
        let lease: Lease = decode(&entry)?;
        let age = context.elapsed_since(context.caches.renewed(&entry));
        let wait = enforced_after(&lease)?;
        Some(Self { remaining: wait.saturating_sub(age), lease })
    }
}

/// A pod that needs the volume.
pub(super) struct Use {
    pub(super) pod: ObjectReference,
    /// The name of the PersistentVolume.
    pub(super) volume: String,
    /// A VolumeAttachment's `spec.source`.
    pub(super) source: Value,
    pub(super) single_node: bool,
}

pub(super) struct Attachment {
    pub(super) object: VolumeAttachment,
    /// False for one that another cluster's controller created.
    pub(super) is_annotated: bool,
    pub(super) received: Instant,
}

impl Attachment {
    pub(super) fn key(&self) -> Key {
        Key::new("", meta::name(&self.object))
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.object.metadata.deletion_timestamp.is_some()
    }
}

#[derive(PartialEq)]
pub(super) struct NodeState {
    pub(super) key: Key,
    pub(super) revision: i64,
    pub(super) managed: bool,
    pub(super) ready: bool,
    pub(super) unreachable: bool,
    /// The annotation [`FENCED_VOLUMES`].
    pub(super) fenced: String,
    /// It has the annotation [`RESTORED`].
    pub(super) is_restored: bool,
    /// It is not ready, and an administrator has said that it is shut down.
    pub(super) out_of_service: bool,
    pub(super) in_use: Vec<String>,
    pub(super) attached: Vec<AttachedVolume>,
}

impl NodeState {
    pub(super) fn of(entry: &Cached) -> Option<Self> {
        let node: Node = decode(entry)?;
        let ready = readiness(&node) == "True";
        let out_of_service = is_out_of_service(&node);
        // A fence expires before a node that its observers still hear becomes Unknown.
        let unreachable = ready_condition(&node).is_some_and(|ready| ready.status == "Unknown")
            || taints_of(&node).any(|taint| taint.key == UNREACHABLE);

        let Node { metadata, status, .. } = node;
        let status = status.unwrap_or_default();
        Some(Self {
            key: Key::of(&entry.object),
            revision: entry.object.revision(),
            managed: annotation(&metadata, MANAGED).is_some(),
            ready,
            unreachable,
            fenced: annotation(&metadata, FENCED_VOLUMES).unwrap_or_default().to_owned(),
            is_restored: annotation(&metadata, RESTORED).is_some(),
            out_of_service,
            in_use: status.volumes_in_use.unwrap_or_default(),
            attached: status.volumes_attached.unwrap_or_default(),
        })
    }

    pub(super) fn lists(&self, volume: &str) -> bool {
        self.attached.iter().any(|attached| attached.name == volume)
    }

    pub(super) fn may_use(&self, volume: &str) -> bool {
        !self.out_of_service && self.in_use.iter().any(|used| used == volume)
    }
}

/// The node of a pod that has one and has not finished.
pub(super) fn node_of(pod: &Cached) -> Option<&str> {
    match &pod.projection {
        Digest::Pod(digest) if !digest.node.is_empty() && !digest.is_finished() => Some(&*digest.node),
        _ => None,
    }
}

/// Every node that needs the volume, has it or lists it.
pub(super) fn places(context: &Context<'_>, csi: &CsiVolume) -> BTreeMap<String, Place> {
    let (caches, name) = (context.caches, csi.unique_name());
    let volumes = caches.naming_csi_volume(&PERSISTENT_VOLUMES, &name);
    let mut places: BTreeMap<String, Place> = BTreeMap::new();
    let driver = caches.typed::<CSIDriver>(&Key::new("", &*csi.driver));
    if driver.is_none_or(|driver| driver.spec.attach_required != Some(false)) {
        let attached = volumes.iter().filter_map(|entry| volume_of(entry)).filter(|it| it.attached_as.is_some());
        let by_claim = attached.filter_map(|volume| uses_by_claim(caches, &volume)).flatten();
        for (node, used) in by_claim.chain(inline_uses(caches, csi)) {
            places.entry(node).or_default().uses.push(used);
        }
    }
    let by_name =
        volumes.iter().flat_map(|entry| caches.naming_volume(&VOLUME_ATTACHMENTS, &entry.object.header().name));
    for entry in caches.naming_csi_volume(&VOLUME_ATTACHMENTS, &name).into_iter().chain(by_name) {
        let Some(object) = decode::<VolumeAttachment>(&entry) else { continue };
        let node = object.spec.node_name.clone();
        // One with another name is somebody's own.
        if *entry.object.header().name == *attachment_name(csi, &node) {
            let is_annotated = annotation(&object.metadata, ATTACHED_VOLUME) == Some(name.as_str());
            places.entry(node).or_default().attachment =
                Some(Attachment { object, is_annotated, received: entry.received });
        }
    }
    for node in caches.naming_csi_volume(&NODES, &name) {
        places.entry(node.object.header().name.to_string()).or_default();
    }
    for (node, place) in &mut places {
        place.node = caches.named(&NODES, node.as_str()).and_then(|entry| NodeState::of(&entry));
        place.fence = place.node.as_ref().and_then(|node| Fence::of(context, node, &name));
        // The machine of a deleted Node may use the volume until its pods have been removed.
        if place.node.as_ref().is_some_and(|node| !node.managed) {
            place.uses.clear();
        }
    }
    places
}

/// The pods that use the volume through its claim, with their nodes.
fn uses_by_claim(caches: &Caches, volume: &Volume) -> Option<Vec<(String, Use)>> {
    let claim = claim_of(&*caches.get(&PERSISTENT_VOLUME_CLAIMS, &volume.claim.as_ref()?.key)?)?;
    if !volume.is_for(&claim) || claim.volume != volume.name {
        return None;
    }
    let pods = caches.pods_using_claim(&claim.key);
    let uses = pods.iter().filter_map(|entry| {
        let (node, pod, header) = (node_of(entry)?, pod_with_storage(entry)?, entry.object.header());
        let is_owner = claim.owner.as_deref() == Some(&*header.uid);
        let mut own = volumes_of(&pod).filter(|source| source.ephemeral.is_none() || is_owner);
        own.find(|source| claim_name(&header.name, source).as_deref() == Some(&*claim.key.name))?;
        let used = Use {
            pod: reference(&pod),
            volume: volume.name.clone(),
            source: json!({"persistentVolumeName": volume.name}),
            single_node: volume.single_node,
        };
        Some((node.to_owned(), used))
    });
    Some(uses.collect())
}

/// The pods that name the cloud disk themselves, with their nodes.
fn inline_uses(caches: &Caches, csi: &CsiVolume) -> Vec<(String, Use)> {
    let pods = caches.naming_csi_volume(&PODS, &csi.unique_name());
    let uses = pods.iter().filter_map(|entry| {
        let (node, pod) = (node_of(entry)?, pod_with_storage(entry)?);
        let disk = inline_disks_of(&pod).find(|disk| CsiVolume::of(disk).as_ref() == Some(csi))?;
        let Volume { name, single_node, .. } = Volume::new(&disk);
        let source = json!({"inlineVolumeSpec": disk.spec});
        Some((node.to_owned(), Use { pod: reference(&pod), volume: name, source, single_node }))
    });
    uses.collect()
}
