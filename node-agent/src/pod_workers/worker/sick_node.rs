//! What a pod that fails to start has to do with its node's health.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::Worker;
use crate::node::health::{CONDITION, TAINT};

/// The controllers that replace a failed pod anywhere and at no cost. A Job would count it against its `backoffLimit`.
const REPLACING: [&str; 3] = ["ReplicaSet", "ReplicationController", "StatefulSet"];
/// How long the scheduler may take to see the taint.
const SCHEDULER_LAG: SignedDuration = SignedDuration::from_secs(5);

impl Worker {
    /// Prompts a self-test of the node, ever more rarely if this pod keeps failing.
    pub(super) fn suspect_node(&mut self) {
        self.failed_tries = self.failed_tries.saturating_add(1);
        if self.failed_tries.is_power_of_two() {
            self.context.suspicion.notify_one();
        }
    }

    /// Called before a try to start something. Fails the pod instead, and returns true, if it is stuck on a sick node.
    pub(super) fn leave_sick_node(&mut self, pod: &Pod) -> bool {
        let has_failed = self.memory.sandbox_failure.is_some() || !self.memory.failures.is_empty();
        if !has_failed || self.status.phase.as_deref() != Some("Pending") {
            return false;
        }
        let fault = self.context.node.borrow().as_ref().and_then(|node| fault_to_leave(pod, node));
        let Some(fault) = fault else { return false };
        let message = format!("The node cannot start pods: {fault}");
        self.events.warn(CONDITION, message.clone());
        self.memory.failed = Some((CONDITION.to_owned(), message));
        true
    }
}

/// The node's fault, if the pod would get a replacement and that would not come back here.
fn fault_to_leave(pod: &Pod, node: &Node) -> Option<String> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let condition = conditions.find(|it| it.type_ == CONDITION && it.status == "True")?;
    let taint = node.spec.as_ref()?.taints.iter().flatten().find(|it| it.key == TAINT && it.effect == "NoSchedule")?;
    let owner = pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))?;
    // A pod that came in spite of the taint has `nodeName` in its template.
    let delay = pod.metadata.creation_timestamp.as_ref()?.0.duration_since(taint.time_added.as_ref()?.0);
    let would_return = delay > SCHEDULER_LAG || client::matching::is_tolerated(pod.spec.as_ref()?, taint);
    condition.message.clone().filter(|_| REPLACING.contains(&owner.kind.as_str()) && !would_return)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_pod_whose_replacement_goes_elsewhere_leaves() {
        let leaves = |kind: &str, minute: u8, tolerations: Value, key: &str| {
            let node = json!({"spec": {"taints": [{"key": key, "effect": "NoSchedule", "timeAdded": "2026-01-01T00:01:00Z"}]},
                "status": {"conditions": [{"type": CONDITION, "status": "True", "message": "why"}]}});
            let pod = json!({"spec": {"tolerations": tolerations}, "metadata": {
                "creationTimestamp": format!("2026-01-01T00:0{minute}:00Z"), "ownerReferences": [{"kind": kind, "controller": true}]}});
            fault_to_leave(&serde_json::from_value(pod).unwrap(), &serde_json::from_value(node).unwrap()).is_some()
        };
        assert!(leaves("ReplicaSet", 1, json!([{"key": TAINT, "operator": "Exists", "effect": "NoExecute"}]), TAINT));
        assert!(!leaves("ReplicaSet", 1, json!([{"operator": "Exists"}]), TAINT));
        assert!(!leaves("ReplicaSet", 2, json!([]), TAINT));
        assert!(!leaves("ReplicaSet", 1, json!([]), "other"));
        assert!(!leaves("Job", 1, json!([]), TAINT) && !leaves("DaemonSet", 1, json!([]), TAINT));
    }
}
