//! The nodes on the masters' machines, to which Jobs with an administrator's rights are kept.

use apimachinery::view::View as _;
use apimachinery::view::core::v1::{Node, Taint};
use serde_json::Value;

/// It marks them. The API does not let a node set it.
pub const LABEL: &str = "node-role.kubernetes.io/control-plane";
/// The taints that reserve them for the cluster's own pods. Those Jobs tolerate them.
pub const TAINTS: [&str; 2] = ["CriticalAddonsOnly", LABEL];
/// The taints of a state that passes. A Job waits for its end, or else an outage would send it to a worker.
const PASSING: [&str; 2] = ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/"];

/// Whether the Node has the label, and is not reserved for something else.
pub fn takes_jobs(node: &Value) -> bool {
    let repels = |taint: Taint<'_>| {
        let key = taint.key();
        taint.effect() != "PreferNoSchedule" && !TAINTS.contains(&key) && !PASSING.iter().any(|it| key.starts_with(it))
    };
    let node = Node::of(node);
    node.metadata().labels().contains_key(LABEL) && !node.spec().taints().iter().any(repels)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_taint_of_the_operators_own_rules_a_master_out() {
        let with = |key: &str, effect: &str| {
            let spec = json!({"taints": [{"key": key, "effect": effect}]});
            takes_jobs(&json!({"metadata": {"labels": {LABEL: "true"}}, "spec": spec}))
        };
        assert!(with(LABEL, "NoSchedule") && with("node.kubernetes.io/unreachable", "NoExecute"));
        assert!(with("dedicated", "PreferNoSchedule") && !with("dedicated", "NoSchedule"));
        assert!(!takes_jobs(&json!({"metadata": {"labels": {"role": "master"}}})));
    }
}
