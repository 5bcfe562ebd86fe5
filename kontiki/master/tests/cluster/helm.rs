//! HelmCharts on a real API server, with a node that only pretends to run Helm: Jobs, rights, status and deletion.

use std::time::Duration;

use serde_json::{Value, json};
use testing::eventually;

use crate::fixture::{Fixture, SOON};

const API: &str = "/apis/helm.cattle.io/v1";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const CHART: &str = "/apis/helm.cattle.io/v1/namespaces/kube-system/helmcharts/web";
const JOBS: &str = "/apis/batch/v1/namespaces/kube-system/jobs";
const READY: &str = "/status/conditions/2";

/// Starts a cluster whose Helm Jobs succeed at once, with further flags.
async fn start_with(flags: &[&str], nodes: &[&str]) -> Fixture {
    Fixture::start_with(&[flags, &["--helm-job-image=image:succeeds"]].concat(), |_| (), nodes).await
}

async fn start() -> Fixture {
    let cluster = start_with(&[], &["n1"]).await;
    cluster.exists(&format!("{API}/helmcharts")).await;
    cluster.exists(&format!("{API}/helmchartconfigs")).await;
    cluster
}

/// Waits until the JSON at `pointer` contains `text`, and returns the object.
async fn shows(cluster: &Fixture, path: &str, pointer: &str, text: &str) -> Value {
    eventually(SOON, async || {
        let object = cluster.get(path).await;
        let is_there = object.pointer(pointer).is_some_and(|found| found.to_string().contains(text));
        if is_there { Ok(object) } else { Err(format!("no {text} at {pointer} in {object}")) }
    })
    .await
}

async fn create(cluster: &Fixture, namespace: &str, metadata: Value, mut spec: Value) {
    spec["chart"] = "oci://registry.test/web".into();
    let chart = json!({"metadata": metadata, "spec": spec});
    cluster.post(&format!("{API}/namespaces/{namespace}/helmcharts"), &chart).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chart_is_installed_upgraded_and_uninstalled_and_leaves_no_rights_behind() {
    const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
    let cluster = start().await;
    let foreign = json!({"name": "theirs", "annotations": {"helmcharts.cattle.io/managed-by": "helm-controller"}});
    create(&cluster, "kube-system", foreign, json!({})).await;
    let spec = json!({"valuesSecrets": [{"name": "words", "keys": ["a"]}]});
    create(&cluster, "kube-system", json!({"name": "web"}), spec).await;
    shows(&cluster, CHART, READY, "does not exist").await;
    cluster.post(SECRETS, &json!({"metadata": {"name": "words"}, "stringData": {"a": "a: 1"}})).await;
    shows(&cluster, CHART, READY, "Installed").await;
    cluster.gone(&format!("{RBAC}/clusterrolebindings/kontiki:helm:kube-system:web")).await;
    cluster.gone(&format!("{SECRETS}/chart-values-web")).await;

    let job = format!("{JOBS}/helm-install-web");
    let first = cluster.get(&job).await["metadata"]["uid"].clone();
    cluster.patch(&format!("{SECRETS}/words"), &json!({"stringData": {"a": "a: 2"}})).await;
    eventually(SOON, async || match &cluster.get(&job).await["metadata"]["uid"] {
        uid if uid.is_null() || *uid == first => Err("no new Job"),
        _ => Ok(()),
    })
    .await;
    let config = json!({"metadata": {"name": "web"}, "spec": {"failurePolicy": "abort"}});
    cluster.post(&format!("{API}/namespaces/kube-system/helmchartconfigs"), &config).await;
    shows(&cluster, &job, "/spec/template/spec/containers/0/env", "abort").await;
    cluster.patch(CHART, &json!({"spec": {"targetNamespace": "other"}})).await;
    shows(&cluster, CHART, READY, "cannot change").await;
    cluster.quiet_for(Duration::from_millis(500)).await;

    cluster.delete(CHART).await;
    cluster.gone(CHART).await;
    shows(&cluster, "/api/v1/namespaces/kube-system/events", "/items", "Helm has uninstalled").await;
    cluster.none_left(JOBS).await;
    cluster.gone("/api/v1/namespaces/kube-system/serviceaccounts/helm-web").await;
    let theirs = cluster.get(&format!("{API}/namespaces/kube-system/helmcharts/theirs")).await;
    assert!(theirs["status"].is_null() && theirs["metadata"]["finalizers"].is_null(), "{theirs}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_chart_has_only_the_role_edit_reports_helms_error_and_goes_with_its_namespace() {
    const PODS: &str = "/api/v1/namespaces/team/pods";
    let cluster = start().await;
    let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
    cluster.post("/api/v1/namespaces", &json!({"metadata": {"name": "team", "labels": labels}})).await;
    for namespace in ["kube-system", "team"] {
        create(&cluster, namespace, json!({"name": "web"}), json!({"jobImage": "image:runs"})).await;
    }
    let binding = format!("{RBAC}/clusterrolebindings/kontiki:helm:kube-system:web");
    shows(&cluster, &binding, "/roleRef/name", "cluster-admin").await;
    let binding = format!("{RBAC}/namespaces/team/rolebindings/kontiki:helm:team:web");
    shows(&cluster, &binding, "/roleRef/name", "edit").await;
    let pods = shows(&cluster, PODS, "/items/0/status/phase", "Running").await;
    assert!(cluster.get(&format!("{RBAC}/clusterrolebindings/kontiki:helm:team:web")).await.is_null());

    let ended = json!({"terminated": {"exitCode": 1, "message": "Pulled\nError: chart not found\n"}});
    let status = json!({"name": "helm", "image": "image:runs", "restartCount": 1, "lastState": ended});
    let pod = pods["items"][0]["metadata"]["name"].as_str().unwrap();
    cluster.patch(&format!("{PODS}/{pod}/status"), &json!({"status": {"containerStatuses": [status]}})).await;
    let chart = format!("{API}/namespaces/team/helmcharts/web");
    shows(&cluster, &chart, READY, "\"chart not found\"").await;
    shows(&cluster, "/api/v1/namespaces/team/events", "/items", "\"chart not found\"").await;

    cluster.delete("/api/v1/namespaces/team").await;
    cluster.gone("/api/v1/namespaces/team").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_with_an_administrators_rights_waits_for_a_master_or_says_that_it_does_not() {
    const MASTER: &str = "/api/v1/nodes/m1";
    const ADMIN_PODS: &str = "/api/v1/namespaces/kube-system/pods";
    let cluster = start_with(&[], &["m1", "w1"]).await;
    cluster.exists(&format!("{API}/helmcharts")).await;
    cluster.exists(MASTER).await;
    let labels = json!({"node-role.kubernetes.io/control-plane": ""});
    cluster.patch(MASTER, &json!({"metadata": {"labels": labels}, "spec": {"unschedulable": true}})).await;
    // The controllers have seen the label once they have tainted the node.
    shows(&cluster, MASTER, "/spec/taints", "unschedulable").await;
    for namespace in ["kube-system", "default"] {
        create(&cluster, namespace, json!({"name": "web"}), json!({"jobImage": "image:runs"})).await;
    }
    shows(&cluster, "/api/v1/namespaces/default/pods", "/items/0/spec/nodeName", "w1").await;
    shows(&cluster, ADMIN_PODS, "/items/0/status/conditions", "Unschedulable").await;

    cluster.patch(MASTER, &json!({"spec": {"unschedulable": false}})).await;
    shows(&cluster, ADMIN_PODS, "/items/0/spec/nodeName", "m1").await;

    let taints = json!([{"key": "maintenance", "effect": "NoSchedule"}]);
    cluster.patch(MASTER, &json!({"spec": {"unschedulable": true, "taints": taints}})).await;
    shows(&cluster, MASTER, "/spec/taints", "unschedulable").await;
    create(&cluster, "kube-system", json!({"name": "other"}), json!({"jobImage": "image:runs"})).await;
    shows(&cluster, "/api/v1/namespaces/kube-system/events", "/items", "RunsOnWorker").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_chart_needs_no_pod_network_service_proxy_or_cluster_dns() {
    let cluster = start_with(&["--disable=pod-network,service-proxy"], &["n1"]).await;
    cluster.exists(&format!("{API}/helmcharts")).await;
    let slice = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
    shows(&cluster, slice, "/endpoints/0/addresses", "127.0.0.1").await;
    for (name, bootstrap) in [("web", false), ("network", true)] {
        create(&cluster, "kube-system", json!({"name": name}), json!({"bootstrap": bootstrap})).await;
        let job = shows(&cluster, &format!("{JOBS}/helm-install-{name}"), "/metadata/name", name).await;
        let pod = &job["spec"]["template"]["spec"];
        let host = json!({"name": "KUBERNETES_SERVICE_HOST", "value": "127.0.0.1"});
        assert_eq!(pod["containers"][0]["env"].as_array().unwrap().contains(&host), bootstrap, "{pod}");
        assert_eq!((pod["hostNetwork"] == true, &pod["dnsPolicy"]), (bootstrap, &json!("ClusterFirst")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_chart_has_no_rights_between_its_attempts() {
    let cluster = start().await;
    create(&cluster, "kube-system", json!({"name": "web"}), json!({"jobImage": "image:fails", "backOffLimit": 1}))
        .await;
    let (job, binding) = (format!("{JOBS}/helm-install-web"), "clusterrolebindings/kontiki:helm:kube-system:web");
    // The reason is written after the binding has gone, and says that another attempt follows.
    shows(&cluster, CHART, READY, "HelmFailed").await;
    let (rights, first) = (cluster.get(&format!("{RBAC}/{binding}")).await, cluster.get(&job).await);
    let is_paused = first["metadata"]["annotations"]["kontiki.io/helm-retry"] == "0";
    assert!(rights.is_null() || !is_paused, "{rights}");

    shows(&cluster, CHART, READY, "JobFailed").await;
    let last = cluster.get(&job).await;
    assert_eq!(last["metadata"]["annotations"]["kontiki.io/helm-retry"], "1");
    assert!(last["spec"]["backoffLimit"] == 0 && last["spec"]["template"]["spec"]["restartPolicy"] == "Never");
    cluster.gone(&format!("{RBAC}/{binding}")).await;
    cluster.quiet_for(Duration::from_millis(500)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_job_that_retries_by_itself_is_replaced() {
    let cluster = start().await;
    create(&cluster, "kube-system", json!({"name": "web"}), json!({"jobImage": "image:runs"})).await;
    let job = format!("{JOBS}/helm-install-web");
    cluster.exists(&job).await;
    cluster.patch(&job, &json!({"metadata": {"annotations": {"kontiki.io/helm-retry": null}}})).await;
    shows(&cluster, &job, "/metadata/annotations", "kontiki.io/helm-retry").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_helm_creates_no_crds_and_lets_its_charts_go() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let cluster = start_with(&["--disable=helm"], &[]).await;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let spec = json!({
        "group": "helm.cattle.io", "scope": "Namespaced", "names": {"plural": "helmcharts", "kind": "HelmChart"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    });
    cluster.post(DEFINITIONS, &json!({"metadata": {"name": "helmcharts.helm.cattle.io"}, "spec": spec})).await;
    cluster.exists(&format!("{API}/helmcharts")).await;
    let metadata = json!({"name": "web", "finalizers": ["kontiki.io/helm-uninstall"]});
    create(&cluster, "kube-system", metadata, json!({})).await;
    cluster.delete(CHART).await;
    cluster.gone(CHART).await;
    cluster.none_left(JOBS).await;
    assert!(cluster.get(&format!("{DEFINITIONS}/helmchartconfigs.helm.cattle.io")).await.is_null());
}
