//! Computes a ReplicaSet's status.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::{Kind, Pods, View, available_in};
use crate::framework::Verb;
use crate::framework::caches::resources::{PODS, REPLICA_SETS};
use crate::framework::plan::merge_diff::between;
use crate::framework::plan::{Action, Plan};
use crate::meta::{self, size};

const FAILURE: &str = "ReplicaFailure";
/// A change of the spec restarts the pause, so the status may lag only so many generations.
const GENERATIONS_BEHIND_MAX: i64 = 2;

/// Adds the patch of the status when something differs, and the time at which it will. `verb` is what the plan does to pods.
pub(super) fn report(
    plan: &mut Plan,
    kind: &Kind,
    view: &View<'_>,
    pods: &Pods<'_>,
    verb: Option<Verb>,
    pause: Option<Duration>,
) {
    let before = view.replica_set.status.clone().unwrap_or_default();
    let mut after = status(plan, view, pods, verb);
    if pods.changing_owner > 0 {
        // The counts are not yet those of this generation.
        after.observed_generation = before.observed_generation;
    }
    if kind.resource != REPLICA_SETS {
        after.terminating_replicas = None;
    }
    let Some(patch) = between(&before, &after) else { return };
    if let Some(pause) = pause.filter(|_| !is_urgent(&before, &after, view.replica_set.spec.replicas.unwrap_or(1))) {
        return plan.wake(pause);
    }
    let metadata = &view.replica_set.metadata;
    let key = meta::key(metadata);
    plan.independent(Action::patch_status(kind.resource.clone(), key, json!({"status": patch})));
}

/// A Deployment must not count on pods that were lost, and takes its next step as soon as all are available.
fn is_urgent(before: &ReplicaSetStatus, after: &ReplicaSetStatus, wanted: i32) -> bool {
    let generation = |status: &ReplicaSetStatus| status.observed_generation.unwrap_or_default();
    let available = |status: &ReplicaSetStatus| status.available_replicas.unwrap_or_default();
    after.ready_replicas < before.ready_replicas
        || available(after) < available(before)
        || (available(before) < wanted && available(after) >= wanted)
        || after.conditions != before.conditions
        || generation(after).saturating_sub(generation(before)) > GENERATIONS_BEHIND_MAX
}

fn status(plan: &mut Plan, view: &View<'_>, pods: &Pods<'_>, verb: Option<Verb>) -> ReplicaSetStatus {
    let spec = &view.replica_set.spec;
    let template_labels =
        spec.template.as_ref().and_then(|template| template.metadata.as_ref()?.labels.clone()).unwrap_or_default();
    let min_ready_seconds = spec.min_ready_seconds.unwrap_or_default();
    let (mut ready, mut available, mut fully_labeled) = (0, 0, 0);
    for pod in &pods.active {
        let labels = |key: &String| pod.object.header().label(key);
        fully_labeled += i32::from(template_labels.iter().all(|(key, value)| labels(key) == Some(value)));
        match available_in(pod.digest, min_ready_seconds, view.now) {
            None => {}
            Some(Some(left)) => {
                ready += 1;
                plan.wake(left);
            }
            Some(None) => {
                ready += 1;
                available += 1;
            }
        }
    }
    let count = |number: i32| (number > 0).then_some(number);
    ReplicaSetStatus {
        replicas: size(pods.active.len()),
        fully_labeled_replicas: count(fully_labeled),
        ready_replicas: count(ready),
        available_replicas: count(available),
        terminating_replicas: Some(size(pods.terminating)),
        observed_generation: view.replica_set.metadata.generation,
        conditions: conditions(view, verb),
    }
}

fn conditions(view: &View<'_>, verb: Option<Verb>) -> Option<Vec<ReplicaSetCondition>> {
    let mut all = view.replica_set.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let present = all.extract_if(.., |condition| condition.type_.as_deref() == Some(FAILURE)).last();
    all.extend(verb.and_then(|verb| replica_failure(view, verb, present)));
    (!all.is_empty()).then_some(all)
}

/// A failure to create or delete pods stands, with its first message, while that remains to be done. So neither a retry nor a new
/// leader writes anything.
fn replica_failure(view: &View<'_>, verb: Verb, present: Option<ReplicaSetCondition>) -> Option<ReplicaSetCondition> {
    let reason = if verb == Verb::Create { "FailedCreate" } else { "FailedDelete" };
    if present.as_ref().is_some_and(|present| present.reason.as_deref() == Some(reason)) {
        return present;
    }

    // The next attempt has other random names.
    let failure = view.last_failures.of(verb, &PODS).filter(|failure| failure.reason != "AlreadyExists")?;
    Some(ReplicaSetCondition {
        type_: Some(FAILURE.into()),
        status: Some("True".into()),
        reason: Some(reason.into()),
        message: Some(failure.message.clone()),
        last_transition_time: Some(Time(view.now)),
    })
}
