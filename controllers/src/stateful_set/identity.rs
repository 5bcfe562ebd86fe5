//! The name and identity of a StatefulSet's pod, and its creation and deletion.

use apimachinery::stored::StoredObject;
use client::event_recorder::Event;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Map, Value, json};

use super::{Set, claims, name};
use crate::framework::caches::resources::PODS;
use crate::framework::plan::{Action, Deletion, PlannedRequest, normal, warning};
use crate::meta;
use crate::pod_digest::Phase;
use crate::shared::pod_control::{Owner, PodView};

/// The label that tells a pod's identity.
pub(crate) const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";
const REVISION: &str = "controller-revision-hash";

/// The name of a pod.
pub(super) fn pod_name(set: &Set<'_>, ordinal: i64) -> String {
    format!("{}-{ordinal}", name(set.view.stateful_set))
}

/// The ordinal that a set gives with this name; it gives none with leading zeros.
pub(super) fn ordinal(set: &str, pod: &str) -> Option<i64> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let ordinal: i64 = digits.parse().ok().filter(|ordinal| *ordinal >= 0)?;
    (ordinal.to_string() == digits).then_some(ordinal)
}

/// The name of the revision that a pod was made from.
pub(super) fn revision<'a>(pod: &PodView<'a>) -> Option<&'a str> {
    let object: &'a StoredObject = pod.object;
    object.header().label(REVISION)
}

/// Creates the pod of an ordinal.
pub(super) fn create(set: &Set<'_>, ordinal: i64) -> PlannedRequest {
    let pod = pod(set, ordinal);
    let set_name = name(set.view.stateful_set);
    let pod_name = pod.metadata.name.clone().unwrap_or_default();
    let about = meta::reference(set.view.stateful_set);
    let what = format!("Create Pod {pod_name} in StatefulSet {set_name}");
    PlannedRequest::from(Action::create(&pod))
        .say(normal(&about, "SuccessfulCreate", format!("{what} successful")))
        .complain(warning(&about, "FailedCreate", format!("{what} failed error: ")))
}

/// The pod of an ordinal as it is made: the template of its revision, with the identity over it.
pub(super) fn pod(set: &Set<'_>, ordinal: i64) -> Pod {
    let metadata = set.metadata();
    let set_name = name(set.view.stateful_set);
    let name = pod_name(set, ordinal);
    let revision = set.revision_of(ordinal);
    let mut template = revision.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.extend(identity_labels(&name, ordinal));
    labels.insert(REVISION.to_owned(), revision.name.clone());
    let spec = template.spec.get_or_insert_default();
    spec.hostname = Some(name.clone());
    spec.subdomain = set.spec().service_name.clone().filter(|service| !service.is_empty());
    spec.volumes = claims::volumes(set.spec(), &name, spec.volumes.take());
    Owner { api_version: "apps/v1", kind: "StatefulSet", metadata }.pod(template, format!("{set_name}-"), name)
}

fn identity_labels(name: &str, ordinal: i64) -> [(String, String); 2] {
    [(POD_NAME.to_owned(), name.to_owned()), (POD_INDEX.to_owned(), ordinal.to_string())]
}

/// Gives a pod that was taken in the labels of its identity.
pub(super) fn repair(ordinal: i64, pod: &PodView<'_>) -> Option<PlannedRequest> {
    let header = pod.object.header();
    let wanted = identity_labels(&header.name, ordinal).into_iter();
    let missing = wanted.filter(|(label, value)| header.label(label) != Some(value.as_str()));
    let missing: Map<String, Value> = missing.map(|(label, value)| (label, value.into())).collect();
    if missing.is_empty() {
        return None;
    }
    Some(Action::update_cached(PODS, pod.object, json!({"metadata": {"labels": missing}})).into())
}

/// Deletes a pod; how long it may take is its own matter.
pub(super) fn delete(set: &Set<'_>, pod: &PodView<'_>, reason: &'static str) -> PlannedRequest {
    let header = pod.object.header();
    let about = meta::reference(set.view.stateful_set);
    let what = format!("Delete Pod {} in StatefulSet {}", header.name, name(set.view.stateful_set));
    PlannedRequest::from(Deletion::new(PODS, pod.object, reason).while_owned_as_observed())
        .say(normal(&about, "SuccessfulDelete", format!("{what} successful")))
        .complain(warning(&about, "FailedDelete", format!("{what} failed error: ")))
}

/// Says that a pod which ended is made again.
pub(super) fn recreating(set: &Set<'_>, pod: &PodView<'_>) -> Event {
    let header = pod.object.header();
    let set_name = name(set.view.stateful_set);
    let about = meta::reference(set.view.stateful_set);
    let message = |how| format!("StatefulSet {}/{set_name} is recreating {how} Pod {}", header.namespace, header.name);
    match pod.digest.phase {
        Phase::Failed => warning(&about, "RecreatingFailedPod", message("failed")),
        _ => normal(&about, "RecreatingTerminatedPod", message("terminated")),
    }
}

#[cfg(test)]
mod tests {
    use super::ordinal;

    #[test]
    fn only_names_that_a_set_gives_have_an_ordinal() {
        for (set, pod, expect) in [
            ("web", "web-0", Some(0)),
            ("web", "web-12", Some(12)),
            ("web-1", "web-1-3", Some(3)),
            ("web", "web-1-3", None),
            ("web", "web-01", None),
            ("web", "web--1", None),
            ("web", "web-+1", None),
            ("web", "web-", None),
            ("web", "web", None),
            ("web", "webs-1", None),
            ("web", "web-99999999999999999999", None),
        ] {
            assert_eq!(ordinal(set, pod), expect, "{set} {pod}");
        }
    }
}
