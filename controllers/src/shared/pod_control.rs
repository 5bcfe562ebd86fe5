//! Adopts, releases, creates and deletes pods, with upstream's Events.

use apimachinery::codec::json;
use apimachinery::selector::LabelSelector;
use apimachinery::stored::StoredObject;
use apimachinery::view::meta::v1::OwnerReference;
use apimachinery::view::{self, View as _};
use client::{Key, Resource};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::framework::caches::Cached;
use crate::framework::caches::resources::PODS;
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, Precondition, normal, warning};
use crate::framework::{Occurrence, Waker};
use crate::meta;
use crate::pod_digest::{PodDigest, condition};
use crate::shared::wall_clock;

/// How much of its possible owners is decoded for one orphan. That happens in the feed of all namespaces' pods.
const ADOPTERS_BYTES_MAX: usize = 128 << 10;

/// A pod as a controller sees it.
#[derive(Clone, Copy)]
pub struct PodView<'a> {
    /// Header and bytes.
    pub object: &'a StoredObject,
    /// The rest.
    pub digest: &'a PodDigest,
}

/// Pods with their digests.
pub(crate) fn views(entries: &[Cached]) -> Vec<PodView<'_>> {
    entries
        .iter()
        .filter_map(|entry| Some(PodView { object: &entry.object, digest: entry.projection.pod()? }))
        .collect()
}

/// When the pod came to its node, before which no taint there has touched it. A time from a wrong clock does not count.
pub(crate) fn placed_at(pod: &Pod, now: Timestamp) -> Timestamp {
    let scheduled = pod.status.as_ref().and_then(|status| condition(status, "PodScheduled"));
    let scheduled_at = scheduled.and_then(|condition| condition.last_transition_time.as_ref());
    let times = scheduled_at.into_iter().chain(&pod.metadata.creation_timestamp).map(|time| time.0);
    times.filter(|time| !wall_clock::is_ahead(*time, now)).max().unwrap_or(Timestamp::UNIX_EPOCH)
}

/// An orphan that is new or was relabelled wakes those that may adopt it. Beyond [`ADOPTERS_BYTES_MAX`], they find that out themselves.
pub(crate) fn wake_adopters(
    occurrence: &Occurrence<'_>,
    resource: &Resource,
    selector: &dyn Fn(&Cached) -> Option<LabelSelector>,
    wake: &mut Waker<'_>,
) {
    let is_orphan = |pod: &&Cached| meta::controller_uid(&pod.object).is_none();
    let Some(pod) = occurrence.after.filter(is_orphan).map(|pod| pod.object.header()) else { return };
    if occurrence.before.filter(is_orphan).is_some_and(|before| before.object.header().labels == pod.labels) {
        return;
    }
    let mut bytes = 0;
    for entry in occurrence.caches.of(resource).in_namespace(&occurrence.key.namespace) {
        bytes += entry.object.json().len();
        if bytes > ADOPTERS_BYTES_MAX || selector(&entry).is_some_and(|selector| meta::selects(&selector, pod)) {
            wake.key(resource.clone(), Key::of(&entry.object));
        }
    }
}

/// Adds the patches by which an owner adopts and releases objects. The store first confirms that the owner is alive: the garbage
/// collector would delete whatever a stale cache had given to a deleted one.
pub(crate) fn reassign(plan: &mut Plan, resource: Resource, owner: &ObjectMeta, patches: Vec<PlannedRequest>) {
    if !patches.is_empty() {
        let uid = owner.uid.clone().unwrap_or_default();
        plan.request(Action::Confirm(Precondition::Alive { resource, key: meta::key(owner), uid }));
        plan.together(patches);
    }
}

/// The owners of an object, as they are written.
pub(crate) fn owner_references(object: &StoredObject) -> Vec<Value> {
    // The header cannot tell a field that is false from one that is not set.
    let read = || {
        let [metadata] = json::members(object.json(), ["metadata"]).ok()?;
        let [owners] = json::members(metadata.as_bytes(), ["ownerReferences"]).ok()?;
        serde_json::from_str(owners).ok()
    };
    read().unwrap_or_default()
}

/// The object whose pods they are.
#[derive(Clone, Copy)]
pub(crate) struct Owner<'a> {
    pub(crate) api_version: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) metadata: &'a ObjectMeta,
}

/// What becomes of a pod that an owner might have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// It is the owner's.
    Owned,
    /// It is nobody's and fits: the owner takes it in.
    Adopt,
    /// It is the owner's and fits no longer: the owner lets it go.
    Release,
    /// It is none of the owner's business.
    Foreign,
}

impl Owner<'_> {
    /// Its key.
    pub(crate) fn key(&self) -> Key {
        meta::key(self.metadata)
    }

    /// What Events about it refer to.
    pub(crate) fn about(&self) -> ObjectReference {
        meta::reference_as(self.api_version, self.kind, self.metadata)
    }

    /// Whose a pod is, and whose it should be. Nobody on the way out takes in or lets go.
    pub(crate) fn claim(&self, selector: &LabelSelector, pod: &StoredObject) -> Claim {
        let leaving = self.metadata.deletion_timestamp.is_some();
        let matches = meta::selects(selector, pod.header());
        match meta::controller_uid(pod) {
            _ if Some(&*pod.header().namespace) != self.metadata.namespace.as_deref() => Claim::Foreign,
            Some(uid) if Some(uid) == self.metadata.uid.as_deref() => match (matches, leaving) {
                (true, _) => Claim::Owned,
                (false, false) => Claim::Release,
                (false, true) => Claim::Foreign,
            },
            None if matches && !leaving && !pod.header().deleting => Claim::Adopt,
            _ => Claim::Foreign,
        }
    }

    /// The owners of a pod once it is taken in.
    pub(crate) fn with_us(&self, pod: &StoredObject) -> Vec<Value> {
        let mut owners = self.without_us(pod);
        owners.push(to_json(&meta::controller_reference_as(self.api_version, self.kind, self.metadata)));
        owners
    }

    /// The owners of a pod once it is let go.
    pub(crate) fn without_us(&self, pod: &StoredObject) -> Vec<Value> {
        let ours = self.metadata.uid.as_deref().unwrap_or_default();
        owner_references(pod).into_iter().filter(|owner| OwnerReference::of(owner).uid() != ours).collect()
    }

    /// The patch that adopts an object.
    pub(crate) fn adopt(&self, resource: Resource, object: &StoredObject) -> PlannedRequest {
        patch_metadata_of(resource, object, json!({"ownerReferences": self.with_us(object)})).into()
    }

    /// The patch that releases an object.
    pub(crate) fn release(&self, resource: Resource, object: &StoredObject) -> PlannedRequest {
        patch_metadata_of(resource, object, json!({"ownerReferences": self.without_us(object)})).into()
    }

    /// A pod of a template.
    pub(crate) fn pod(&self, template: PodTemplateSpec, base: String, name: String) -> Pod {
        let shape = template.metadata.unwrap_or_default();
        Pod {
            metadata: ObjectMeta {
                name: Some(name),
                generate_name: Some(base),
                namespace: self.metadata.namespace.clone(),
                labels: shape.labels,
                annotations: shape.annotations,
                finalizers: shape.finalizers,
                owner_references: Some(vec![meta::controller_reference_as(self.api_version, self.kind, self.metadata)]),
                ..ObjectMeta::default()
            },
            spec: template.spec,
            status: None,
        }
    }

    /// Creates a pod, and says so.
    pub(crate) fn create(&self, pod: &Pod) -> PlannedRequest {
        let about = self.about();
        let name = meta::name(pod);
        PlannedRequest::from(Action::create(pod))
            .say(normal(&about, "SuccessfulCreate", format!("Created pod: {name}")))
            .complain(warning(&about, "FailedCreate", "Error creating: "))
    }

    /// Deletes a pod, and says so.
    pub(crate) fn delete(&self, pod: &PodView<'_>) -> PlannedRequest {
        let (about, header) = (self.about(), pod.object.header());
        let reason = format!("{} {} does not need it", self.kind, self.key());
        PlannedRequest::from(Deletion::new(PODS, pod.object, reason).while_owned_as_observed())
            .say(normal(&about, "SuccessfulDelete", format!("Deleted pod: {}", header.name)))
            .complain(warning(&about, "FailedDelete", "Error deleting: "))
    }
}

/// Changes the metadata of a pod on the condition that it is still as it was seen.
pub(crate) fn patch_metadata(pod: &StoredObject, metadata: Value) -> Action {
    patch_metadata_of(PODS, pod, metadata)
}

/// The same for another object.
fn patch_metadata_of(resource: Resource, object: &StoredObject, mut metadata: Value) -> Action {
    view::meta::v1::ObjectMeta::edit(&mut metadata).uid().set(&*object.header().uid);
    Action::update_cached(resource, object, json!({ "metadata": metadata }))
}
