//! Evicts the pods of an unhealthy node.

use std::time::Duration;

use client::matching::tolerates;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodCondition, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::View;
use super::liveness::NodeLiveness;
use super::mobility::{Mobility, has_identity};
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Plan, PlannedRequest, normal, warning};
use crate::meta;
use crate::node_health::{NOT_READY, is_evicting, no_execute, readiness};
use crate::pod_digest::PodDigest;
use crate::shared::forced_deletion::{
    BY_TAINT, DISRUPTION_TARGET, Evidence, delete_gracefully, delete_now, disrupted, patch_status,
};
use crate::shared::pod_control::placed_at;

/// How long pods tolerate an unhealthy node by default, here and in Kubernetes.
const DEFAULT_TOLERATION: SignedDuration = SignedDuration::from_secs(30);
const KUBERNETES_TOLERATION: SignedDuration = SignedDuration::from_secs(300);
/// How often it is checked whether a pod that is tied to its node has come to fit another.
const TIED_RECHECK: Duration = Duration::from_secs(60);
/// `tolerationSeconds` can be longer than any timer.
const WAKE_MAX: Duration = Duration::from_hours(24);

/// A pod gets its condition before it is deleted, so that a Job can tell an eviction from a failure. One that has the condition
/// is deleted in the first step: a pod whose status cannot be written does not hold up the others.
pub(super) fn plan(plan: &mut Plan, view: &View<'_>, liveness: &NodeLiveness, mobility: &dyn Fn(&Pod) -> Mobility) {
    let (mut first, mut second) = (Vec::new(), Vec::new());
    for pod in view.pods {
        let digest = PodDigest::new(pod);
        if digest.is_finished() && digest.deletion.is_none() {
            continue;
        }
        let unready = not_ready(view, liveness, pod, &digest);
        let mut status = None;
        let due = if digest.deletion.is_some() { Due::Never } else { due(view, liveness, pod, mobility) };
        match due {
            _ if view.gives_up_named && has_identity(pod) && readiness(view.node) == "Unknown" => {
                first.push(delete_now(pod, &Evidence::injected_bug()).into());
            }
            Due::Eviction if is_marked(pod) => first.push(evict(pod)),
            Due::Eviction => {
                let message = "Taint manager: deleting due to NoExecute taint";
                status = Some(disrupted(unready.as_ref().unwrap_or(pod), BY_TAINT, message, view.now));
                second.push(evict(pod));
            }
            Due::In(left) => plan.wake(left),
            Due::Never => {}
        }
        let only_unready = |pod: &Pod| json!({"conditions": to_json(&conditions(pod).collect::<Vec<_>>())});
        if let Some(status) = status.or_else(|| unready.as_ref().map(only_unready)) {
            let request = PlannedRequest::from(patch_status(pod, &status));
            let about = meta::reference(pod);
            let request = if unready.is_some() {
                request.say(warning(&about, "NodeNotReady", "Node is not ready"))
            } else {
                request
            };
            first.push(request);
        }
    }
    plan.together(first);
    plan.together(second);
}

fn conditions(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
    pod.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

fn is_marked(pod: &Pod) -> bool {
    conditions(pod).any(|it| it.type_ == DISRUPTION_TARGET && it.reason.as_deref() == Some(BY_TAINT))
}

fn evict(pod: &Pod) -> PlannedRequest {
    let about = meta::reference(pod);
    let message = format!("Marking for deletion Pod {}", meta::key(&pod.metadata));
    PlannedRequest::from(delete_gracefully(pod, "its node has a NoExecute taint")).say(normal(
        &about,
        "TaintManagerEviction",
        message,
    ))
}

/// The pod as not ready, if it still counts as ready on a node that is not.
fn not_ready(view: &View<'_>, liveness: &NodeLiveness, pod: &Pod, digest: &PodDigest) -> Option<Pod> {
    let is_node_ready = readiness(view.node) == "True" && !matches!(liveness, NodeLiveness::Lost(_));
    if is_node_ready || digest.ready_since.is_none() {
        return None;
    }
    let mut pod = pod.clone();
    let ready = pod.status.as_mut()?.conditions.as_mut()?.iter_mut().find(|condition| condition.type_ == "Ready")?;
    ready.status = "False".to_owned();
    ready.reason = Some("NodeNotReady".to_owned());
    ready.last_transition_time = Some(Time(view.now));
    Some(pod)
}

enum Due {
    Never,
    In(Duration),
    Eviction,
}

/// When the first of the node's NoExecute taints drives the pod away.
fn due(view: &View<'_>, liveness: &NodeLiveness, pod: &Pod, mobility: &dyn Fn(&Pod) -> Mobility) -> Due {
    let wait = |taint: &Taint| {
        let stay = toleration(view, pod, taint)?;
        if !is_evicting(taint) {
            return Some(time_left(view, pod, taint, stay));
        }

        // The agent itself reports that it is not ready. A previous leader's taint for silence counts only with a new verdict.
        let is_certain = match liveness {
            _ if taint.key == NOT_READY => true,
            NodeLiveness::Lost(verdict) => verdict.is_confirmed(),
            NodeLiveness::Renewing | NodeLiveness::Suspected => return None,
        };
        let patient = if stay == DEFAULT_TOLERATION { KUBERNETES_TOLERATION } else { stay };
        let left = time_left(view, pod, taint, if is_certain { stay } else { patient });
        if !left.is_zero() {
            return Some(left);
        }

        Some(match mobility(pod) {
            Mobility::Free => Duration::ZERO,
            Mobility::Exclusive => time_left(view, pod, taint, patient),
            Mobility::Tied => TIED_RECHECK,
        })
    };

    match no_execute(view.node).filter_map(wait).min() {
        None => Due::Never,
        Some(Duration::ZERO) => Due::Eviction,
        Some(left) => Due::In(left.min(WAKE_MAX)),
    }
}

/// How much of the pod's stay under a taint is left. The stay begins when the two meet.
fn time_left(view: &View<'_>, pod: &Pod, taint: &Taint, stay: SignedDuration) -> Duration {
    let since = |time: Timestamp| Duration::try_from(view.now.duration_since(time)).unwrap_or_default();

    // Only this controller's own taints have a reliable time: kubectl sets none, and a manifest may have an old one.
    let taint_age = match &taint.time_added {
        Some(added) if is_evicting(taint) => since(added.0),
        _ => (view.taint_age)(taint),
    };
    let spent = taint_age.min(since(placed_at(pod, view.now)));
    stay.unsigned_abs().saturating_sub(spent)
}

/// How long the pod tolerates the taint. `None` if it does for ever.
fn toleration(view: &View<'_>, pod: &Pod, taint: &Taint) -> Option<SignedDuration> {
    match deciding_toleration(pod, taint) {
        Some(toleration) => Some(SignedDuration::from_secs(toleration.toleration_seconds?.max(0))),
        None if is_evicting(taint) => view.eviction_after.try_into().ok(),
        None => Some(SignedDuration::ZERO),
    }
}

/// As in Kubernetes, only the first toleration that matches a taint counts.
pub(super) fn deciding_toleration<'a>(pod: &'a Pod, taint: &Taint) -> Option<&'a Toleration> {
    pod.spec.as_ref()?.tolerations.iter().flatten().find(|toleration| tolerates(toleration, taint))
}
