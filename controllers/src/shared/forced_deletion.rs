//! Force-deletes a pod whose node cannot confirm its termination. That frees its name and its volumes, so it takes [`Evidence`].

use std::time::Duration;

use apimachinery::view::View as _;
use apimachinery::view::core::v1::PodStatus;
use client::Key;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kontiki_api::fence;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::framework::caches::resources::NODES;
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Action, Deletion, Plan};
use crate::node_health::is_out_of_service;
use crate::pod_digest::{PodDigest, condition};

/// The condition that tells a Job and its users that a pod did not fail by itself.
pub(crate) const DISRUPTION_TARGET: &str = "DisruptionTarget";
/// Added to a fence's timeout: the time to kill the pod, and for clocks that run at different rates.
const FENCE_MARGIN: Duration = Duration::from_secs(5);

/// Proof that a pod has ended although its agent has not said so. No silence is such a proof, however long it lasts.
pub(crate) struct Evidence(&'static str);

impl Evidence {
    /// An administrator has said that the node is shut down.
    pub(crate) fn of_taint(node: &Node) -> Option<Self> {
        is_out_of_service(node).then_some(Self("its node is out of service"))
    }

    /// An administrator has deleted the Node. The plan ends at this step if the store still has it.
    pub(crate) fn of_deleted_node(plan: &mut Plan, node: &str) -> Self {
        plan.request(Action::confirm_absent(NODES, Key::new("", node), None));
        Self("its Node has been deleted")
    }

    /// The pod is Terminating and has no node. It cannot be bound any more, so it never starts.
    pub(crate) fn of_unscheduled(digest: &PodDigest) -> Option<Self> {
        (digest.node.is_empty() && digest.deletion.is_some()).then_some(Self("it has no node"))
    }

    /// The pod's fence has expired, `wait` after the last renewal. Otherwise the plan wakes when it will have.
    pub(crate) fn of_fence(plan: &mut Plan, lease_age: Duration, wait: Duration) -> Option<Self> {
        if lease_age < wait {
            plan.wake(wait - lease_age);
            return None;
        }
        Some(Self("its fence has expired"))
    }

    /// Only a bug that the simulation has injected uses this.
    pub(crate) fn injected_bug() -> Self {
        Self("of an injected bug")
    }
}

/// Whether the pod asks to be fenced.
pub(crate) fn wants_fence(pod: &Pod) -> bool {
    let value = pod.annotations().get(fence::ANNOTATION);
    value.and_then(|value| fence::parse(value)) == Some(true)
}

/// How long after the last renewal of its node's Lease a fenced pod is certainly dead.
pub(crate) fn fence_wait(lease_duration: Duration) -> Duration {
    fence::timeout(lease_duration).saturating_add(FENCE_MARGIN)
}

/// How long after this renewal the node's fenced pods are dead. `None`: the agent that made it does not enforce fences.
pub(crate) fn enforced_after(lease: &Lease) -> Option<Duration> {
    let (spec, annotations) = (lease.spec.as_ref()?, lease.metadata.annotations.as_ref()?);
    let renewed = spec.renew_time.as_ref()?.0;
    let promised: Timestamp = annotations.get(fence::HEARTBEAT_ANNOTATION)?.parse().ok()?;
    let duration = Duration::from_secs(u64::try_from(spec.lease_duration_seconds?).ok()?);
    (promised == renewed).then(|| fence_wait(duration))
}

/// A patch that changes nothing. It fails, and ends the plan, if the store has a renewal that the cache has not seen.
pub(crate) fn confirm(lease: &Lease) -> Action {
    Action::update(lease, json!({}))
}

/// Whether only its finalizers keep the pod.
pub(crate) fn is_removed(pod: &Pod) -> bool {
    pod.metadata.deletion_grace_period_seconds == Some(0) && PodDigest::new(pod).is_finished()
}

/// Deletes the pod with its own grace period, but at least a second: none would remove it without evidence.
pub(crate) fn delete_gracefully(pod: &Pod, reason: &'static str) -> Deletion {
    let has_none = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds) == Some(0);
    Deletion::of(pod, reason).while_owned_as_observed().with_grace_seconds(has_none.then_some(1))
}

/// Removes the pod without waiting for its node.
pub(crate) fn delete_now(pod: &Pod, evidence: &Evidence) -> Deletion {
    delete_gracefully(pod, evidence.0).with_grace_seconds(Some(0))
}

/// Gives a pod that has not finished the phase Failed, for which whoever holds a finalizer on it waits. `status` is set with it.
pub(crate) fn fail(pod: &Pod, mut status: Value) -> Option<Action> {
    PodStatus::edit(&mut status).phase().set("Failed");
    if let Some(generation) = pod.metadata.generation {
        PodStatus::edit(&mut status).observed_generation().set(generation);
    }
    (!PodDigest::new(pod).is_finished()).then(|| patch_status(pod, &status))
}

/// The pod's condition [`DISRUPTION_TARGET`], if it is true.
pub(crate) fn disruption(pod: &Pod) -> Option<&PodCondition> {
    condition(pod.status.as_ref()?, DISRUPTION_TARGET).filter(|target| target.status == "True")
}

/// Gives the pod the condition [`DISRUPTION_TARGET`], unless it has it for this reason. Its deletion needs that, so that a Job can
/// tell a disruption from a failure.
pub(crate) fn mark(pod: &Pod, reason: &str, message: &str, now: Timestamp) -> Option<Action> {
    let is_marked = disruption(pod).is_some_and(|target| target.reason.as_deref() == Some(reason));
    (!is_marked).then(|| patch_status(pod, &disrupted(pod, reason, message, now)))
}

/// Makes the pod's condition [`DISRUPTION_TARGET`] false.
pub(crate) fn unmark(pod: &Pod, now: Timestamp) -> Action {
    let target = PodCondition { status: "False".to_owned(), ..PodCondition::default() };
    patch_status(pod, &with_target(pod, target, now))
}

/// A status that adds the condition [`DISRUPTION_TARGET`] to those of the pod.
pub(crate) fn disrupted(pod: &Pod, reason: &str, message: &str, now: Timestamp) -> Value {
    let target = PodCondition {
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        ..PodCondition::default()
    };
    with_target(pod, target, now)
}

fn with_target(pod: &Pod, target: PodCondition, now: Timestamp) -> Value {
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    conditions.retain(|condition| condition.type_ != DISRUPTION_TARGET);
    conditions.push(PodCondition {
        type_: DISRUPTION_TARGET.to_owned(),
        last_transition_time: Some(Time(now)),
        observed_generation: pod.metadata.generation,
        ..target
    });
    json!({"conditions": to_json(&conditions)})
}

/// Merges `status` into the pod's, if the pod has not changed.
pub(crate) fn patch_status(pod: &Pod, status: &Value) -> Action {
    Action::update_status(pod, json!({"status": status}))
}
