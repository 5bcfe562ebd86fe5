//! The writes that bind a claim and a volume, and what a bound claim's status shows.

use apimachinery::env::InjectedBug;
use apimachinery::view::core::v1::PersistentVolumeClaimStatus as ClaimStatus;
use apimachinery::view::{Unstructured, View as _};
use client::Key;
use client::storage::{BIND_COMPLETED, BOUND_BY_CONTROLLER, Claim, Volume, annotation, storage_bytes};
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, json};

use super::{PROVISIONED_BY, patch_claim, patch_volume, phase};
use crate::framework::Context;
use crate::framework::caches::decode;
use crate::framework::caches::resources::PERSISTENT_VOLUMES;
use crate::framework::plan::{Action, Plan, normal};
use crate::meta;

/// On a volume whose file system has not yet grown with it: the size that its claim really has.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";
/// On a claim: the CSI driver that expands its in-tree volume.
const RESIZER: &str = "volume.kubernetes.io/storage-resizer";
const NOT_EXPANDABLE: &str = "The volume has no driver that could expand it. Enlarge the storage behind it, or copy the data to a \
                              new claim of the size that you need";

/// A claim as it is stored, with its facts.
pub(super) struct ClaimView {
    pub(super) object: PersistentVolumeClaim,
    pub(super) facts: Claim,
}

impl ClaimView {
    pub(super) fn reference(&self) -> ObjectReference {
        meta::reference(&self.object)
    }
}

/// A volume as it is stored, with its facts.
pub(super) struct VolumeView {
    pub(super) object: PersistentVolume,
    pub(super) facts: Volume,
}

impl VolumeView {
    fn new(object: PersistentVolume) -> Self {
        Self { facts: Volume::new(&object), object }
    }

    pub(super) fn named(context: &Context<'_>, name: &str) -> Option<Self> {
        context.caches.typed(&Key::new("", name)).map(Self::new)
    }

    pub(super) fn reference(&self) -> ObjectReference {
        meta::reference(&self.object)
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&str> {
        annotation(&self.object.metadata, key)
    }

    fn has_claim_uid(&self) -> bool {
        self.facts.claim.as_ref().is_some_and(|claim| !claim.uid.is_empty())
    }
}

/// The volume that is reserved for the claim and suits it. One that has the claim's uid is preferred to one with only its name.
pub(super) fn reserved_for(context: &Context<'_>, claim: &Claim) -> Option<VolumeView> {
    let entries = context.caches.volumes_claimed_by(&claim.key);
    let volumes = entries.iter().filter_map(|entry| decode(entry)).map(VolumeView::new);
    let suitable = volumes.filter(|volume| volume.facts.is_for(claim) && volume.facts.mismatch(claim).is_none());
    suitable.min_by_key(|volume| (!volume.has_claim_uid(), volume.facts.offer.rank()))
}

/// Gives a volume that was free at this revision to the claim.
pub(super) fn reserve(context: &Context<'_>, volume: &str, revision: i64, claim: &Claim) -> Action {
    let mut patch = claim.reservation(revision);
    if context.env.has(InjectedBug::BindByOldVolume) {
        Unstructured::edit(&mut patch).metadata().resource_version().set_json(Value::Null);
    }
    Action::patch(PERSISTENT_VOLUMES, Key::new("", volume), patch)
}

/// The next writes that bind the two. Each needs the version that the last one of that object gave, and so another reconcile.
pub(super) fn bind(context: &Context<'_>, claim: &ClaimView, volume: &VolumeView) -> Plan {
    let mut plan = Plan::default();
    let (wanted, offered) = (&claim.facts, &volume.facts);
    if offered.claim.is_none() {
        plan.request(reserve(context, &offered.name, offered.revision, wanted));
        return plan;
    }
    if !volume.has_claim_uid() {
        // A user has reserved it, so it does not get the annotation.
        let spec = Unstructured::of(&wanted.reservation(offered.revision)).spec().to_json();
        plan.request(patch_volume(offered, json!({"spec": spec})));
        return plan;
    }
    if offered.phase != "Bound" {
        plan.request(patch_volume(offered, phase(context, "Bound", None)));
    } else if !wanted.is_bound() {
        // Changes nothing, and ends the plan if the cache is behind.
        plan.request(patch_volume(offered, json!({})));
    }
    if !wanted.is_bound() {
        let mut annotations = json!({BIND_COMPLETED: "yes"});
        if wanted.volume.is_empty() {
            annotations[BOUND_BY_CONTROLLER] = "yes".into();
        }
        let change = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": offered.name}});
        plan.request(patch_claim(wanted, change));
    } else if let Some(status) = bound_status(claim, volume) {
        plan.request(patch_claim(wanted, json!({"status": status})));
    } else {
        expand(&mut plan, claim, volume);
    }
    plan
}

/// What the claim's status lacks. Its capacity is set once: later it belongs to whoever expands the volume.
fn bound_status(claim: &ClaimView, volume: &VolumeView) -> Option<Value> {
    let (status, spec) = (claim.object.status.clone().unwrap_or_default(), volume.object.spec.as_ref()?);
    if claim.facts.phase == "Bound" {
        return (status.access_modes != spec.access_modes).then(|| json!({"accessModes": spec.access_modes}));
    }
    let capacity = match volume.annotation(PRE_RESIZE_CAPACITY) {
        Some(size) if size.parse::<apimachinery::quantity::Quantity>().is_ok() => json!({"storage": size}),
        _ => json!(spec.capacity),
    };
    let mut bound = json!({"phase": "Bound", "accessModes": spec.access_modes, "capacity": capacity});
    if let Some(class) = spec.volume_attributes_class_name.as_ref().filter(|_| claim.facts.phase == "Pending") {
        ClaimStatus::edit(&mut bound).current_volume_attributes_class_name().set_json(class.as_str());
    }
    Some(bound)
}

/// A driver's resizer expands the volume. This says so until it has begun, or says that there is none.
fn expand(plan: &mut Plan, claim: &ClaimView, volume: &VolumeView) {
    let status = claim.object.status.clone().unwrap_or_default();
    // These are `Resizing`, `FileSystemResizePending`, `ControllerResizeError` and `NodeResizeError`.
    let has_begun = status.conditions.iter().flatten().any(|condition| condition.type_.contains("Resiz"))
        || status.allocated_resource_statuses.is_some_and(|all| !all.is_empty());
    if has_begun || claim.facts.request.bytes <= storage_bytes(status.capacity.as_ref()).max(volume.facts.offer.bytes) {
        return;
    }
    let is_in_tree = volume.object.spec.as_ref().is_some_and(|spec| spec.csi.is_none());
    match &volume.facts.csi {
        Some(csi) if is_in_tree && annotation(&claim.object.metadata, RESIZER) != Some(csi.driver.as_str()) => {
            plan.request(patch_claim(&claim.facts, json!({"metadata": {"annotations": {RESIZER: csi.driver}}})));
        }
        None if volume.annotation(PROVISIONED_BY).is_none() => {
            plan.warn(&claim.reference(), "VolumeResizeFailed", NOT_EXPANDABLE);
        }
        _ => {
            let message = "waiting for an external controller to expand this PVC";
            plan.events.push(normal(&claim.reference(), "ExternalExpanding", message));
        }
    }
}
