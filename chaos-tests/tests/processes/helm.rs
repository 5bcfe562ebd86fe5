//! The real Helm installs, upgrades and uninstalls HelmCharts, with the rights of their namespace, and its errors reach the user.

use std::path::Path;

use chaos_tests::{Cluster, cluster::Kubectl, command::succeed};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::helm_cluster::{TIMEOUT, shows, start};

const WORDS: &str = "-n shop get configmap web -o jsonpath={.data.words}";

#[test]
fn helm_installs_upgrades_and_uninstalls_charts() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (cluster, kubectl) = start();
    let mut create = kubectl.command("create configmap chart --from-file=web --from-file=web/templates");
    succeed(create.current_dir(here.join("tests/processes/helm")));
    kubectl.with_input("apply -f -", include_str!("helm/repository.yaml"));
    kubectl.ok("wait pod/repository --for=condition=Ready --timeout=180s");

    as_administrator(&cluster, &kubectl);
    as_tenant(&cluster, &kubectl);
}

fn as_administrator(cluster: &Cluster, kubectl: &Kubectl) {
    kubectl.with_input("apply -f -", include_str!("helm/admin.yaml"));
    shows(kubectl, WORDS, r#"{"a":"content","b":"secret","c":"x,$(NAME)"}"#);
    kubectl.ok("-n kube-system wait helmchart/web --for=condition=Ready --timeout=180s");
    kubectl.ok("get clusterrole web");
    kubectl.fails("get clusterrolebinding kontiki:helm:kube-system:web");
    explains(cluster, "kube-system", "helmchart/web: is installed");

    let patch = json!({"stringData": {"values.yaml": "words: {b: changed}"}});
    succeed(kubectl.command("-n kube-system patch secret words -p").arg(patch.to_string()));
    shows(kubectl, WORDS, r#""b":"changed""#);

    apply(kubectl, "HelmChartConfig", "kube-system", &json!({"valuesContent": "mode: Invalid"}));
    shows(kubectl, "-n kube-system get events --field-selector=reason=HelmFailed", "no key");
    explains(cluster, "kube-system", "no key");
    let repaired = json!({"values": {"words": {"b": "config"}}, "failurePolicy": "retry"});
    apply(kubectl, "HelmChartConfig", "kube-system", &repaired);
    shows(kubectl, WORDS, r#""b":"config""#);

    kubectl.ok("-n kube-system delete helmchart web --cascade=foreground --timeout=180s");
    kubectl.fails("get clusterrole web");
    assert_eq!(kubectl.ok("-n shop get secrets -o name"), "");
}

fn as_tenant(cluster: &Cluster, kubectl: &Kubectl) {
    kubectl.ok("create namespace team");
    kubectl.ok("label namespace team pod-security.kubernetes.io/enforce=restricted");
    let content = kubectl.ok("exec repository -- base64 /tmp/served/web-1.0.0.tgz");
    apply(kubectl, "HelmChart", "team", &json!({"chartContent": content, "createNamespace": true}));
    shows(kubectl, "-n team get configmap web -o name", "configmap/web");

    apply(kubectl, "HelmChartConfig", "team", &json!({"values": {"clusterRole": true}}));
    explains(cluster, "team", "--helm-admin-namespaces");
    kubectl.fails("get clusterrole web");
    kubectl.ok("delete namespace team --timeout=180s");
}

fn apply(kubectl: &Kubectl, kind: &str, namespace: &str, spec: &Value) {
    let metadata = json!({"name": "web", "namespace": namespace});
    let object = json!({"apiVersion": "helm.cattle.io/v1", "kind": kind, "metadata": metadata, "spec": spec});
    kubectl.with_input("apply -f -", &object.to_string());
}

fn explains(cluster: &Cluster, namespace: &str, text: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = cluster.kontiki_said("why", &["helmchart/web", "-n", namespace]).all();
        if said.contains(text) { Ok(()) } else { Err(format!("no {text:?} in {said}")) }
    });
}
