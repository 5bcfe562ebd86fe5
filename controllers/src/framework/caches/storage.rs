//! Indexes of claims, volumes, attachments and the pods that use them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::LazyLock;

use apimachinery::stored::Part;
use client::cache::Entry;
use client::storage::{AccessModes, Claim, CsiVolume, Shape, Volume, annotation, claim_name};
use client::{Cache, Key, Resource, csi_translation};
use k8s_openapi::api::core::v1::{self as core, Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use memchr::memmem::Finder;

use super::resources::{NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, VOLUME_ATTACHMENTS};
use super::{Cached, Caches, Digest, decode};
use crate::meta::{self, selects};

/// On the VolumeAttachments of the attach controller: the volume's unique name. It outlasts the PersistentVolume.
pub(crate) const ATTACHED_VOLUME: &str = "kontiki.io/volume";

/// A pod whose spec has none of these needs no controller for its volumes, and is not decoded.
static PERSISTENT_TYPES: LazyLock<[Finder<'static>; 9]> = LazyLock::new(|| {
    let fields = [
        "\"persistentVolumeClaim\":",
        "\"ephemeral\":",
        "\"awsElasticBlockStore\":",
        "\"azureDisk\":",
        "\"azureFile\":",
        "\"cinder\":",
        "\"gcePersistentDisk\":",
        "\"portworxVolume\":",
        "\"vsphereVolume\":",
    ];
    fields.map(Finder::new)
});

fn claim_term(claim: &Key) -> String {
    format!("claim {claim}")
}

fn volume_term(name: &str) -> String {
    ["volume ", name].concat()
}

fn csi_term(unique_name: &str) -> String {
    ["csi ", unique_name].concat()
}

fn node_term(name: &str) -> String {
    ["attached to ", name].concat()
}

fn pending_term(class: &str) -> String {
    format!("pending {class:?}")
}

/// The rest of the term is what the volume offers, so that matching decodes no volume.
fn available_prefix(class: &str) -> String {
    format!("available {class:?} ")
}

/// The pod, if it may have a claim or a cloud disk.
pub(crate) fn pod_with_storage(entry: &Entry<Digest>) -> Option<Pod> {
    let spec = entry.object.part(Part::Spec);
    PERSISTENT_TYPES.iter().find_map(|field| field.find(spec))?;
    decode(entry)
}

pub(crate) fn volumes_of(pod: &Pod) -> impl Iterator<Item = &core::Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

pub(crate) fn claims_of(pod: &Pod) -> impl Iterator<Item = Key> {
    let namespace = client::pod::namespace(pod);
    let name = meta::name(pod);
    volumes_of(pod).filter_map(move |volume| Some(Key::new(namespace, claim_name(name, volume)?)))
}

/// The cloud disks that a pod names itself, as CSI volumes.
pub(crate) fn inline_disks_of(pod: &Pod) -> impl Iterator<Item = PersistentVolume> {
    let namespace = client::pod::namespace(pod);
    volumes_of(pod).filter_map(move |volume| csi_translation::inline_volume(volume, namespace)?.ok())
}

pub(crate) fn claim_of(entry: &Entry<Digest>) -> Option<Claim> {
    decode(entry).map(|claim| Claim::new(&claim))
}

pub(crate) fn volume_of(entry: &Entry<Digest>) -> Option<Volume> {
    decode(entry).map(|volume| Volume::new(&volume))
}

pub(super) fn pod_terms(entry: &Entry<Digest>) -> Vec<String> {
    let Some(pod) = pod_with_storage(entry) else { return Vec::new() };
    let disks = inline_disks_of(&pod).filter_map(|disk| CsiVolume::of(&disk)).map(|csi| csi_term(&csi.unique_name()));
    claims_of(&pod).map(|claim| claim_term(&claim)).chain(disks).collect()
}

pub(super) fn node_terms(node: &Node) -> Vec<String> {
    let attached = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
    let in_use = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
    let names: BTreeSet<&String> = attached.map(|volume| &volume.name).chain(in_use).collect();
    names.into_iter().map(|name| csi_term(name)).collect()
}

pub(super) fn claim_terms(entry: &Entry<Digest>) -> Vec<String> {
    match claim_of(entry) {
        Some(claim) if !claim.volume.is_empty() => vec![volume_term(&claim.volume)],
        Some(claim) if !claim.bind_completed && !claim.deleting => vec![pending_term(&claim.request.class)],
        _ => Vec::new(),
    }
}

pub(super) fn volume_terms(entry: &Entry<Digest>) -> Vec<String> {
    let Some(volume) = volume_of(entry) else { return Vec::new() };
    let mut terms = Vec::from_iter(volume.claim.as_ref().map(|claim| claim_term(&claim.key)));
    terms.extend(volume.csi.as_ref().or(volume.attached_as.as_ref()).map(|csi| csi_term(&csi.unique_name())));
    if volume.is_available() {
        let Shape { class, attributes_class, block, modes, bytes } = &volume.offer;
        terms.push(format!("{}{} {bytes} {block} {attributes_class}", available_prefix(class), modes.0));
    }
    terms
}

pub(super) fn attachment_terms(entry: &Entry<Digest>) -> Vec<String> {
    let Some(attachment) = decode::<VolumeAttachment>(entry) else { return Vec::new() };
    let mut terms = vec![node_term(&attachment.spec.node_name)];
    terms.extend(annotation(&attachment.metadata, ATTACHED_VOLUME).map(csi_term));
    terms.extend(attachment.spec.source.persistent_volume_name.as_deref().map(volume_term));
    terms
}

/// The available volumes of one class, from which one reconcile takes.
pub(crate) struct Pool {
    volumes: Cache<Digest>,
    /// The best fit comes first.
    groups: Vec<Group>,
}

/// Volumes that offer the same.
struct Group {
    offer: Shape,
    term: String,
    /// Read when first needed.
    left: Option<VecDeque<Cached>>,
}

impl Group {
    fn parse(class: &str, rest: &str) -> Option<Self> {
        let mut words = rest.splitn(4, ' ');
        let (modes, bytes) = (AccessModes(words.next()?.parse().ok()?), words.next()?.parse().ok()?);
        let (block, attributes_class) = (words.next()?.parse().ok()?, words.next()?.to_owned());
        let offer = Shape { class: class.to_owned(), attributes_class, block, modes, bytes };
        Some(Self { offer, term: available_prefix(class) + rest, left: None })
    }
}

impl Pool {
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The size of the largest volume.
    pub(crate) fn largest(&self) -> Option<i64> {
        self.groups.iter().map(|group| group.offer.bytes).max()
    }

    /// Removes the volume that fits the claim best.
    pub(crate) fn take(&mut self, claim: &Claim) -> Option<Cached> {
        let Self { volumes, groups } = self;
        let is_selected =
            |entry: &Cached| claim.selector.as_ref().is_none_or(|selector| selects(selector, entry.object.header()));
        groups.iter_mut().filter(|group| group.offer.mismatch(&claim.request).is_none()).find_map(|group| {
            let left = group.left.get_or_insert_with(|| volumes.by_term(&group.term).into());
            let position = left.iter().position(is_selected)?;
            left.remove(position)
        })
    }
}

impl Caches {
    pub(crate) fn pods_using_claim(&self, claim: &Key) -> Vec<Cached> {
        self.of(&PODS).by_term(&claim_term(claim))
    }

    /// The volumes whose `claimRef` has this namespace and name.
    pub(crate) fn volumes_claimed_by(&self, claim: &Key) -> Vec<Cached> {
        self.of(&PERSISTENT_VOLUMES).by_term(&claim_term(claim))
    }

    /// The claims or VolumeAttachments that name a PersistentVolume.
    pub(crate) fn naming_volume(&self, resource: &Resource, volume: &str) -> Vec<Cached> {
        self.of(resource).by_term(&volume_term(volume))
    }

    /// The claims of a class that look for a volume.
    pub(crate) fn pending_claims(&self, class: &str) -> Vec<Cached> {
        self.of(&PERSISTENT_VOLUME_CLAIMS).by_term(&pending_term(class))
    }

    pub(crate) fn available_volumes(&self, class: &str) -> Pool {
        let volumes = self.of(&PERSISTENT_VOLUMES);
        let offers = volumes.terms_after(&available_prefix(class));
        let mut groups: Vec<Group> = offers.iter().filter_map(|rest| Group::parse(class, rest)).collect();
        groups.sort_by_key(|group| group.offer.rank());
        Pool { volumes, groups }
    }

    /// The PersistentVolumes, VolumeAttachments, pods or nodes that name a CSI volume.
    pub(crate) fn naming_csi_volume(&self, resource: &Resource, unique_name: &str) -> Vec<Cached> {
        self.of(resource).by_term(&csi_term(unique_name))
    }

    /// The unique names of the CSI volumes of a driver that any object names, with repetitions.
    pub(crate) fn csi_volumes_of(&self, driver: &str) -> Vec<String> {
        let prefix = CsiVolume { driver: driver.to_owned(), handle: String::new() }.unique_name();
        let resources = [PERSISTENT_VOLUMES, VOLUME_ATTACHMENTS, PODS, NODES];
        let handles = resources.iter().flat_map(|resource| self.of(resource).terms_after(&csi_term(&prefix)));
        handles.map(|handle| format!("{prefix}{handle}")).collect()
    }

    pub(crate) fn attachments_on(&self, node: &str) -> Vec<Cached> {
        self.of(&VOLUME_ATTACHMENTS).by_term(&node_term(node))
    }
}
