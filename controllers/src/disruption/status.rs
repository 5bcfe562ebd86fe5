//! Computes a PodDisruptionBudget's status and its Events.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::stored::StoredObject;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::policy::v1::PodDisruptionBudgetStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;

use super::{Required, View, count};
use crate::framework::plan::merge_diff::{json as to_json, merge_diff};
use crate::framework::plan::{Action, Plan, normal};
use crate::meta;
use crate::shared::pod_control::PodView;
use crate::shared::wall_clock;

const CONDITION: &str = "DisruptionAllowed";
/// An evicted pod is on its way out at once. One that is not after this time stays.
const EVICTION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Adds the patch of the status when something differs, and the time at which it will.
pub(super) fn report(plan: &mut Plan, view: &View<'_>, required: &Required) {
    let evicted = evicted(plan, view);
    let is_healthy = |pod: &&PodView<'_>| {
        let digest = pod.digest;
        digest.ready_since.is_some() && digest.deletion.is_none() && !evicted.contains_key(&*pod.object.header().name)
    };
    let healthy = count(view.pods.iter().filter(is_healthy).count());
    // Without pods nothing is allowed: the first ones may be there before they are counted.
    let allowed = if required.pods > 0 { healthy.saturating_sub(required.healthy).max(0) } else { 0 };
    let observed = view.budget.metadata.generation;
    let (status, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    let changed = write(
        plan,
        view,
        &PodDisruptionBudgetStatus {
            conditions: Some(conditions(view, status, reason, "", observed)),
            current_healthy: Some(healthy),
            desired_healthy: Some(required.healthy),
            disrupted_pods: (!evicted.is_empty()).then_some(evicted),
            disruptions_allowed: Some(allowed),
            expected_pods: Some(required.pods),
            observed_generation: observed,
        },
    );
    if changed && view.pods.is_empty() {
        plan.events.push(normal(&meta::reference(view.budget), "NoPods", "No pod is selected"));
    }
}

/// Nothing is allowed while nobody knows how many pods there should be. The rest stays as it was.
pub(super) fn report_failure(plan: &mut Plan, view: &View<'_>, why: &str) {
    let before = view.budget.status.clone().unwrap_or_default();
    let conditions = conditions(view, "False", "SyncFailed", why, before.observed_generation);
    let after = PodDisruptionBudgetStatus { conditions: Some(conditions), disruptions_allowed: Some(0), ..before };
    if write(plan, view, &after) {
        let message = format!("The pods that should be there cannot be counted: {why}");
        plan.warn(&meta::reference(view.budget), "CalculateExpectedPodCountFailed", message);
    }
}

/// The pods whose eviction was granted and has not begun. When it has, their deletion says so.
fn evicted(plan: &mut Plan, view: &View<'_>) -> BTreeMap<String, Time> {
    let granted = view.budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
    let mut waiting = BTreeMap::new();
    for pod in view.pods.iter().filter(|pod| pod.digest.deletion.is_none()) {
        let name = &*pod.object.header().name;
        let Some(at) = granted.and_then(|granted| granted.get(name)) else { continue };
        if pod.digest.created.is_some_and(|created| created > at.0) {
            // The evicted one is gone, and this is the next of its name.
            continue;
        }
        match Duration::try_from(EVICTION_TIMEOUT - wall_clock::age(at.0, view.now)) {
            Ok(left) if !left.is_zero() => {
                plan.wake(left);
                waiting.insert(name.to_owned(), at.clone());
            }
            _ => plan.warn(&reference(pod.object), "NotDeleted", "The pod was evicted, and stayed"),
        }
    }
    waiting
}

/// All conditions, with ours as it is now; since when changes with its status only.
fn conditions(
    view: &View<'_>,
    status: &str,
    reason: &str,
    message: &str,
    observed_generation: Option<i64>,
) -> Vec<Condition> {
    let before = view.budget.status.as_ref().and_then(|status| status.conditions.clone());
    let mut conditions = before.unwrap_or_default();
    let at = conditions.iter().position(|condition| condition.type_ == CONDITION);
    let same = at.map(|at| &conditions[at]).filter(|condition| condition.status == status);
    let fresh = Condition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: same.map_or(Time(view.now), |same| same.last_transition_time.clone()),
        observed_generation,
    };
    match at {
        Some(at) => conditions[at] = fresh,
        None => conditions.push(fresh),
    }
    conditions
}

/// True when there is something to write.
fn write(plan: &mut Plan, view: &View<'_>, after: &PodDisruptionBudgetStatus) -> bool {
    let Some(patch) = merge_diff(&to_json(&view.budget.status), &to_json(after)) else { return false };
    plan.request(Action::update_status(view.budget, json!({ "status": patch })));
    true
}

fn reference(pod: &StoredObject) -> ObjectReference {
    let header = pod.header();
    client::event_recorder::subject("v1", "Pod", &header.namespace, &header.name, &header.uid)
}
