//! Removes the fenced pods of a lost node once their shims have certainly killed them.
//!
//! It takes two reconciles. The first marks the pod for deletion, after which no agent starts it again. The second has the store
//! confirm that the Lease is still the one received a whole fence timeout ago, and removes the pod. Only this process's monotonic
//! clock is used, and it started counting after the node's did; so a new leader or a stale cache can only make it wait longer.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, Taint};
use kontiki_api::fence::CONDITION;

use super::eviction::deciding_toleration;
use crate::framework::plan::{Plan, PlannedRequest, normal};
use crate::meta;
use crate::node_health::{NO_EXECUTE, UNREACHABLE};
use crate::pod_digest::{PodDigest, condition};
use crate::shared::forced_deletion::{
    self, Evidence, confirm, delete_gracefully, delete_now, disrupted, enforced_after, wants_fence,
};

/// How often it is checked whether a node has become available for the pods.
const RECHECK: Duration = Duration::from_secs(1);
const MESSAGE: &str = "The node has lost the cluster, and the pod's fence has expired";
const NOT_ARMED: &str = "The node is lost and is not known to enforce the pod's fence, so the pod may still run. \
                         If the node is off, taint it with node.kubernetes.io/out-of-service:NoExecute";

/// A node that has been silent for its grace period.
pub(super) struct View<'a> {
    pub(super) pods: &'a [Pod],
    pub(super) lease: &'a Lease,
    /// How long ago this process received the node's last renewal.
    pub(super) lease_age: Duration,
    /// Whether another node is healthy. If none is, the pods stay and start again where they are.
    pub(super) has_healthy_node: &'a dyn Fn() -> bool,
    pub(super) now: Timestamp,
}

/// Every write needs the confirmation of the Lease, but none needs another pod's.
pub(super) fn plan(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let wait = enforced_after(view.lease);
    for pod in view.pods.iter().filter(|pod| wants_fence(pod) && (wait.is_none() || !is_fenced(pod))) {
        plan.warn(&meta::reference(pod), "FenceNotArmed", NOT_ARMED);
    }

    let fenced = view.pods.iter().filter(|pod| is_fenced(pod) && !forced_deletion::is_removed(pod));
    let (marked, mut others): (Vec<&Pod>, Vec<&Pod>) =
        fenced.partition(|pod| pod.metadata.deletion_timestamp.is_some());
    others.retain(|pod| !PodDigest::new(pod).is_finished() && !stays(pod));
    let Some(wait) = wait.filter(|_| !(marked.is_empty() && others.is_empty())) else { return plan };
    let Some(evidence) = Evidence::of_fence(&mut plan, view.lease_age, wait) else { return plan };

    let mut parts = Vec::from_iter(marked.iter().map(|pod| remove(pod, &evidence, view.now)));
    if others.is_empty() || (view.has_healthy_node)() {
        parts.extend(others.iter().map(|pod| Plan::from(delete_gracefully(pod, "its fence has expired"))));
    } else {
        plan.wake(RECHECK);
    }

    if !parts.is_empty() {
        plan.request(confirm(view.lease));
        plan.together(parts);
    }
    plan
}

fn remove(pod: &Pod, evidence: &Evidence, now: Timestamp) -> Plan {
    let mut plan = Plan::of(forced_deletion::fail(pod, disrupted(pod, "DeletionByFence", MESSAGE, now)));
    let event = normal(&meta::reference(pod), "Fenced", MESSAGE);
    plan.request(PlannedRequest::from(delete_now(pod, evidence)).say(event));
    plan
}

/// Whether the pod can be running only with an armed fence. The agent writes the condition before the pod's first status and
/// before it starts anything, and admission lets nobody add the annotation to a bound pod that has no status yet.
fn is_fenced(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let unreported = || status.is_none_or(|status| status.start_time.is_none());
    wants_fence(pod)
        && status.and_then(|status| condition(status, CONDITION)).map_or_else(unreported, |it| it.status == "True")
}

/// Whether the pod tolerates an unreachable node for ever, as a DaemonSet's does.
fn stays(pod: &Pod) -> bool {
    let taint = Taint { key: UNREACHABLE.to_owned(), effect: NO_EXECUTE.to_owned(), ..Taint::default() };
    deciding_toleration(pod, &taint).is_some_and(|toleration| toleration.toleration_seconds.is_none())
}

#[cfg(test)]
mod tests;
