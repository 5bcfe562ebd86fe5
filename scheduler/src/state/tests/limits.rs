//! Pods at the limits, and one that makes the scheduler panic.

use serde_json::Value;

use super::*;
use crate::spread::Spread;

fn with_spec(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "a"}}, "spec": spec})
}

fn constraints(count: usize) -> Value {
    let constraint = |n| json!({"topologyKey": format!("k{n}"), "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"});
    (0..count).map(constraint).collect()
}

#[test]
fn a_pod_whose_cycle_panics_is_set_aside_until_it_changes() {
    let mut cluster = Cluster::new("");
    cluster.add(&[nodes("n1"), pod("odd", "1", ""), pod("plain", "1", "")].concat());
    assert_eq!(cluster.cycle_after_panic().as_deref(), Some("plain"));
    assert!(client::decode::counts().iter().any(|(kind, _)| kind == "Pod"));
    assert_eq!(cluster.settle(), "");
    cluster.edit("Pod", "odd", |pod| pod["metadata"]["labels"]["app"] = json!("other"));
    assert_eq!(cluster.settle(), "odd -> n1\n");
}

#[test]
fn a_pod_with_too_many_terms_or_constraints_is_told_so() {
    let mut cluster = Cluster::new("");
    cluster.add(&nodes("n1"));
    let term = json!({"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "a"}}});
    for (name, terms, spread) in [("most", TERMS_MAX, TERMS_MAX), ("terms", 1000, 0), ("spread", 0, 1000)] {
        let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": vec![&term; terms]}});
        cluster
            .apply(with_spec(name, &json!({"affinity": affinity, "topologySpreadConstraints": constraints(spread)})));
    }
    expect![[r"
        most -> n1
        terms: The pod has 1000 required pod affinity terms: use at most 100.
        spread: The pod has 1000 topology spread constraints: use at most 100.
    "]]
    .assert_eq(&cluster.settle());
}

#[test]
fn constraints_share_one_copy_of_a_large_node_selector_and_few_are_remembered() {
    let spec =
        json!({"nodeSelector": {"a": "x".repeat(1_000_000)}, "topologySpreadConstraints": constraints(TERMS_MAX)});
    let spec: PodSpec = serde_json::from_value(spec).unwrap();
    let pod =
        PodInfo::bare(crate::placed::Placed { namespace: "a".into(), labels: Arc::default(), facts: Arc::default() });
    let snapshot = Snapshot::default();
    let spread = Spread::new(&pod, &spec, &snapshot, &[], true);
    let copy = spread.soft[0].query.scope.selected_by.clone().unwrap().value;
    assert!(Arc::strong_count(&copy) > TERMS_MAX);
    drop(spread);
    assert!(Arc::strong_count(&copy) <= 3);
}

#[test]
fn pods_with_ten_thousand_host_ports_are_placed_and_leave_nothing_behind() {
    let mut cluster = Cluster::new("");
    cluster.add(&nodes("n1"));
    for (name, first) in [("low", 1), ("high", 10_001), ("clash", 20_000)] {
        let ports: Value = (first..first + 10_000).map(|port| json!({"containerPort": 1, "hostPort": port})).collect();
        let container = json!({"name": "c", "ports": ports, "resources": {"requests": {"a.test/none": "0"}}});
        cluster.apply(with_spec(name, &json!({"containers": [container]})));
        assert_eq!(matches!(cluster.cycle(), Some((_, Verdict::Bind(_)))), name != "clash");
    }
    cluster.change_leader();
    assert!(cluster.state().snapshot.nodes().all(|(_, info)| info.requested.others.is_empty()));
}
