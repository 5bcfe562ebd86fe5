//! When a proxy has a DaemonSet. Its pods are tested on a real API server, in `kontiki/master/tests/cluster`.

use super::*;
use crate::testing::{NOW, caches, plan_for, see};

const NAME: &str = "kontiki-ingress";

struct Given {
    namespace: &'static str,
    nodes: usize,
    reason: &'static str,
    policy: &'static str,
    replicas: u32,
    pod: Value,
    /// The labels of a DaemonSet that has the name.
    present: Option<Value>,
}

fn plan(change: impl FnOnce(&mut Given)) -> String {
    let (namespace, pod) = ("kube-system", json!({"containers": []}));
    let mut given =
        Given { namespace, nodes: 3, reason: NODE_ADDRESSES, policy: "Local", replicas: 2, pod, present: None };
    change(&mut given);
    let caches = caches("");
    for index in 0..given.nodes {
        see(
            &caches,
            json!({"kind": "Node", "metadata": {"name": format!("n{index}"), "labels": {IMAGE_NODE_LABEL: "1"}}}),
        );
    }
    let mut metadata = json!({"namespace": given.namespace, "name": NAME, "labels": own()});
    let spec = json!({"replicas": given.replicas, "selector": {}, "template": {"spec": given.pod}});
    see(&caches, json!({"kind": "Deployment", "metadata": metadata, "spec": spec}));
    let spec = json!({"type": "LoadBalancer", "externalTrafficPolicy": given.policy});
    let condition =
        json!({"type": status::CONDITION, "status": "True", "reason": given.reason, "lastTransitionTime": NOW});
    let conditions = Vec::from_iter((!given.reason.is_empty()).then_some(condition));
    see(&caches, json!({"kind": "Service", "metadata": metadata, "spec": spec, "status": {"conditions": conditions}}));
    if let Some(labels) = given.present {
        metadata["labels"] = labels;
        see(&caches, json!({"kind": "DaemonSet", "metadata": metadata}));
    }
    plan_for(&caches, &CONTROLLER, &format!("deployments {}/{NAME}", given.namespace)).to_string()
}

fn own() -> Value {
    json!({PROXY_LABEL: NAME})
}

/// The first word of the plan, without a DaemonSet and with an outdated one.
#[track_caller]
fn check(change: impl Fn(&mut Given), expected: [&str; 2]) {
    for (present, expected) in [None, Some(own())].into_iter().zip(expected) {
        let plan = plan(|given| {
            given.present = present;
            change(given);
        });
        assert!(plan.starts_with(expected), "{plan}");
    }
}

#[test]
fn only_a_proxy_at_the_addresses_of_several_nodes_needs_a_daemon_set() {
    check(|_| {}, ["create", "patch"]);
    check(|given| given.reason = NO_NODES, ["create", "patch"]);
    check(|given| given.nodes = 1, ["nothing", "patch"]);
    check(|given| given.reason = "", ["nothing", "nothing"]);
    check(|given| given.reason = status::POOL_ADDRESS, ["nothing", "delete"]);
    check(|given| given.policy = "Cluster", ["nothing", "delete"]);
    check(|given| given.replicas = 0, ["nothing", "delete"]);
}

#[test]
fn a_large_cluster_has_to_choose_its_nodes() {
    check(|given| given.nodes = 64, ["create", "patch"]);
    check(|given| given.nodes = 65, ["say Warning NotOnEveryNode", "patch"]);
    check(|given| (given.nodes, given.pod["nodeSelector"]) = (65, json!({"edge": "yes"})), ["create", "patch"]);
}

#[test]
fn pods_that_cannot_share_a_node_get_a_warning_instead() {
    let apart = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a"}]}});
    let port = json!([{"name": "proxy", "ports": [{"containerPort": 80, "hostPort": 80}]}]);
    for (field, value) in [("hostNetwork", json!(true)), ("affinity", apart), ("containers", port)] {
        check(|given| given.pod[field] = value.clone(), ["say Warning NotOnEveryNode", "delete"]);
    }
}

#[test]
fn the_objects_of_users_are_left_alone() {
    check(|given| given.namespace = "tenant", ["nothing", "nothing"]);
    let taken = plan(|given| given.present = Some(json!({})));
    assert!(taken.starts_with("say Warning") && taken.contains("another DaemonSet has its name"), "{taken}");
}
