//! Evicts the pods of an unhealthy node.

use std::time::Duration;

use client::matching::tolerates;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodCondition, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::View;
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Act, Pace, Plan, normal, warning};
use crate::meta;
use crate::node_health::{NOT_READY, UNREACHABLE, no_execute, readiness};
use crate::pod_digest::PodDigest;
use crate::shared::forced_deletion::{
    BY_TAINT, DISRUPTION_TARGET, delete_gracefully, delete_now, disrupted, patch_status, wants_fence,
};
use crate::stateful_set::POD_NAME;

/// After the end of its grace, a pod of an unreachable node is given up this much later.
const FORCE_MARGIN: SignedDuration = SignedDuration::from_secs(2);

/// A pod gets its condition before it is deleted, so that a Job can tell an eviction from a failure. One that has the condition
/// is deleted in the first step: a pod whose status cannot be written does not hold up the others.
pub(super) fn plan(plan: &mut Plan, view: &View<'_>) {
    let (mut first, mut second) = (Vec::new(), Vec::new());
    for pod in view.pods {
        let digest = PodDigest::new(pod);
        if digest.is_finished() && digest.deletion.is_none() {
            continue;
        }
        let unready = not_ready(view, pod, &digest);
        let mut status = None;
        match due(view, pod, &digest) {
            Due::Removal => first.push(delete_now(pod).into()),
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
            let act = Act::from(patch_status(pod, &status));
            let about = meta::reference("v1", "Pod", &pod.metadata);
            let act =
                if unready.is_some() { act.say(warning(&about, "NodeNotReady", "Node is not ready")) } else { act };
            first.push(act);
        }
    }
    plan.step(Pace::Together, first);
    plan.step(Pace::Together, second);
}

fn conditions(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
    pod.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

fn is_marked(pod: &Pod) -> bool {
    conditions(pod).any(|it| it.type_ == DISRUPTION_TARGET && it.reason.as_deref() == Some(BY_TAINT))
}

fn evict(pod: &Pod) -> Act {
    let about = meta::reference("v1", "Pod", &pod.metadata);
    let message = format!("Marking for deletion Pod {}", meta::key(&pod.metadata));
    Act::from(delete_gracefully(pod)).say(normal(&about, "TaintManagerEviction", message))
}

/// The pod as not ready, if it still counts as ready on a node that is not.
fn not_ready(view: &View<'_>, pod: &Pod, digest: &PodDigest) -> Option<Pod> {
    if readiness(view.node) == "True" || digest.ready_since.is_none() {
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
    /// Removal without waiting for the node.
    Removal,
}

fn due(view: &View<'_>, pod: &Pod, digest: &PodDigest) -> Due {
    if view.gives_up_named && has_identity(pod) && readiness(view.node) == "Unknown" {
        return Due::Removal;
    }
    let (at, then) = match digest.deletion {
        Some(_) if readiness(view.node) != "Unknown" || !is_silent(view) => return Due::Never,
        Some(_) if has_identity(pod) || wants_fence(pod) => return Due::Never,
        Some(grace_ends) => (grace_ends.saturating_add(FORCE_MARGIN).ok(), Due::Removal),
        None => (eviction_time(view, pod), Due::Eviction),
    };
    let Some(at) = at else { return Due::Never };
    match Duration::try_from(at.duration_since(view.now)) {
        Ok(left) if !left.is_zero() => Due::In(left),
        _ => then,
    }
}

/// What an earlier leader or an earlier outage made of the node counts only once it has stayed silent for a whole grace period.
fn is_silent(view: &View<'_>) -> bool {
    view.silent_for >= view.grace
}

/// Whether the next pod of a StatefulSet will have the name. The node may be cut off and the pod alive: only its agent, or who
/// deletes it by force, says that it has ended. One whose set is gone, or let it go, is still known by its label.
fn has_identity(pod: &Pod) -> bool {
    let metadata = &pod.metadata;
    let mut owners = metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.kind == "StatefulSet")
        || metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(POD_NAME))
}

/// When the first of the node's NoExecute taints drives the pod away. `None`: it tolerates all of them.
fn eviction_time(view: &View<'_>, pod: &Pod) -> Option<Timestamp> {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_ref());
    let times = no_execute(view.node).filter(|taint| taint.key != UNREACHABLE || is_silent(view));
    let times = times.filter_map(|taint| {
        let matching: Vec<&Toleration> =
            tolerations.into_iter().flatten().filter(|toleration| tolerates(toleration, taint)).collect();
        let added = taint.time_added.as_ref().map_or(view.now, |time| time.0);
        let stay = if matching.is_empty() {
            let lenient = [NOT_READY, UNREACHABLE].contains(&taint.key.as_str());
            if lenient { SignedDuration::try_from(view.eviction_after).ok()? } else { SignedDuration::ZERO }
        } else {
            // One that sets no limit does not lift the limit of another; without any limit it stays.
            let seconds = matching.iter().filter_map(|toleration| toleration.toleration_seconds).min()?;
            SignedDuration::from_secs(seconds.max(0))
        };
        added.saturating_add(stay).ok()
    });
    times.min()
}
