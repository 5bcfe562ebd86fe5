//! The setting of the network between nodes, and the keys and ranges that Nodes publish.

use apiserver::UserInfo;
use axum::body::Body;
use http::{Method, Request};
use kontiki_api::{
    node_network::{PublicKey, RECORD, REPORT},
    revocation,
};
use serde_json::{Value, json};
use store::{
    Proposal,
    etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op},
};
use testing::eventually;

use crate::harness::{Answer, Fixture, SOON};

const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const SETTING: &str = "/api/v1/namespaces/kube-system/configmaps/kontiki-network";
const NODES: &str = "/api/v1/nodes";

async fn as_node(api: &Fixture, node: &str, method: Method, path: &str, body: &Value) -> Answer {
    let user = UserInfo::new(format!("system:node:{node}"), ["system:nodes"]);
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    api.send_as(Some(user), method, path, kind, body).await
}

fn record(key: [u8; 32]) -> String {
    json!({ "port": 51830, "keys": [{ "generation": 0, "public": PublicKey(key) }] }).to_string()
}

fn annotated(record: &str) -> Value {
    json!({ "metadata": { "annotations": { RECORD: record, REPORT: "{}", "other": "kept" } } })
}

/// Creates a Node that publishes a key of this byte.
async fn add_node(api: &Fixture, name: &str, byte: u8) {
    let mut node = annotated(&record([byte; 32]));
    node["metadata"]["name"] = json!(name);
    api.post(NODES, &node).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_the_setting_and_the_records_of_others() {
    let api = Fixture::start().await;
    let selected = "fieldSelector=metadata.name%3Dkontiki-network";
    for (method, path, code) in [
        (Method::GET, SETTING.to_owned(), 404),
        (Method::GET, format!("{MAPS}?{selected}"), 200),
        (Method::GET, format!("{MAPS}?fieldSelector=metadata.name%3Dcoredns-custom"), 200),
        (Method::GET, MAPS.to_owned(), 403),
        (Method::GET, format!("{MAPS}/other"), 403),
        (Method::GET, format!("/api/v1/configmaps?{selected}"), 403),
        (Method::GET, "/api/v1/namespaces/default/configmaps/kontiki-network".to_owned(), 403),
        (Method::GET, "/api/v1/namespaces/kube-system/secrets/kontiki-network".to_owned(), 403),
        (Method::POST, MAPS.to_owned(), 403),
        (Method::PATCH, SETTING.to_owned(), 403),
        (Method::DELETE, SETTING.to_owned(), 403),
    ] {
        as_node(&api, "one", method, &path, &Value::Null).await.expect(code);
    }
    let request = |path: &str| {
        let user = UserInfo::new("system:node:one", ["system:nodes"]);
        Request::get(path).extension(user).header("kontiki-view", "routes").body(Body::empty()).unwrap()
    };
    assert_eq!(api.open(request(&format!("{MAPS}?{selected}&watch=true"))).await.status(), 200);

    add_node(&api, "two", 2).await;
    let seen = api.call(request(NODES)).await.expect(200);
    assert_eq!(seen["items"][0]["metadata"]["annotations"], json!({ RECORD: record([2; 32]) }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_setting_is_refused_with_the_fix() {
    let api = Fixture::start().await;
    let map = |mut fields: Value| {
        fields["metadata"] = json!({ "name": "kontiki-network" });
        fields
    };
    api.post("/api/v1/namespaces/default/configmaps", &map(json!({ "data": { "a": "b" } }))).await.expect(201);
    assert!(api.post(MAPS, &map(json!({ "data": { "a": "b" } }))).await.refusal(422).contains("use encryption"));
    api.post(MAPS, &map(json!({ "data": { "encryption": "always" } }))).await.expect(201);
    for (patch, fix) in [
        (json!({ "data": { "encryption": "true" } }), "use \"always\""),
        (json!({ "data": { "key-generation": "-1" } }), "use a whole number"),
        (json!({ "binaryData": { "key-generation": "MQ==" } }), "put the settings in data"),
        (json!({ "immutable": true }), "remove this field"),
    ] {
        let refusal = api.merge(SETTING, &patch).await.refusal(422);
        assert!(refusal.contains(fix), "{refusal}");
    }
    api.merge(SETTING, &json!({ "data": { "encryption": "auto", "key-generation": "1" } })).await.expect(200);
    api.delete(SETTING).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_belongs_to_one_node() {
    let api = Fixture::start().await;
    add_node(&api, "one", 1).await;
    add_node(&api, "two", 2).await;
    let with_last = |byte: u8| {
        let mut key = [2; 32];
        key[31] = byte;
        annotated(&record(key))
    };
    for path in ["/api/v1/nodes/one", "/api/v1/nodes/one/status"] {
        for copy in [with_last(2), with_last(0x82)] {
            for answer in [as_node(&api, "one", Method::PATCH, path, &copy).await, api.merge(path, &copy).await] {
                let refusal = answer.refusal(403);
                assert!(refusal.contains("key") && refusal.contains("node \"two\""), "{refusal}");
            }
        }
        let escaped = record([0xff; 32]).replace('/', "\\/");
        for wrong in ["", "{}", r#"{"port":0}"#, escaped.as_str()] {
            let refusal = as_node(&api, "one", Method::PATCH, path, &annotated(wrong)).await.refusal(422);
            assert!(refusal.contains(RECORD) && refusal.contains("remove the annotation"), "{refusal}");
        }
    }
    let mut third = with_last(2);
    third["metadata"]["name"] = json!("three");
    as_node(&api, "three", Method::POST, NODES, &third).await.expect(403);

    let moved = annotated(&record([1; 32]).replace("51830", "51840"));
    for patch in [moved, with_last(3), json!({ "metadata": { "annotations": { RECORD: null } } })] {
        as_node(&api, "one", Method::PATCH, "/api/v1/nodes/one", &patch).await.expect(200);
    }
    api.delete("/api/v1/nodes/two").await.expect(200);
    as_node(&api, "three", Method::POST, NODES, &third).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_takes_no_part_of_the_range_of_another() {
    let api = Fixture::start().await;
    let node = |name: &str, ranges: &[&str]| json!({ "metadata": { "name": name }, "spec": { "podCIDRs": ranges } });
    api.post(NODES, &node("two", &["10.244.2.0/24", "fd00:2::/64"])).await.expect(201);
    as_node(&api, "one", Method::POST, NODES, &node("one", &[])).await.expect(201);
    let taken: [&[&str]; 4] =
        [&["10.244.2.0/24"], &["10.244.2.128/25"], &["10.244.0.0/16"], &["10.244.1.0/24", "fd00:2::/80"]];
    for ranges in taken {
        let patched = as_node(&api, "one", Method::PATCH, "/api/v1/nodes/one", &node("one", ranges)).await;
        for answer in [patched, as_node(&api, "new", Method::POST, NODES, &node("new", ranges)).await] {
            let refusal = answer.refusal(403);
            assert!(refusal.contains("pod CIDR") && refusal.contains("node \"two\""), "{refusal}");
        }
    }
    let mut options = apiserver::AdmissionOptions::default();
    options.pod_cidrs = vec!["10.244.0.0/16".parse().unwrap()];
    let api = api.restarted(options).await;
    let outside = as_node(&api, "new", Method::POST, NODES, &node("new", &["192.168.1.0/24"])).await;
    assert!(outside.refusal(403).contains("not a part of the cluster's range"));
    as_node(&api, "one", Method::PATCH, "/api/v1/nodes/one", &node("one", &["10.244.1.0/24"])).await.expect(200);
    let ranges = json!({ "spec": { "podCIDR": "10.244.2.0/24", "podCIDRs": ["10.244.2.0/24"] } });
    assert!(as_node(&api, "one", Method::PATCH, "/api/v1/nodes/one", &ranges).await.refusal(403).contains("\"two\""));

    // As in Kubernetes, an administrator may. That stops no later write of the nodes.
    api.post(NODES, &node("wide", &["10.244.0.0/16"])).await.expect(201);
    as_node(&api, "one", Method::PATCH, "/api/v1/nodes/one", &annotated(&record([1; 32]))).await.expect(200);
}

/// Writes the rows that say which key of each node is accepted, all at once. An empty key revokes the node.
async fn accept(api: &Fixture, rows: &[(&str, &str)]) {
    let put = |(node, key): &(&str, &str)| {
        let mut row = revocation::Record::default();
        row.keys.extend((!key.is_empty()).then(|| (*key).to_owned()));
        let key = format!("{}{node}", revocation::NODES).into();
        let put = PutRequest { key, value: row.encode(), ..PutRequest::default() };
        RequestOp { request: Some(request_op::Request::RequestPut(put)) }
    };
    let txn = TxnRequest { success: rows.iter().map(put).collect(), ..TxnRequest::default() };
    api.store.txn(txn, Proposal::default()).await.unwrap();
}

async fn annotations(api: &Fixture, node: &str) -> Value {
    let node = api.get(&format!("{NODES}/{node}")).await;
    apimachinery::codec::json::to_value(&node.body).unwrap()["metadata"]["annotations"].take()
}

async fn until_dropped(api: &Fixture, node: &str) {
    eventually(SOON, async || {
        let all = annotations(api, node).await;
        if all == json!({ "other": "kept" }) { Ok(()) } else { Err(all) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_node_loses_its_record_and_one_that_joined_again_keeps_its_new_one() {
    let first = Fixture::start().await;
    for (name, byte) in [("a-renewed", 1), ("b-published", 2), ("c-silent", 3), ("d-revoked", 4), ("e-later", 5)] {
        add_node(&first, name, byte).await;
    }
    let deep = json!({ "metadata": { "managedFields": crate::guards::deep_fields() } });
    assert_eq!(as_node(&first, "d-revoked", Method::PATCH, "/api/v1/nodes/d-revoked", &deep).await.code, 200);
    // No server acts on these.
    first.server.shutdown().await;
    accept(&first, &[("a-renewed", "old"), ("b-published", ""), ("c-silent", ""), ("d-revoked", "")]).await;
    accept(&first, &[("a-renewed", "old"), ("b-published", "new"), ("c-silent", "new")]).await;
    first.merge("/api/v1/nodes/b-published", &annotated(&record([6; 32]))).await.expect(200);
    first.merge("/api/v1/nodes/c-silent", &json!({ "spec": { "unschedulable": true } })).await.expect(200);

    let api = first.another().await;
    until_dropped(&api, "c-silent").await;
    until_dropped(&api, "d-revoked").await;
    // The same record again: from the node that has joined, and as a write that was on its way.
    api.merge("/api/v1/nodes/c-silent", &annotated(&record([3; 32]))).await.expect(200);
    accept(&api, &[("e-later", "")]).await;
    until_dropped(&api, "e-later").await;
    api.merge("/api/v1/nodes/e-later", &annotated(&record([5; 32]))).await.expect(200);
    until_dropped(&api, "e-later").await;
    for (name, byte) in [("a-renewed", 1), ("b-published", 6), ("c-silent", 3)] {
        assert_eq!(annotations(&api, name).await[RECORD], record([byte; 32]), "{name}");
    }
}
