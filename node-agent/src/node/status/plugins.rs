//! The Node's conditions while CNI plugins give pods their network.

use k8s_openapi::api::core::v1::{NodeCondition, NodeStatus};

const UNAVAILABLE: &str = "NetworkUnavailable";

/// The kubelet's words, which people search for.
pub(crate) fn message(why: &impl std::fmt::Display) -> String {
    let state = "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady";
    format!("{state} message:Network plugin returns error: {why}")
}

/// Without the built-in network, `NetworkUnavailable` belongs to the plugin or to a cloud's route controller. This takes it out of
/// what the agent compares and sends, unless the built-in network has left it true.
pub(super) fn hide_foreign_condition(status: &mut NodeStatus) {
    let is_own_fault = |condition: &NodeCondition| {
        // Kubernetes' route controller gives the same reason, so only its own fixed message sets it apart.
        let is_of_cloud = condition.message.as_deref().is_some_and(|text| text.starts_with("RouteController"));
        condition.status == "True" && condition.reason.as_deref() == Some("NoRouteCreated") && !is_of_cloud
    };
    status.conditions.iter_mut().for_each(|all| all.retain(|it| it.type_ != UNAVAILABLE || is_own_fault(it)));
}

/// Keeps `NetworkUnavailable` in `new` only to correct the one in `old`.
pub(super) fn leave_condition(old: &NodeStatus, new: &mut Vec<NodeCondition>) {
    if old.conditions.iter().flatten().all(|condition| condition.type_ != UNAVAILABLE) {
        new.retain(|condition| condition.type_ != UNAVAILABLE);
    }
}
