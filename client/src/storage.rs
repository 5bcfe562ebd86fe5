//! Claims and volumes as the binder, the attach controller and the scheduler see them, and the rules by which they match.

use std::collections::BTreeMap;

use apimachinery::facts::{class::storage_class, pod::ephemeral_claim_name};
use apimachinery::quantity::Quantity;
use apimachinery::selector::LabelSelector;
use k8s_openapi::api::core::v1::{self as core, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::matching::{label_selector, term_matches};
use crate::{Key, csi_translation};

/// On a claim: the binder has bound it.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// On a claim or a volume: Kubernetes wrote its half of the binding, not a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// On a claim: the node that the scheduler has chosen for its first pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// On a local volume that is about to get new data: the nodes that could have it, separated by commas.
pub const CANDIDATE_NODES: &str = "local.kontiki.io/candidate-nodes";
/// The condition that a claim has for as long as its volume's node is gone or unreachable.
pub const NODE_LOST: &str = "VolumeNodeLost";
/// The provisioner of a class whose volumes are all created by hand.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The `volumeBindingMode` of a class whose claims are bound when their first pod is scheduled.
pub const WAIT_FOR_FIRST_CONSUMER: &str = "WaitForFirstConsumer";
/// The attacher of iSCSI volumes. The attach controller only keeps them to one node.
pub const ISCSI_ATTACHER: &str = "iscsi.kontiki.io";
/// On a Node: those of its `volumesInUse` that it stops writing to when its fence runs out, one a line.
pub const FENCED_VOLUMES: &str = "kontiki.io/fenced-volumes";
/// On a Node that had attached volumes in the backup that the cluster was restored from.
pub const RESTORED: &str = "kontiki.io/restored";

/// A set of access modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessModes(pub u8);

impl AccessModes {
    const NAMES: [&str; 4] = ["ReadWriteOnce", "ReadWriteOncePod", "ReadOnlyMany", "ReadWriteMany"];

    /// The set with these names.
    pub fn of(names: &[String]) -> Self {
        let bit = |name: &String| Self::NAMES.iter().position(|known| known == name).map_or(0, |index| 1_u8 << index);
        Self(names.iter().map(bit).fold(0, |all, bit| all | bit))
    }

    /// Whether only one pod may use the volume.
    pub fn is_single_pod(self) -> bool {
        self.0 & 0b10 != 0
    }

    /// Whether the volume may be attached to only one node.
    pub fn is_single_node(self) -> bool {
        self.0 != 0 && self.0 & 0b1100 == 0
    }
}

/// What a claim requests, or what a volume offers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// The storage class; empty for none.
    pub class: String,
    /// The VolumeAttributesClass; empty for none.
    pub attributes_class: String,
    /// Whether `volumeMode` is `Block`.
    pub block: bool,
    /// The access modes.
    pub modes: AccessModes,
    /// The size.
    pub bytes: i64,
}

impl Shape {
    /// Why this offer does not meet a request, in Kubernetes' words.
    pub fn mismatch(&self, request: &Self) -> Option<&'static str> {
        if self.class != request.class {
            return Some("storageClassName does not match");
        }
        self.mismatch_in_any_class(request)
    }

    fn mismatch_in_any_class(&self, request: &Self) -> Option<&'static str> {
        let checks = [
            (self.bytes < request.bytes, "requested PV is too small"),
            (self.attributes_class != request.attributes_class, "volumeAttributesClassName does not match"),
            (self.block != request.block, "incompatible volumeMode"),
            (request.modes.0 & !self.modes.0 != 0, "incompatible accessMode"),
        ];
        checks.into_iter().find_map(|(fails, why)| fails.then_some(why))
    }

    /// Of the volumes that meet a request, the one with the lowest rank is taken: the fewest modes, then the smallest.
    pub fn rank(&self) -> (u32, AccessModes, i64) {
        (self.modes.0.count_ones(), self.modes, self.bytes)
    }
}

/// A PersistentVolumeClaim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Its namespace and name.
    pub key: Key,
    /// Its identity.
    pub uid: String,
    /// Its resource version.
    pub revision: i64,
    /// It is being deleted.
    pub deleting: bool,
    /// The uid of its controller.
    pub owner: Option<String>,
    /// What it asks for.
    pub request: Shape,
    /// It names no class, not even the empty one, and so gets the default class.
    pub wants_default_class: bool,
    /// The labels that its volume must have.
    pub selector: Option<LabelSelector>,
    /// `spec.volumeName`; empty if it has none.
    pub volume: String,
    /// It has the annotation [`BIND_COMPLETED`].
    pub bind_completed: bool,
    /// The annotation [`SELECTED_NODE`].
    pub selected_node: Option<String>,
    /// `status.phase`.
    pub phase: String,
}

impl Claim {
    /// The facts of a claim.
    pub fn new(claim: &PersistentVolumeClaim) -> Self {
        let (metadata, none) = (&claim.metadata, core::PersistentVolumeClaimSpec::default());
        let spec = claim.spec.as_ref().unwrap_or(&none);
        let class = storage_class(spec.storage_class_name.as_deref(), |key| annotation(metadata, key));
        let owner = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        Self {
            key: Key::new(text(metadata.namespace.as_ref()), text(metadata.name.as_ref())),
            uid: text(metadata.uid.as_ref()),
            revision: revision(metadata),
            deleting: metadata.deletion_timestamp.is_some(),
            owner: owner.map(|owner| owner.uid.clone()),
            request: Shape {
                class: class.unwrap_or_default().to_owned(),
                attributes_class: text(spec.volume_attributes_class_name.as_ref()),
                block: spec.volume_mode.as_deref() == Some("Block"),
                modes: AccessModes::of(spec.access_modes.as_deref().unwrap_or_default()),
                bytes: storage_bytes(spec.resources.as_ref().and_then(|resources| resources.requests.as_ref())),
            },
            wants_default_class: class.is_none(),
            selector: spec.selector.as_ref().and_then(label_selector),
            volume: text(spec.volume_name.as_ref()),
            bind_completed: annotation(metadata, BIND_COMPLETED).is_some(),
            selected_node: annotation(metadata, SELECTED_NODE).map(str::to_owned),
            phase: text(claim.status.as_ref().and_then(|status| status.phase.as_ref())),
        }
    }

    /// Whether the binder has bound it to a volume.
    pub fn is_bound(&self) -> bool {
        self.bind_completed && !self.volume.is_empty()
    }

    /// The merge patch that reserves a volume for this claim, if the volume is still at that revision.
    pub fn reservation(&self, volume_revision: i64) -> Value {
        let reference = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": &*self.key.namespace, "name": &*self.key.name,
            "uid": self.uid, "resourceVersion": self.revision.to_string(),
        });
        json!({
            "metadata": {"resourceVersion": volume_revision.to_string(), "annotations": {BOUND_BY_CONTROLLER: "yes"}},
            "spec": {"claimRef": reference},
        })
    }
}

/// A volume's `spec.claimRef`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRef {
    /// The claim's namespace and name.
    pub key: Key,
    /// Empty if a user has reserved the volume for whichever claim gets that name.
    pub uid: String,
}

/// A volume of a CSI driver.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CsiVolume {
    /// The driver's name.
    pub driver: String,
    /// What the driver calls the volume.
    pub handle: String,
}

impl CsiVolume {
    /// That of a volume with `spec.csi`.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        let csi = volume.spec.as_ref()?.csi.as_ref()?;
        Some(Self { driver: csi.driver.clone(), handle: csi.volume_handle.clone() })
    }

    /// What a volume with this spec is attached as, if attaching may apply to it.
    pub fn attached_as(spec: &core::PersistentVolumeSpec) -> Option<Self> {
        let is_single_node = AccessModes::of(spec.access_modes.as_deref().unwrap_or_default()).is_single_node();
        match (&spec.csi, &spec.iscsi) {
            (Some(csi), _) if is_single_node || csi.driver != kontiki_api::shared_storage::DRIVER => {
                Some(Self { driver: csi.driver.clone(), handle: csi.volume_handle.clone() })
            }
            // Without the portal: a target can have several.
            (_, Some(iscsi)) if is_single_node => {
                Some(Self { driver: ISCSI_ATTACHER.to_owned(), handle: format!("{}:{}", iscsi.iqn, iscsi.lun) })
            }
            _ => None,
        }
    }

    /// Whether no driver attaches it, so that a VolumeAttachment alone gives it to a node.
    pub fn is_built_in(&self) -> bool {
        [ISCSI_ATTACHER, kontiki_api::shared_storage::DRIVER].contains(&self.driver.as_str())
    }

    /// Its name in a node's `volumesInUse` and `volumesAttached`.
    pub fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }

    /// The inverse of [`CsiVolume::unique_name`].
    pub fn parse(unique_name: &str) -> Option<Self> {
        let (driver, handle) = unique_name.strip_prefix("kubernetes.io/csi/")?.split_once('^')?;
        Some(Self { driver: driver.to_owned(), handle: handle.to_owned() })
    }
}

/// A PersistentVolume. A cloud disk is described as its CSI driver sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// Its resource version.
    pub revision: i64,
    /// It is being deleted.
    pub deleting: bool,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// What it has.
    pub offer: Shape,
    /// The claim that it is bound to or reserved for.
    pub claim: Option<ClaimRef>,
    /// `status.phase`.
    pub phase: String,
    /// A node must match one of these terms to reach it.
    pub node_affinity: Option<Vec<NodeSelectorTerm>>,
    /// Its driver and handle.
    pub csi: Option<CsiVolume>,
    /// See [`CsiVolume::attached_as`].
    pub attached_as: Option<CsiVolume>,
    /// Whether it may be attached to only one node.
    pub single_node: bool,
}

impl Volume {
    /// The facts of a volume.
    pub fn new(volume: &PersistentVolume) -> Self {
        let (metadata, none) = (&volume.metadata, core::PersistentVolumeSpec::default());
        let translated = csi_translation::persistent_volume(volume).and_then(Result::ok);
        let effective = translated.as_ref().unwrap_or(volume);
        let [spec, effective_spec] = [volume, effective].map(|volume| volume.spec.as_ref().unwrap_or(&none));
        let modes =
            |spec: &core::PersistentVolumeSpec| AccessModes::of(spec.access_modes.as_deref().unwrap_or_default());
        let class = storage_class(spec.storage_class_name.as_deref(), |key| annotation(metadata, key));
        let required = effective_spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
        Self {
            name: text(metadata.name.as_ref()),
            revision: revision(metadata),
            deleting: metadata.deletion_timestamp.is_some(),
            labels: metadata.labels.clone().unwrap_or_default(),
            offer: Shape {
                class: class.unwrap_or_default().to_owned(),
                attributes_class: text(spec.volume_attributes_class_name.as_ref()),
                block: spec.volume_mode.as_deref() == Some("Block"),
                modes: modes(spec),
                bytes: storage_bytes(spec.capacity.as_ref()),
            },
            claim: spec.claim_ref.as_ref().map(|claim| ClaimRef {
                key: Key::new(text(claim.namespace.as_ref()), text(claim.name.as_ref())),
                uid: text(claim.uid.as_ref()),
            }),
            phase: text(volume.status.as_ref().and_then(|status| status.phase.as_ref())),
            node_affinity: required.map(|selector| selector.node_selector_terms.clone()),
            csi: CsiVolume::of(effective),
            attached_as: CsiVolume::attached_as(effective_spec),
            single_node: modes(effective_spec).is_single_node(),
        }
    }

    /// Whether any claim may have it.
    pub fn is_available(&self) -> bool {
        self.claim.is_none() && !self.deleting && self.phase == "Available"
    }

    /// Whether it is bound to this claim or reserved for it.
    pub fn is_for(&self, claim: &Claim) -> bool {
        self.claim.as_ref().is_some_and(|own| own.key == claim.key && (own.uid.is_empty() || own.uid == claim.uid))
    }

    /// Why a claim cannot have it. As in Kubernetes, class and labels do not count for a volume that is reserved for the claim.
    pub fn mismatch(&self, claim: &Claim) -> Option<&'static str> {
        let is_unselected =
            |selector: &LabelSelector| !selector.matches(|key| self.labels.get(key).map(String::as_str));
        if self.deleting {
            Some("the volume is marked for deletion")
        } else if self.is_for(claim) {
            self.offer.mismatch_in_any_class(&claim.request)
        } else if claim.volume.is_empty() && claim.selector.as_ref().is_some_and(is_unselected) {
            Some("the selector does not match")
        } else {
            self.offer.mismatch(&claim.request)
        }
    }

    /// Whether its node affinity allows this node.
    pub fn is_reachable_from(&self, node: &str, labels: &BTreeMap<String, String>) -> bool {
        self.node_affinity.as_ref().is_none_or(|terms| terms.iter().any(|term| term_matches(term, node, labels)))
    }
}

/// The name of the claim behind a pod's volume. That of a generic ephemeral volume is named after both.
pub fn claim_name(pod: &str, volume: &core::Volume) -> Option<String> {
    match &volume.persistent_volume_claim {
        Some(source) => Some(source.claim_name.clone()),
        None => volume.ephemeral.as_ref().map(|_| ephemeral_claim_name(pod, &volume.name)),
    }
}

/// The name of a claim's class; empty if it has none.
pub fn class_of_claim(claim: &PersistentVolumeClaim) -> &str {
    let field = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref());
    storage_class(field, |key| annotation(&claim.metadata, key)).unwrap_or_default()
}

/// The value of an annotation.
pub fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// An amount in bytes; 0 if it cannot be read.
pub fn bytes(amount: &resource::Quantity) -> i64 {
    amount.0.parse::<Quantity>().map_or(0, |amount| amount.value())
}

/// The entry `storage` of a list of resources, in bytes; 0 if there is none.
pub fn storage_bytes(amounts: Option<&BTreeMap<String, resource::Quantity>>) -> i64 {
    amounts.and_then(|amounts| amounts.get("storage")).map_or(0, bytes)
}

/// A size for a message: in the largest unit that shows it exactly, or else rounded down to one in which it has several digits.
pub fn size_text(bytes: i64) -> String {
    const UNITS: [(&str, i64); 5] =
        [("Pi", 1 << 50), ("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    let unit = UNITS.into_iter().find(|(_, size)| bytes >= *size && (bytes % size == 0 || bytes / size >= 10));
    unit.map_or_else(|| bytes.to_string(), |(name, size)| format!("{}{name}", bytes / size))
}

fn text(value: Option<&String>) -> String {
    value.cloned().unwrap_or_default()
}

fn revision(metadata: &ObjectMeta) -> i64 {
    metadata.resource_version.as_ref().and_then(|version| version.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(spec: &str) -> Claim {
        let text = format!("{{metadata: {{name: c, namespace: a, uid: u}}, spec: {{{spec}}}}}");
        Claim::new(&serde_saphyr::from_str(&text).unwrap())
    }

    fn volume(spec: &str) -> Volume {
        let text = format!("{{metadata: {{name: v, labels: {{tier: gold}}}}, spec: {{{spec}}}}}");
        Volume::new(&serde_saphyr::from_str(&text).unwrap())
    }

    #[test]
    fn a_volume_must_meet_every_part_of_a_request() {
        let offer = "capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce, ReadOnlyMany]";
        for (request, why) in [
            ("resources: {requests: {storage: 1024Mi}}, accessModes: [ReadOnlyMany]", None),
            ("resources: {requests: {storage: 1025Mi}}", Some("requested PV is too small")),
            ("accessModes: [ReadWriteOncePod]", Some("incompatible accessMode")),
            ("volumeMode: Block", Some("incompatible volumeMode")),
            ("storageClassName: fast", Some("storageClassName does not match")),
            ("volumeAttributesClassName: fast", Some("volumeAttributesClassName does not match")),
            ("selector: {matchLabels: {tier: gold}}", None),
            ("selector: {matchLabels: {tier: tin}}", Some("the selector does not match")),
            ("selector: {matchLabels: {tier: tin}}, volumeName: v", None),
        ] {
            assert_eq!(volume(offer).mismatch(&claim(request)), why, "{request}");
        }
        let reserved = volume(&format!("{offer}, claimRef: {{namespace: a, name: c}}"));
        assert_eq!(reserved.mismatch(&claim("storageClassName: fast, selector: {matchLabels: {tier: tin}}")), None);
        assert!(!volume("claimRef: {namespace: a, name: c, uid: earlier}").is_for(&claim("")));
    }

    #[test]
    fn a_cloud_disk_has_the_name_that_its_driver_gives_it() {
        let disk = volume("awsElasticBlockStore: {volumeID: 'aws://z/vol-1'}, accessModes: [ReadWriteOnce]");
        let csi = disk.csi.unwrap();
        assert_eq!(csi.unique_name(), "kubernetes.io/csi/ebs.csi.aws.com^vol-1");
        assert_eq!(CsiVolume::parse(&csi.unique_name()), Some(csi));
        assert!(disk.single_node && !volume("accessModes: [ReadWriteOnce, ReadWriteMany]").single_node);
    }

    #[test]
    fn sizes_are_short_and_never_rounded_up() {
        let sizes = [0, 1 << 30, 1536 << 20, (20 << 30) + 5, 10 << 40];
        assert_eq!(sizes.map(size_text), ["0", "1Gi", "1536Mi", "20Gi", "10Ti"]);
    }
}
