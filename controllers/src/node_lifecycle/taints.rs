//! Derives a node's taints from its conditions.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::liveness::NodeLiveness;
use crate::node_health::{
    NO_EXECUTE, NO_SCHEDULE, NOT_READY, UNREACHABLE, evicting, is_evicting, of_readiness, taints_of,
};

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// A taint that is dated further ahead comes from a wrong clock, and would put off evictions. It is added again.
const SKEW_MAX: SignedDuration = SignedDuration::from_secs(60);
/// Condition and taint, when the condition is true.
const OF_CONDITIONS: [(&str, &str); 5] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
    // Every release manages this taint, so it does not outlast a rollback.
    ("PodStartFailing", NOT_READY),
];

/// All taints the node should have, others' included. `None`: it has them. A NoExecute taint is kept, exchanged or removed here,
/// but first added by [`super::disruption`].
pub(super) fn wanted(node: &Node, liveness: &NodeLiveness, now: Timestamp) -> Option<Vec<Taint>> {
    let present = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let ours = ours(node, liveness);
    let is = |taint: &Taint, (key, effect): &(&str, &str)| taint.key == *key && taint.effect == *effect;
    let managed = |taint: &Taint| {
        let is_known = [NOT_READY, UNREACHABLE, UNSCHEDULABLE].contains(&taint.key.as_str())
            || OF_CONDITIONS.iter().any(|(_, key)| *key == taint.key);
        is_evicting(taint) || (is_known && taint.effect == NO_SCHEDULE)
    };
    let is_ahead = |taint: &Taint| taint.time_added.as_ref().is_some_and(|at| at.0.duration_since(now) > SKEW_MAX);
    let stays = |taint: &Taint| !managed(taint) || ours.iter().any(|own| is(taint, own)) && !is_ahead(taint);
    let mut taints: Vec<Taint> = present.iter().filter(|taint| stays(taint)).cloned().collect();
    for own in &ours {
        if !taints.iter().any(|taint| is(taint, own)) {
            let (key, effect) = own;
            let time_added = Some(Time(now));
            taints.push(Taint { key: (*key).to_owned(), effect: (*effect).to_owned(), time_added, value: None });
        }
    }
    (taints != present).then_some(taints)
}

fn ours(node: &Node, liveness: &NodeLiveness) -> Vec<(&'static str, &'static str)> {
    let mut ours = Vec::new();
    if let Some(key) = of_readiness(node) {
        ours.push((key, NO_SCHEDULE));
        ours.extend(evicting(node).map(|_| (key, NO_EXECUTE)));
    } else if let NodeLiveness::Suspected = liveness {
        ours.push((UNREACHABLE, NO_SCHEDULE));
    }
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    for (kind, taint) in OF_CONDITIONS {
        let mut found = conditions.into_iter().flatten();
        if found.any(|condition| condition.type_ == kind && condition.status == "True") {
            ours.push((taint, NO_SCHEDULE));
        }
    }
    if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true) {
        ours.push((UNSCHEDULABLE, NO_SCHEDULE));
    }
    ours
}

/// The node's taints, and a NoExecute taint with this key.
pub(super) fn with_eviction(node: &Node, key: &str, now: Timestamp) -> Vec<Taint> {
    let taint = Taint { key: key.to_owned(), effect: NO_EXECUTE.to_owned(), time_added: Some(Time(now)), value: None };
    taints_of(node).cloned().chain([taint]).collect()
}

/// The node's taints without those that evict for its not being ready or reachable.
pub(super) fn without_eviction(node: &Node) -> Vec<Taint> {
    taints_of(node).filter(|taint| !is_evicting(taint)).cloned().collect()
}
