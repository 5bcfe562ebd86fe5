//! `kubectl drain` evicts a worker's pods one by one, within their disruption budget.

use chaos_tests::Cluster;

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
    assert_eq!(kubectl.ok("get pods -l app=web -o jsonpath={.items[*].spec.nodeName}"), "w2 w2");
    kubectl.ok("wait --for=jsonpath={.status.disruptionsAllowed}=1 pdb/web --timeout=30s");
}
