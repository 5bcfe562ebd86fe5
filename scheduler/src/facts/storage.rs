//! Projections of the objects that bear on where a pod's volumes can be.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use apimachinery::selector::{LabelSelector, Operator, Requirement};
use apimachinery::stored::StoredObject;
use client::storage::{self, Claim, CsiVolume, NO_PROVISIONER, Volume, WAIT_FOR_FIRST_CONSUMER, claim_name};
use client::{Key, Resource, csi_translation, decoders};
use k8s_openapi::api::core::v1::{self as core, PodSpec, TopologySelectorTerm};

use super::decode;
use crate::selectors::Selector;

pub(crate) const CLAIMS: Resource = Resource::new("", "v1", "persistentvolumeclaims");
pub(crate) const VOLUMES: Resource = Resource::new("", "v1", "persistentvolumes");

/// The volumes of a pod that outlast it or that other pods may want.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodVolumes {
    /// Each claim once, and whether it is that of a generic ephemeral volume.
    pub(crate) claims: Box<[(Key, bool)]>,
    /// The cloud disks that the pod names itself.
    pub(crate) inline: Box<[CsiVolume]>,
    /// The disks that pods on one node can share only if all of them say so, and whether this pod does.
    pub(crate) exclusive: Box<[(String, bool)]>,
}

impl PodVolumes {
    pub(super) fn new(namespace: &str, name: &str, spec: &PodSpec) -> Self {
        let volumes = || spec.volumes.iter().flatten();
        let mut claims: Vec<(Key, bool)> = Vec::new();
        for volume in volumes() {
            if let Some(claim) = claim_name(name, volume)
                && claims.iter().all(|(known, _)| *known.name != *claim)
            {
                claims.push((Key::new(namespace, claim), volume.ephemeral.is_some()));
            }
        }
        let translated = volumes().filter_map(|volume| csi_translation::inline_volume(volume, namespace)?.ok());
        Self {
            claims: claims.into(),
            inline: translated.filter_map(|disk| CsiVolume::of(&disk)).collect(),
            exclusive: volumes().filter_map(exclusive_disk).collect(),
        }
    }

    pub(crate) fn claim_keys(&self) -> impl Iterator<Item = &Key> {
        self.claims.iter().map(|(key, _)| key)
    }
}

fn exclusive_disk(volume: &core::Volume) -> Option<(String, bool)> {
    if let Some(disk) = &volume.gce_persistent_disk {
        return Some((format!("gce {}", disk.pd_name), disk.read_only == Some(true)));
    }
    if let Some(disk) = &volume.iscsi {
        return Some((format!("iscsi {}", disk.iqn), disk.read_only == Some(true)));
    }
    volume.aws_elastic_block_store.as_ref().map(|disk| (format!("ebs {}", disk.volume_id), false))
}

/// A StorageClass.
#[derive(Debug)]
pub(crate) struct Class {
    /// A CSI driver's name in place of an in-tree one; `None` if the class's volumes are created by hand.
    pub(crate) provisioner: Option<String>,
    pub(crate) waits_for_consumer: bool,
    /// Empty allows every node.
    topologies: Vec<LabelSelector>,
}

impl Class {
    pub(crate) fn allows(&self, labels: &BTreeMap<String, String>) -> bool {
        // An empty term matches no node.
        let matches =
            |term: &LabelSelector| !term.is_everything() && term.matches(|key| labels.get(key).map(String::as_str));
        self.topologies.is_empty() || self.topologies.iter().any(matches)
    }
}

/// A CSIStorageCapacity.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Capacity {
    pub(crate) class: String,
    pub(crate) nodes: Selector,
    /// The largest volume that can be created.
    pub(crate) bytes: i64,
    /// The room for all new volumes together.
    pub(crate) free: i64,
}

/// A VolumeAttachment of a PersistentVolume.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Attachment {
    pub(crate) node: String,
    pub(crate) volume: String,
}

/// A CSIDriver.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Driver {
    pub(crate) publishes_capacity: bool,
    /// `preventPodSchedulingIfMissing`: its volumes go only to nodes on which it has registered.
    pub(crate) must_be_registered: bool,
}

/// The drivers that have registered on a node, each with the most volumes that it can attach there.
pub(crate) type Limits = BTreeMap<String, Option<usize>>;

pub(crate) fn claim(object: &StoredObject) -> Option<Arc<Claim>> {
    Some(Arc::new(Claim::new(&decode(object, decoders::persistent_volume_claim)?)))
}

pub(crate) fn volume(object: &StoredObject) -> Option<Arc<Volume>> {
    let object = decode(object, decoders::persistent_volume)?;
    let mut volume = Volume::new(&object);
    // A restore brings the data to wherever the pod is placed.
    let annotation = |name| storage::annotation(&object.metadata, name);
    if let Some(nodes) = annotation(kontiki_api::local_storage::HOLD).and(annotation(storage::CANDIDATE_NODES)) {
        let (key, operator) = ("kubernetes.io/hostname".to_owned(), "In".to_owned());
        let values = Some(nodes.split(',').map(str::to_owned).collect());
        let match_expressions = Some(vec![core::NodeSelectorRequirement { key, operator, values }]);
        volume.node_affinity = Some(vec![core::NodeSelectorTerm { match_expressions, match_fields: None }]);
    }
    Some(Arc::new(volume))
}

pub(crate) fn class(object: &StoredObject) -> Option<Arc<Class>> {
    let class = decode(object, decoders::storage_class)?;
    let provisioner = csi_translation::driver_of_provisioner(&class.provisioner).unwrap_or(&class.provisioner);
    Some(Arc::new(Class {
        provisioner: (provisioner != NO_PROVISIONER).then(|| provisioner.to_owned()),
        waits_for_consumer: class.volume_binding_mode.as_deref() == Some(WAIT_FOR_FIRST_CONSUMER),
        topologies: class.allowed_topologies.iter().flatten().map(topology).collect(),
    }))
}

fn topology(term: &TopologySelectorTerm) -> LabelSelector {
    let all = term.match_label_expressions.iter().flatten();
    all.map(|one| Requirement { key: one.key.clone(), operator: Operator::In(one.values.clone()) }).collect()
}

pub(crate) fn driver(object: &StoredObject) -> Option<Driver> {
    let spec = decode(object, decoders::csi_driver)?.spec;
    Some(Driver {
        publishes_capacity: spec.storage_capacity == Some(true),
        must_be_registered: spec.prevent_pod_scheduling_if_missing == Some(true),
    })
}

/// Nothing if no node can use it.
pub(crate) fn capacity(object: &StoredObject) -> Option<Capacity> {
    let capacity = decode(object, decoders::csi_storage_capacity)?;
    Some(Capacity {
        nodes: Selector::parse(capacity.node_topology.as_ref()?)?,
        bytes: storage::bytes(capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref())?),
        free: storage::bytes(capacity.capacity.as_ref().or(capacity.maximum_volume_size.as_ref())?),
        class: capacity.storage_class_name,
    })
}

/// Nothing if the CSINode has no driver.
pub(crate) fn limits(object: &StoredObject) -> Option<Limits> {
    let drivers = decode(object, decoders::csi_node)?.spec.drivers.into_iter();
    let limits: Limits = drivers
        .map(|driver| (driver.name, driver.allocatable.and_then(|limit| usize::try_from(limit.count?).ok())))
        .collect_map();
    (!limits.is_empty()).then_some(limits)
}

pub(crate) fn attachment(object: &StoredObject) -> Option<Attachment> {
    let spec = decode(object, decoders::volume_attachment)?.spec;
    Some(Attachment { node: spec.node_name, volume: spec.source.persistent_volume_name? })
}
