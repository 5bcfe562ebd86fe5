//! Finds the pods and revisions that a StatefulSet owns.

use apimachinery::selector::LabelSelector;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use super::{View, identity, name};
use crate::framework::caches::resources::PODS;
use crate::framework::plan::{Action, PlannedRequest};
use crate::meta;
use crate::shared::pod_control::{Owner, PodView};

/// What is its own, and the patches that make or unmake others so.
#[derive(Default)]
pub(super) struct Own<'a> {
    pub(super) pods: Vec<PodView<'a>>,
    pub(super) revisions: Vec<&'a ControllerRevision>,
    pub(super) adoptions: Vec<PlannedRequest>,
    pub(super) releases: Vec<PlannedRequest>,
}

/// A pod belongs by its name and its labels; a set on its way out takes nothing in and lets nothing go.
pub(super) fn claim<'a>(view: &View<'a>, selector: &LabelSelector) -> Own<'a> {
    let metadata = &view.stateful_set.metadata;
    let uid = metadata.uid.as_deref().unwrap_or_default();
    let leaving = metadata.deletion_timestamp.is_some();
    let set = Owner { api_version: "apps/v1", kind: "StatefulSet", metadata };
    let mut own = Own::default();
    for pod in view.pods {
        let header = pod.object.header();
        let named = identity::ordinal(name(view.stateful_set), &header.name).is_some();
        let matches = named && meta::selects(selector, header);
        match meta::controller_uid(pod.object) {
            Some(owner) if owner == uid && matches => own.pods.push(*pod),
            Some(owner) if owner == uid && !leaving => {
                own.releases.push(set.release(PODS, pod.object));
            }
            None if matches && !leaving && pod.digest.deletion.is_none() => {
                own.adoptions.push(set.adopt(PODS, pod.object));
            }
            _ => {}
        }
    }
    for revision in view.revisions {
        let labels = revision.metadata.labels.clone().unwrap_or_default();
        match controller(&revision.metadata) {
            Some(owner) if owner == uid => own.revisions.push(revision),
            None if !leaving
                && meta::selects_labels(selector, &labels)
                && revision.metadata.deletion_timestamp.is_none() =>
            {
                own.adoptions.push(adopt_revision(view, revision));
            }
            _ => {}
        }
    }
    own
}

fn controller(metadata: &ObjectMeta) -> Option<&str> {
    let mut owners = metadata.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true)).map(|owner| owner.uid.as_str())
}

fn adopt_revision(view: &View<'_>, revision: &ControllerRevision) -> PlannedRequest {
    let mut owners = revision.metadata.owner_references.clone().unwrap_or_default();
    owners.push(meta::controller_reference(view.stateful_set));
    let patch = json!({"metadata": {"ownerReferences": owners}});
    Action::update(revision, patch).into()
}
