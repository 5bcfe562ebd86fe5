//! Heartbeats are not stored until somebody looks, and whoever looks sees Leases as in Kubernetes.

use apiserver::UserInfo;
use http::Method;
use serde_json::{Value, json};

use crate::harness::Fixture;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n";

fn time(second: u32) -> String {
    format!("2026-01-01T00:00:{second:02}.000000Z")
}

fn version(lease: &Value) -> i64 {
    lease["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

fn renewal(second: u32) -> Value {
    json!({"metadata": {"annotations": {"kontiki.io/fence-heartbeat-time": time(second)}}, "spec": {"renewTime": time(second)}})
}

/// Creates the Lease `n`, and returns its resource version.
async fn create(api: &Fixture, leases: &str) -> i64 {
    let mut lease = renewal(0);
    lease["metadata"]["name"] = json!("n");
    version(&api.post(leases, &lease).await.expect(201))
}

async fn beat(api: &Fixture, patch: &Value) -> Value {
    api.merge(&format!("{LEASE}?heartbeat=true"), patch).await.expect(200)
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_make_no_revision_until_the_lease_is_read() {
    let api = Fixture::start().await;
    let mut stored = create(&api, LEASES).await;
    let reads = [LEASE, LEASES, "/apis/coordination.k8s.io/v1/leases?resourceVersion=0"];
    for (second, path) in (1..).step_by(2).zip(reads) {
        for second in [second, second + 1] {
            let lease = beat(&api, &renewal(second)).await;
            assert_eq!((version(&lease), &lease["spec"]["renewTime"]), (stored, &json!(time(second))));
        }
        let read = api.get(path).await.expect(200);
        let is_own = |lease: &&Value| lease["metadata"]["name"] == "n";
        let lease = read["items"].as_array().map_or(&read, |items| items.iter().find(is_own).unwrap());
        assert_eq!(lease["spec"]["renewTime"], time(second + 1), "{path}");
        assert!(version(lease) > stored);
        stored = version(lease);
        assert_eq!(version(&api.get(LEASE).await.expect(200)), stored, "reading it again stores nothing");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_shows_heartbeats() {
    let api = Fixture::start().await;
    let stored = create(&api, LEASES).await;
    let mut events = api.watch(&format!("{LEASES}?watch=1&resourceVersion={stored}")).await;
    beat(&api, &renewal(1)).await;
    let event = events.next().await.unwrap();
    assert_eq!((&event["type"], &event["object"]["spec"]["renewTime"]), (&json!("MODIFIED"), &json!(time(1))));
    assert!(version(&event["object"]) > stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_write_conflicts_with_a_heartbeat_or_keeps_it() {
    let api = Fixture::start().await;
    create(&api, LEASES).await;
    let mut read = api.get(LEASE).await.expect(200);
    beat(&api, &renewal(1)).await;
    read["metadata"]["labels"] = json!({"a": "b"});
    api.put(LEASE, &read).await.refusal(409);
    beat(&api, &renewal(2)).await;
    let labelled = api.merge(LEASE, &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
    assert_eq!(labelled["spec"]["renewTime"], time(2));
    beat(&api, &renewal(3)).await;
    api.delete(LEASE).await.expect(200);
    api.merge(&format!("{LEASE}?heartbeat=true"), &renewal(4)).await.refusal(404);
    api.get(LEASE).await.refusal(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_changes_more_than_the_time_of_a_nodes_lease_is_stored_at_once() {
    let api = Fixture::start().await;
    let mut stored = create(&api, LEASES).await;
    let annotate =
        |name: &str, value: &str| json!({"metadata": {"annotations": {name: value}}, "spec": {"renewTime": time(1)}});
    for (what, patch) in [
        ("the duration", json!({"spec": {"leaseDurationSeconds": 20}})),
        ("the end of a promise to enforce fences", annotate("kontiki.io/fence-heartbeat-time", "")),
        ("its start", renewal(2)),
    ] {
        let before = std::mem::replace(&mut stored, version(&beat(&api, &patch).await));
        assert!(stored > before, "{what}");
    }
    let elsewhere = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let stored = create(&api, elsewhere).await;
    assert!(version(&api.merge(&format!("{elsewhere}/n?heartbeat=true"), &renewal(1)).await.expect(200)) > stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_webhook_does_not_keep_a_node_from_writing_its_own_lease() {
    let api = Fixture::start().await;
    let webhook = json!({
        "name": "dead.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "default", "name": "missing"}},
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["leases", "nodes"]}],
    });
    let configuration = json!({"metadata": {"name": "dead"}, "webhooks": [webhook]});
    api.post("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", &configuration).await.expect(201);
    let (heartbeat, named) = (format!("{LEASE}?heartbeat=true"), json!({"metadata": {"name": "n"}}));
    let node = |name: &str| Some(UserInfo::new(format!("system:node:{name}"), ["system:nodes"]));
    let create = async |path| api.send_as(node("n"), Method::POST, path, "application/json", &named).await;
    let renew = async |name| {
        api.send_as(node(name), Method::PATCH, &heartbeat, "application/merge-patch+json", renewal(1)).await
    };
    create("/api/v1/nodes").await.expect(500);
    create(LEASES).await.expect(201);
    renew("n").await.expect(200);
    renew("another").await.expect(403);
    api.merge(&heartbeat, &renewal(2)).await.expect(500);
}
