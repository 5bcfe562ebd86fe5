//! Evicts the pods of an unhealthy node.

use std::time::Duration;

use client::matching::tolerates;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::View;
use super::liveness::NodeLiveness;
use super::mobility::{Mobility, has_identity};
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Action, Plan, PlannedRequest, normal, warning};
use crate::meta;
use crate::node_health::{NOT_READY, is_evicting, no_execute, of_readiness, readiness};
use crate::pod_digest::PodDigest;
use crate::shared::forced_deletion::{Evidence, delete_gracefully, delete_now, mark, patch_status};
use crate::shared::pod_control::placed_at;

/// The reason and the message of an evicted pod's condition DisruptionTarget.
const BY_TAINT: &str = "DeletionByTaintManager";
const MARK_MESSAGE: &str = "Taint manager: deleting due to NoExecute taint";
/// How long pods tolerate an unhealthy node by default, here and in Kubernetes.
const DEFAULT_TOLERATION: SignedDuration = SignedDuration::from_secs(30);
const KUBERNETES_TOLERATION: SignedDuration = SignedDuration::from_secs(300);
/// How often it is checked whether a pod that is tied to its node has come to fit another.
const TIED_RECHECK: Duration = Duration::from_secs(60);
/// `tolerationSeconds` can be longer than any timer.
const WAKE_MAX: Duration = Duration::from_hours(24);

/// No pod's writes depend on another's.
pub(super) fn plan(view: &View<'_>, liveness: &NodeLiveness, mobility: &dyn Fn(&Pod) -> Mobility) -> Plan {
    Plan::of(view.pods.iter().map(|pod| plan_pod(view, liveness, pod, mobility)))
}

fn plan_pod(view: &View<'_>, liveness: &NodeLiveness, pod: &Pod, mobility: &dyn Fn(&Pod) -> Mobility) -> Plan {
    let digest = PodDigest::new(pod);
    if view.gives_up_named && has_identity(pod) && readiness(view.node) == "Unknown" {
        return delete_now(pod, &Evidence::injected_bug()).into();
    }

    let about = meta::reference(pod);
    let unready = not_ready(view, liveness, pod, &digest);
    let announce = |action: Action| PlannedRequest {
        on_success: unready.is_some().then(|| warning(&about, "NodeNotReady", "Node is not ready")),
        ..action.into()
    };

    let due = due(view, liveness, pod, &digest, mobility);
    let mut plan = Plan::default();
    if let Due::Eviction = due
        && let Some(marking) = mark(unready.as_ref().unwrap_or(pod), BY_TAINT, MARK_MESSAGE, view.now)
    {
        plan.request(announce(marking));
    } else if let Some(status) = unready.as_ref().and_then(|pod| pod.status.as_ref()) {
        plan.branch(announce(patch_status(pod, &json!({"conditions": to_json(&status.conditions)}))));
    }

    match due {
        Due::Eviction => {
            let message = format!("Marking for deletion Pod {}", meta::key(&pod.metadata));
            let deletion = PlannedRequest::from(delete_gracefully(pod, "its node has a NoExecute taint"));
            plan.request(deletion.say(normal(&about, "TaintManagerEviction", message)));
        }
        Due::In(left) => plan.wake(left),
        Due::Never => {}
    }
    plan
}

/// The pod as not ready, if it still counts as ready on a node that is not.
fn not_ready(view: &View<'_>, liveness: &NodeLiveness, pod: &Pod, digest: &PodDigest) -> Option<Pod> {
    let is_node_ready = readiness(view.node) == "True" && !matches!(liveness, NodeLiveness::Lost(_));
    if is_node_ready || digest.ready_since.is_none() || digest.is_finished() {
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
fn due(
    view: &View<'_>,
    liveness: &NodeLiveness,
    pod: &Pod,
    digest: &PodDigest,
    mobility: &dyn Fn(&Pod) -> Mobility,
) -> Due {
    if digest.deletion.is_some() {
        return Due::Never;
    }

    let wait = |taint: &Taint| {
        let stay = toleration(view, pod, taint)?;
        if !is_evicting(taint) {
            return Some(time_left(view, pod, taint, stay));
        }

        // A finished pod has nothing to move. A taint that the conditions no longer justify is about to be removed.
        if digest.is_finished() || of_readiness(view.node) != Some(taint.key.as_str()) {
            return None;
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
