//! Plans the writes that make the slices of a Service, or of hand-written Endpoints, hold some endpoints.

use apimachinery::view::{Unstructured, View as _};
use client::event_recorder::Event;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::packing::{self, Group, Slot, pack};
use crate::framework::plan::merge_diff::{merge_diff, with_list};
use crate::framework::plan::{Action, Burst, Deletion, Plan, PlannedRequest, warning};
use crate::meta::{self, Names, Object, Strings};

/// Writes the slices of one owner.
pub(super) struct Writer {
    /// What each slice should have. Its annotations are left alone unless this has a map of them.
    metadata: ObjectMeta,
    /// The owner is being deleted. It still gets traffic, but no slice is created for it or adopted.
    is_terminating: bool,
    complaint: Event,
    names: Names,
    burst: Burst,
}

impl Writer {
    pub(super) fn new(owner: &impl Object, labels: Strings, annotations: Option<Strings>, seed: u64) -> Self {
        let metadata = ObjectMeta {
            generate_name: Some(format!("{}-", meta::name(owner))),
            namespace: owner.meta().namespace.clone(),
            labels: Some(labels),
            annotations,
            owner_references: Some(vec![meta::controller_reference(owner)]),
            ..ObjectMeta::default()
        };
        Self {
            metadata,
            is_terminating: owner.meta().deletion_timestamp.is_some(),
            complaint: warning(&meta::reference(owner), "FailedToUpdateEndpointSlices", "Error writing a slice: "),
            names: Names::new(seed),
            burst: Burst::default(),
        }
    }

    /// Makes those of `slices` that have this address family hold `groups`.
    pub(super) fn plan(&mut self, family: &str, slices: &[EndpointSlice], groups: Vec<Group>) -> Plan {
        let mut existing: Vec<&EndpointSlice> = slices.iter().filter(|slice| slice.address_type == family).collect();
        existing.retain(|slice| !self.is_terminating || self.owns(slice));
        let mut packed = pack(&existing, groups);
        packed.slots.retain(|slot| !self.is_terminating || slot.existing.is_some());

        let actions = packed.slots.into_iter().filter_map(|slot| write(&self.metadata, family, slot, &mut self.names));
        let requests = actions.map(|action| PlannedRequest::from(action).complain(self.complaint.clone()));
        let mut plan = Plan::of(self.burst.take(requests));

        // An endpoint that moves is in its new slice before the old one goes.
        if !self.burst.is_full() {
            plan.branch(removal(packed.unused));
        }
        plan
    }

    fn owns(&self, slice: &EndpointSlice) -> bool {
        let mut owners = slice.metadata.owner_references.iter().flatten();
        owners.any(|owner| self.metadata.owner_references.iter().flatten().any(|ours| ours.uid == owner.uid))
    }
}

/// Deletes these slices, unless that has begun.
pub(super) fn removal<'a>(slices: impl IntoIterator<Item = &'a EndpointSlice>) -> Plan {
    let living = slices.into_iter().filter(|slice| slice.metadata.deletion_timestamp.is_none());
    Plan::of(living.map(|slice| Deletion::of(slice, "its Service does not need it")))
}

/// What makes the slice as it should be; nothing when it is.
fn write(metadata: &ObjectMeta, family: &str, slot: Slot<'_>, names: &mut Names) -> Option<Action> {
    let mut slice = EndpointSlice {
        metadata: metadata.clone(),
        address_type: family.to_owned(),
        endpoints: Some(slot.endpoints),
        ports: Some(slot.ports),
    };
    let Some(existing) = slot.existing else {
        slice.metadata.name = Some(names.generate(metadata.generate_name.as_deref().unwrap_or_default()));
        return Some(Action::create(&slice));
    };
    let (mut before, mut after) = (kept(existing), kept(&slice));
    if let Some(annotations) = &metadata.annotations {
        Unstructured::edit(&mut before)
            .metadata()
            .annotations()
            .set_json(json!(existing.metadata.annotations.clone().unwrap_or_default()));
        Unstructured::edit(&mut after).metadata().annotations().set_json(json!(annotations));
    }
    let endpoints = [existing, &slice].map(|slice| slice.endpoints.as_deref().unwrap_or_default());
    let patch = with_list(merge_diff(&before, &after), "endpoints", endpoints)?;
    Some(Action::update(existing, patch))
}

/// The part of a slice that this controller decides on, without its endpoints.
fn kept(slice: &EndpointSlice) -> Value {
    json!({
        "metadata": { "labels": slice.metadata.labels, "ownerReferences": slice.metadata.owner_references },
        "ports": packing::ports(slice),
    })
}
