//! Derives a node's taints from its conditions.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::readiness;

pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub(super) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
const NO_SCHEDULE: &str = "NoSchedule";
pub(super) const NO_EXECUTE: &str = "NoExecute";
/// Condition and taint, when the condition is true.
const OF_CONDITIONS: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];

/// All taints the node should have, others' included. `None`: it has them. A NoExecute taint is kept, exchanged or removed here,
/// but first added by [`super::disruption`].
pub(super) fn wanted(node: &Node, now: Timestamp) -> Option<Vec<Taint>> {
    let present = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let ours = ours(node);
    let is = |taint: &Taint, (key, effect): &(&str, &str)| taint.key == *key && taint.effect == *effect;
    let managed = |taint: &Taint| {
        let is_known = [NOT_READY, UNREACHABLE, UNSCHEDULABLE].contains(&taint.key.as_str())
            || OF_CONDITIONS.iter().any(|(_, key)| *key == taint.key);
        is_evicting(taint) || (is_known && taint.effect == NO_SCHEDULE)
    };
    let stays = |taint: &Taint| !managed(taint) || ours.iter().any(|own| is(taint, own));
    let mut taints: Vec<Taint> = present.iter().filter(|taint| stays(taint)).cloned().collect();
    for own in &ours {
        if !present.iter().any(|taint| is(taint, own)) {
            let (key, effect) = own;
            let time_added = Some(Time(now));
            taints.push(Taint { key: (*key).to_owned(), effect: (*effect).to_owned(), time_added, value: None });
        }
    }
    (taints != present).then_some(taints)
}

fn ours(node: &Node) -> Vec<(&'static str, &'static str)> {
    let mut ours = Vec::new();
    if let Some(key) = of_readiness(node) {
        ours.push((key, NO_SCHEDULE));
        ours.extend(evicting(node).map(|_| (key, NO_EXECUTE)));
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

/// The taints that drive pods away.
pub(super) fn no_execute(node: &Node) -> impl Iterator<Item = &Taint> {
    all(node).filter(|taint| taint.effect == NO_EXECUTE)
}

/// The NoExecute taint that the node has for not being ready or reachable.
pub(super) fn evicting(node: &Node) -> Option<&Taint> {
    all(node).find(|taint| is_evicting(taint))
}

/// The NoSchedule taint of a node that is not ready or reachable, and has no NoExecute taint for it yet.
pub(super) fn awaits_eviction(node: &Node) -> Option<&Taint> {
    let key = of_readiness(node).filter(|_| evicting(node).is_none())?;
    all(node).find(|taint| taint.key == key && taint.effect == NO_SCHEDULE)
}

/// The node's taints, and a NoExecute taint with this key.
pub(super) fn with_eviction(node: &Node, key: &str, now: Timestamp) -> Vec<Taint> {
    let taint = Taint { key: key.to_owned(), effect: NO_EXECUTE.to_owned(), time_added: Some(Time(now)), value: None };
    all(node).cloned().chain([taint]).collect()
}

/// The node's taints without those that evict for its not being ready or reachable.
pub(super) fn without_eviction(node: &Node) -> Vec<Taint> {
    all(node).filter(|taint| !is_evicting(taint)).cloned().collect()
}

fn of_readiness(node: &Node) -> Option<&'static str> {
    match readiness(node) {
        "True" => None,
        "False" => Some(NOT_READY),
        _ => Some(UNREACHABLE),
    }
}

fn is_evicting(taint: &Taint) -> bool {
    taint.effect == NO_EXECUTE && [NOT_READY, UNREACHABLE].contains(&taint.key.as_str())
}

fn all(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}
