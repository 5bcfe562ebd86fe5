//! `kubectl drain` evicts a worker's pods one by one, within their disruption budget. Anti-affinity keeps replicas apart.

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
};
use testing::eventually_blocking;

use crate::program;

/// A pod takes a while to be ready, so the second one has to wait for it.
const WEB: &str = r#"
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: web
        image: kontiki.io/demo:1
        readinessProbe: {initialDelaySeconds: 2, periodSeconds: 1, httpGet: {port: 8080}}
"#;

const APART: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: apart}
spec:
  replicas: 3
  selector: {matchLabels: {app: apart}}
  template:
    metadata: {labels: {app: apart}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: apart}}}
      containers:
      - {name: c, image: kontiki.io/demo:1}
"#;

#[test]
fn a_drained_worker_keeps_as_many_pods_as_their_budget_asks_for() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "2"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("cordon w2");
    kubectl.with_input("create -f -", WEB);
    kubectl.ok("rollout status deployment/web --timeout=60s");
    kubectl.ok("uncordon w2");

    let drained = kubectl.ok("drain w1 --ignore-daemonsets --timeout=60s");
    assert!(drained.contains("node/w1 drained"), "{drained}");
    kubectl.ok("rollout status deployment/web --timeout=60s");
    assert_eq!(kubectl.read("get pods -l app=web -o jsonpath={.items[*].spec.nodeName}"), "w2 w2");
    kubectl.ok("wait --for=jsonpath={.status.disruptionsAllowed}=1 pdb/web --timeout=30s");
    assert_eq!(kubectl.read("get deployment web -o jsonpath={.metadata.generation}"), "1");

    kubectl.ok("uncordon w1");
    replicas_stay_apart(&kubectl);
}

/// Of three replicas on two workers, one stays Pending and says why.
fn replicas_stay_apart(kubectl: &Kubectl) {
    kubectl.with_input("create -f -", APART);
    kubectl.ok("wait --for=jsonpath={.status.readyReplicas}=2 deployment/apart --timeout=60s");
    eventually_blocking(TIMEOUT, || {
        let events =
            kubectl.read("get events --field-selector=reason=FailedScheduling -o jsonpath={.items[*].message}");
        if events.contains("2 node(s) didn't match pod anti-affinity rules") { Ok(()) } else { Err(events) }
    });
    let nodes = kubectl.read("get pods -l app=apart -o jsonpath={.items[*].spec.nodeName}");
    let mut nodes: Vec<&str> = nodes.split_whitespace().collect();
    nodes.sort_unstable();
    assert_eq!(nodes, ["w1", "w2"]);
}
