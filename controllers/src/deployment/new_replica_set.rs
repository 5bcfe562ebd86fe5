//! Finds, updates or creates the ReplicaSet for the Deployment's current template.

use apimachinery::names::SUBDOMAIN_MAX;
use apimachinery::view::{self, View as _};
use client::event_recorder::Event;
use k8s_openapi::api::apps::v1::{DeploymentSpec, ReplicaSet, ReplicaSetSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::json;

use super::annotations::{self, REVISION, REVISION_HISTORY};
use super::rolling::new_size;
use super::status::{CREATE_ERROR, Rollout};
use super::{Sets, View, asked, name};
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Action, Plan, PlannedRequest, normal, warning};
use crate::meta;
use crate::shared::controller_revision;

const HASH: &str = "pod-template-hash";
/// How many replica sets are created for one template. Someone may edit one by hand, but a webhook changes every one.
const ATTEMPTS_MAX: i32 = 3;
/// The length of the annotation with a replica set's earlier revisions, as upstream.
const REVISION_HISTORY_MAX: usize = 2000;

/// Whether a replica set has the template of a deployment, the label of its hash aside.
pub(super) fn has_template(replica_set: &ReplicaSet, spec: &DeploymentSpec) -> bool {
    let ours = replica_set.spec.template.as_ref().map(without_hash);
    ours == Some(without_hash(&spec.template))
}

fn without_hash(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = template.clone();
    if let Some(labels) = template.metadata.as_mut().and_then(|metadata| metadata.labels.as_mut()) {
        labels.remove(HASH);
    }
    controller_revision::normal(template)
}

/// The last [`ATTEMPTS_MAX`] names for the template, oldest first, if all of them are taken. Otherwise none.
///
/// No further replica set is created then, and the last one counts as the new one, whatever template it has.
pub(super) fn exhausted_names(view: &View<'_>) -> Vec<String> {
    let last = collision_count(view);
    let first = last.saturating_sub(ATTEMPTS_MAX - 1);
    if first < 0 {
        return Vec::new();
    }

    let names = Vec::from_iter((first..=last).map(|count| name_for(view, &hash(view, count))));
    let all_taken = names.iter().all(|name| view.taken_names.contains(&name.as_str()));
    if all_taken { names } else { Vec::new() }
}

/// Reports a new replica set that does not have the template.
pub(super) fn mutation_warning(view: &View<'_>, sets: &Sets<'_>) -> Option<Event> {
    let new = sets.new.filter(|_| !sets.exhausted_names.is_empty())?;
    let message = format!(
        "The template was changed in {ATTEMPTS_MAX} replica sets in a row, perhaps by a mutating webhook. Using {} as it is",
        name(new)
    );
    Some(warning(&meta::reference(view.deployment), "ReplicaSetMutated", message))
}

/// Why the missing replica set must not be created: it would be released at once, and the next one, too, each with its pods.
pub(super) fn obstacle(view: &View<'_>, sets: &Sets<'_>) -> Option<String> {
    if sets.new.is_some() {
        return None;
    }
    if !sets.exhausted_names.is_empty() {
        return Some(format!(
            "The replica sets {} have left this Deployment, perhaps because a mutating webhook changes their labels. \
             Delete them to try again",
            sets.exhausted_names.join(", ")
        ));
    }

    let is_selected = meta::selects_labels(view.selector, build(view, sets).labels());
    (!is_selected).then(|| format!("The selector would not match a new replica set. It must not use the label {HASH}"))
}

/// Creates it, unless its name is taken.
pub(super) fn create(plan: &mut Plan, view: &View<'_>, sets: &Sets<'_>) -> Rollout {
    let replica_set = build(view, sets);
    let chosen = name(&replica_set);
    if view.taken_names.contains(&chosen) {
        return Rollout::Collides;
    }

    let about = meta::reference(view.deployment);
    let failure = warning(&about, CREATE_ERROR, creation_failure(chosen, ""));
    let mut request = PlannedRequest::from(Action::create(&replica_set)).complain(failure);
    let size = asked(&replica_set);
    if size > 0 {
        let message = format!("Scaled up replica set {chosen} from 0 to {size}");
        request = request.say(normal(&about, "ScalingReplicaSet", message));
    }
    plan.request(request);
    Rollout::Creates(chosen.to_owned())
}

/// The message of the Event and the condition for a refused creation.
pub(super) fn creation_failure(name: &str, error: &str) -> String {
    format!("Failed to create new replica set {name:?}: {error}")
}

fn build(view: &View<'_>, sets: &Sets<'_>) -> ReplicaSet {
    let spec = &view.deployment.spec;
    let hash = hash(view, collision_count(view));
    let mut template = spec.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(HASH.to_owned(), hash.clone());
    let labels = labels.clone();
    let mut selector = spec.selector.clone();
    selector.match_labels.get_or_insert_default().insert(HASH.to_owned(), hash.clone());
    let mut annotations = annotations::copied(view.deployment);
    annotations.extend(annotations::sizes(spec));
    annotations.insert(REVISION.to_owned(), next_revision(sets).to_string());
    ReplicaSet {
        metadata: ObjectMeta {
            name: Some(name_for(view, &hash)),
            namespace: view.deployment.metadata.namespace.clone(),
            labels: Some(labels),
            annotations: Some(annotations),
            owner_references: Some(vec![meta::controller_reference(view.deployment)]),
            ..ObjectMeta::default()
        },
        spec: ReplicaSetSpec {
            replicas: Some(new_size(spec, sets)),
            min_ready_seconds: spec.min_ready_seconds,
            selector,
            template: Some(template),
        },
        status: None,
    }
}

fn collision_count(view: &View<'_>) -> i32 {
    view.deployment.status.as_ref().and_then(|status| status.collision_count).unwrap_or_default()
}

/// The deployment's name, shortened so that the hash fits. A dash must not follow a dot.
fn name_for(view: &View<'_>, hash: &str) -> String {
    let base = name(view.deployment);
    let end = base.floor_char_boundary(SUBDOMAIN_MAX - "-".len() - hash.len());
    format!("{}-{hash}", base[..end].trim_end_matches('.'))
}

/// Names the template. Only its own replica set is named by it: an equal template is found by comparison.
fn hash(view: &View<'_>, collisions: i32) -> String {
    let text = to_json(&view.deployment.spec.template).to_string();
    let salt = if collisions > 0 { collisions.to_string() } else { String::new() };
    meta::safe_text(meta::fnv1a(&[text.as_bytes(), salt.as_bytes()]))
}

/// The revision that follows those of the old replica sets.
pub(super) fn next_revision(sets: &Sets<'_>) -> i64 {
    sets.old.iter().map(|replica_set| annotations::revision(replica_set)).max().unwrap_or_default().saturating_add(1)
}

/// The patch that brings an existing one's annotations, revision and `minReadySeconds` up to date.
pub(super) fn update(view: &View<'_>, sets: &Sets<'_>) -> Option<Action> {
    let new = sets.new?;
    let mut wanted = annotations::copied(view.deployment);
    let next = next_revision(sets);
    let present = annotations::revision(new);
    if next > present {
        wanted.insert(REVISION.to_owned(), next.to_string());
        if present > 0 {
            wanted.insert(REVISION_HISTORY.to_owned(), revision_history(new, present));
        }
    }

    let mut patch = json!({});
    if let Some(annotations) = annotations::missing(new, &wanted) {
        view::apps::v1::ReplicaSet::edit(&mut patch).metadata().annotations().set_json(annotations);
    }
    let min_ready_seconds = view.deployment.spec.min_ready_seconds.unwrap_or_default();
    if new.spec.min_ready_seconds.unwrap_or_default() != min_ready_seconds {
        view::apps::v1::ReplicaSet::edit(&mut patch).spec().min_ready_seconds().set_json(min_ready_seconds);
    }
    (patch != json!({})).then(|| Action::update(new, patch))
}

/// A replica set that becomes new again keeps the revisions it had, as many of the latest as fit.
fn revision_history(replica_set: &ReplicaSet, latest: i64) -> String {
    let earlier = replica_set.annotations().get(REVISION_HISTORY);
    let history = earlier.map_or(latest.to_string(), |earlier| format!("{earlier},{latest}"));

    let mut kept = history.as_str();
    while kept.len() > REVISION_HISTORY_MAX
        && let Some((_, later)) = kept.split_once(',')
    {
        kept = later;
    }
    kept.to_owned()
}
