//! An object with the key that serde_json reserves passes through every part that forwards objects as text.

use std::fs;

use apiserver::{AuditOptions, UserInfo};
use axum::body::Body;
use http::Request;
use serde_json::{Value, json};

use super::{RESERVED, Row, path};
use crate::harness::{Fixture, SOON};

const PODS: &str = "/api/v1/namespaces/default/pods";

fn read(json: &[u8]) -> Value {
    apimachinery::codec::json::to_value(json).unwrap()
}

/// serde_json would read this map as the number 1.
fn odd_map() -> Value {
    json!({ RESERVED: "1" })
}

async fn create_odd_pod(api: &Fixture) {
    let account = "/api/v1/namespaces/default/serviceaccounts";
    api.post(account, &json!({ "metadata": { "name": "own" } })).await.expect(201);

    let volume = json!({ "name": "v", "csi": { "driver": "example.com", "volumeAttributes": odd_map() } });
    let container = json!({ "name": "c", "image": "i" });
    let spec = json!({ "serviceAccountName": "own", "containers": [container], "volumes": [volume] });
    let created = api.post(PODS, &json!({ "metadata": { "name": "odd" }, "spec": spec })).await;
    assert_eq!(created.code, 201, "{}", created.text());
}

fn attributes(pod: &Value) -> &Value {
    &pod["spec"]["volumes"][0]["csi"]["volumeAttributes"]
}

/// The list that the agent of the node `one` gets.
async fn list_view(api: &Fixture, path: &str, view: &str) -> Value {
    let agent = UserInfo::new("system:node:one", ["system:nodes"]);
    let request = Request::get(path).extension(agent).header("kontiki-view", view);
    let listed = api.call(request.body(Body::empty()).unwrap()).await;
    assert_eq!(listed.code, 200, "{}", listed.text());
    read(&listed.body)
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_list_a_pod_with_the_reserved_key() {
    let api = Fixture::start().await;
    create_odd_pod(&api).await;

    let pods = list_view(&api, "/api/v1/pods", "policy").await;
    assert_eq!(pods["items"][0]["metadata"]["name"], "odd");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_lists_its_own_node_with_the_reserved_key() {
    let api = Fixture::start().await;
    let node = Row::create(&api, json!({ "kind": "Node" }), "", "one").await;
    node.put_with(&api, &odd_map().to_string()).await;
    let whole = read(&api.get(&path(&node.object)).await.body);

    let nodes = list_view(&api, "/api/v1/nodes", "routes").await;
    assert_eq!(nodes["items"][0]["metadata"], whole["metadata"]);
    assert_eq!(whole["metadata"]["managedFields"][0]["fieldsV1"], odd_map());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_keeps_the_reserved_key() {
    let api = Fixture::start().await;
    create_odd_pod(&api).await;

    let history = read(&api.get(&format!("{PODS}/odd?history=1")).await.body);
    assert_eq!(*attributes(&history["versions"][0]["object"]), odd_map(), "{history}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_keeps_the_reserved_key() {
    let api = Fixture::start().await;
    let policy = api.dir.path().join("policy.yaml");
    let rule = "{level: RequestResponse, resources: [{group: '', resources: [pods]}], omitManagedFields: true}";
    fs::write(&policy, format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{rule}]")).unwrap();
    let log = api.dir.path().join("audit.log");
    api.server.enable_audit_log(&AuditOptions::new(policy, log.clone())).unwrap();
    create_odd_pod(&api).await;

    let is_complete = |line: &&str| line.ends_with('\n') && line.contains("ResponseComplete");
    let event = testing::eventually(SOON, async || {
        let text = fs::read_to_string(&log).unwrap();
        text.split_inclusive('\n').find(is_complete).map(|line| read(line.as_bytes())).ok_or("no event")
    })
    .await;
    assert_eq!(event["objectRef"]["name"], "odd");
    assert_eq!(*attributes(&event["requestObject"]), odd_map(), "{event}");
    assert_eq!(*attributes(&event["responseObject"]), odd_map(), "{event}");
    assert_eq!(event["responseObject"]["metadata"].get("managedFields"), None);
}
