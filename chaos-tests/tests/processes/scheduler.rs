//! The scheduler on a cluster with several nodes, and `--scheduler-config`.

use std::{collections::BTreeSet, fs, time::Duration};

use chaos_tests::{Cluster, offline};
use serde_json::json;
use testing::eventually_blocking;

const SOON: Duration = Duration::from_secs(120);
const CONFIG: &str = "apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
profiles:
- schedulerName: packer
  plugins: {score: {disabled: [{name: '*'}], enabled: [{name: NodeResourcesFit}]}}
  pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}]
";

fn deployment(name: &str, affinity: &serde_json::Value) -> String {
    let container =
        json!({"name": "c", "image": "none", "imagePullPolicy": "Never", "resources": {"requests": {"cpu": "100m"}}});
    let spec = json!({"schedulerName": "packer", "affinity": affinity, "containers": [container]});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": spec});
    let spec = json!({"replicas": 4, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}).to_string()
}

#[test]
fn a_profile_packs_pods_but_keeps_replicas_apart_that_must_not_share_a_node() {
    offline::close_network();
    let files = tempfile::tempdir().unwrap();
    let config = files.path().join("scheduler.yaml");
    let flag = format!("--scheduler-config={}", config.display());
    fs::write(&config, CONFIG).unwrap();
    let cluster = Cluster::up(crate::program(), &["--masters=1", "--workers=3", &flag]);
    let kubectl = cluster.kubectl("kubectl");
    let nodes_of = |app: &str, bound: usize| {
        eventually_blocking(SOON, || {
            let text = kubectl.read(&format!("get pods -l app={app} -o jsonpath={{.items[*].spec.nodeName}}"));
            let nodes: Vec<&str> = text.split_whitespace().collect();
            if nodes.len() == bound { Ok(BTreeSet::from_iter(nodes).len()) } else { Err(text.clone()) }
        })
    };

    kubectl.with_input("create -f -", &deployment("packed", &json!({})));
    assert_eq!(nodes_of("packed", 4), 1);

    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "apart"}}});
    let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    kubectl.with_input("create -f -", &deployment("apart", &affinity));
    eventually_blocking(SOON, || {
        let events = kubectl.ok("get events --field-selector reason=FailedScheduling,source=packer");
        let expected = "0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules.";
        if events.contains(expected) { Ok(()) } else { Err(events) }
    });
    assert_eq!(nodes_of("apart", 3), 3);

    fs::write(&config, format!("{CONFIG}extenders: []\n")).unwrap();
    let refused = cluster.kontiki_said("up", &[&flag]);
    assert!(!refused.success && refused.all().contains("extenders: not supported"), "{}", refused.all());
    assert_eq!(fs::read_to_string(cluster.dir().join("scheduler-config.yaml")).unwrap(), CONFIG);

    cluster.kontiki("up", &["--scheduler-config="]);
    kubectl.ok("run plain --image=none --image-pull-policy=Never --labels=app=plain");
    assert_eq!(nodes_of("plain", 1), 1, "the default profile is back");
}
