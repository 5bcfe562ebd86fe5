//! What a node's Ready condition and taints say about its health.

use k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};

pub(crate) const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub(crate) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// By this taint an administrator says that a node has been shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
pub(crate) const NO_SCHEDULE: &str = "NoSchedule";
pub(crate) const NO_EXECUTE: &str = "NoExecute";

/// The status of the Ready condition.
pub(crate) fn readiness(node: &Node) -> &str {
    ready_condition(node).map_or("Unknown", |ready| &ready.status)
}

pub(crate) fn ready_condition(node: &Node) -> Option<&NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "Ready")
}

/// Whether a node is ready and drives no pod away, so that its pods need no look.
pub(crate) fn is_well(node: &Node) -> bool {
    readiness(node) == "True" && no_execute(node).next().is_none()
}

/// Whether the node's agent is silent: it is suspected or lost, or has never reported.
pub(crate) fn is_unreachable(node: &Node) -> bool {
    readiness(node) == "Unknown" || taints_of(node).any(|taint| taint.key == UNREACHABLE)
}

/// Whether an administrator has tainted the node as shut down, with any effect.
pub(crate) fn is_tainted_out_of_service(node: &Node) -> bool {
    taints_of(node).any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Whether the node has that taint, and is not ready.
pub(crate) fn is_out_of_service(node: &Node) -> bool {
    is_tainted_out_of_service(node) && readiness(node) != "True"
}

/// Whether a node is tainted for eviction, or waits for that. While none is, there is nothing to decide for all nodes together.
pub(crate) fn is_disrupted(node: &Node) -> bool {
    evicting(node).or_else(|| awaits_eviction(node)).is_some()
}

/// The taints that drive pods away.
pub(crate) fn no_execute(node: &Node) -> impl Iterator<Item = &Taint> {
    taints_of(node).filter(|taint| taint.effect == NO_EXECUTE)
}

/// The NoExecute taint that the node has for not being ready or reachable.
pub(crate) fn evicting(node: &Node) -> Option<&Taint> {
    taints_of(node).find(|taint| is_evicting(taint))
}

/// The NoSchedule taint of a node that is not ready or reachable, and has no NoExecute taint for it yet.
pub(crate) fn awaits_eviction(node: &Node) -> Option<&Taint> {
    let key = of_readiness(node).filter(|_| evicting(node).is_none())?;
    taints_of(node).find(|taint| taint.key == key && taint.effect == NO_SCHEDULE)
}

pub(crate) fn of_readiness(node: &Node) -> Option<&'static str> {
    match readiness(node) {
        "True" => None,
        "False" => Some(NOT_READY),
        _ => Some(UNREACHABLE),
    }
}

pub(crate) fn is_evicting(taint: &Taint) -> bool {
    taint.effect == NO_EXECUTE && [NOT_READY, UNREACHABLE].contains(&taint.key.as_str())
}

pub(crate) fn taints_of(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}
