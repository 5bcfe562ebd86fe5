//! The alert rules name only metrics that exist. The slow tier runs them in Prometheus.

use std::{collections::BTreeSet, process::Command};

use chaos_tests::{Cluster, cluster::TIMEOUT, command::succeed};
use serde_json::Value;
use testing::eventually_blocking;

use crate::program;

fn printed(file: &str) -> Value {
    serde_saphyr::from_str(&succeed(Command::new(program()).args(["monitoring", file]))).expect("it is YAML")
}

pub(crate) fn every_metric_of_the_alert_rules_is_exported(cluster: &Cluster) {
    let file = printed("rules");
    assert_eq!(printed("values")["additionalPrometheusRulesMap"]["kontiki"], file);
    let rules =
        file["groups"].as_array().expect("a list").iter().flat_map(|group| group["rules"].as_array().expect("a list"));
    let is_separator = |it: char| !it.is_ascii_alphanumeric() && it != '_';
    let words = rules.flat_map(|rule| rule["expr"].as_str().expect("an expression").split(is_separator));
    // These are a function, and a series that only a fault creates. No label in the rules has an underscore.
    let others = ["max_over_time", "kontiki_node_peer_impaired"];
    let metrics = BTreeSet::from_iter(words.filter(|word| word.contains('_') && !others.contains(word)));
    assert!(metrics.contains("container_oom_events_total"), "{metrics:?}");

    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("wait clusterstatus/cluster --for=condition=Operational --timeout=120s");
    kubectl.ok("run measured --image=kontiki.io/demo:1");
    eventually_blocking(TIMEOUT, || {
        let paths = ["/metrics", "/api/v1/nodes/w1/proxy/metrics", "/api/v1/nodes/w1/proxy/metrics/cadvisor"];
        let text = paths.map(|path| kubectl.read(&format!("get --raw {path}"))).concat();
        let missing = Vec::from_iter(metrics.iter().filter(|name| !text.contains(&format!("# TYPE {name} "))));
        if missing.is_empty() { Ok(()) } else { Err(format!("not exported: {missing:?}")) }
    });
}
