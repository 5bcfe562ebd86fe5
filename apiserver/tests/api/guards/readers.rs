//! The API server reads whatever it accepts, and accepts nothing that it could not read again.

use apiserver::UserInfo;
use http::Method;
use serde_json::{Value, json};
use testing::eventually;

use super::{JSON, JSON_PATCH, MERGE, RESERVED, Row, collection, deep_fields, nested, path};
use crate::harness::{Answer, Fixture, SOON};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const TREES: &str = "/apis/example.com/v1/trees";

#[track_caller]
fn read(answer: &Answer, code: u16) -> Value {
    assert_eq!(answer.code, code, "{:.600}", answer.text());
    apimachinery::codec::json::to_value(&answer.body).unwrap()
}

async fn define(api: &Fixture, spec: &str) -> Answer {
    let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": "SPEC" } } });
    let definition = json!({
        "metadata": { "name": "trees.example.com" },
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": { "plural": "trees", "kind": "Tree" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    });
    api.send(Method::POST, DEFINITIONS, JSON, definition.to_string().replace("\"SPEC\"", spec)).await
}

async fn serve(api: &Fixture, spec: &Value) {
    read(&define(api, &spec.to_string()).await, 201);
    eventually(SOON, async || if api.get(TREES).await.code == 200 { Ok(()) } else { Err("not served") }).await;
}

fn tree(levels: usize, leaf: Value) -> Value {
    let mut tree = json!({ "apiVersion": "example.com/v1", "kind": "Tree", "metadata": { "name": "t" } });
    *(0..levels).fold(&mut tree["spec"], |parent, _| &mut parent["a"]) = leaf;
    tree
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deep_schema_is_served_and_enforced() {
    let api = Fixture::start().await;
    let wrap = |inner, _| json!({ "type": "object", "properties": { "a": inner } });
    serve(&api, &(0..95).fold(json!({ "type": "integer", "maximum": 4711 }), wrap)).await;
    read(&api.post(TREES, &tree(95, json!(4712))).await, 422);
    read(&api.post(TREES, &tree(95, json!(1))).await, 201);
    for document in ["/openapi/v2", "/openapi/v3/apis/example.com/v1"] {
        assert!(api.get(document).await.text().contains("\"maximum\":4711"), "{document}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn patches_reach_the_limit_of_nesting_and_keep_every_key() {
    let api = Fixture::start().await;
    serve(&api, &json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })).await;
    let own = format!("{TREES}/t");
    read(&api.post(TREES, &tree(200, json!(1))).await, 400);
    read(&api.post(TREES, &tree(199, json!(1))).await, 201);
    assert_eq!(read(&api.merge(&own, &tree(199, json!(2))).await, 200)["spec"], tree(199, json!(2))["spec"]);
    // serde_json would read this map as the number 1.
    let odd = json!({ RESERVED: "1" });
    let replace = json!([{ "op": "replace", "path": "/spec/a", "value": odd }]);
    read(&api.send(Method::PATCH, &own, JSON_PATCH, replace).await, 200);
    assert_eq!(read(&api.merge(&own, &json!({ "spec": { "b": 1 } })).await, 200)["spec"]["a"], odd);
    let yaml = api.get_with(&own, &[("accept", "application/yaml")]).await.text();
    assert_eq!(
        apimachinery::codec::json::to_value(&apimachinery::codec::yaml::to_json(&yaml).unwrap()).unwrap()["spec"]["a"],
        odd
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_schemas_count_towards_the_limit_of_nesting() {
    let api = Fixture::start().await;
    let schema = format!("{}{{}}{}", r#"{"items":["#.repeat(4900), "]}".repeat(4900));
    assert!(define(&api, &schema).await.refusal(400).contains("exceeded max depth"));
}

#[tokio::test(flavor = "multi_thread")]
async fn free_form_json_beyond_the_limits_is_refused_unless_it_was_stored_so() {
    let api = Fixture::start().await;
    for data in [nested(200), nested(5000), r#"{"a":1e999}"#.to_owned()] {
        let metadata = json!({ "finalizers": ["example.com/a"] });
        let revision = json!({ "kind": "ControllerRevision", "metadata": metadata, "revision": 1, "data": { "a": 1 } });
        let row = Row::create(&api, revision, "default", "old").await;
        let with_data = |text: &str| text.replace(r#"{"a":1}"#, &data);
        let new = with_data(&row.object.to_string()).replace("\"old\"", "\"new\"");
        let refusal = api.send(Method::POST, &collection(&row.object), JSON, new).await.refusal(400);
        assert!(refusal.contains("nest at most 200 levels"), "{refusal}");

        let stored = api.store.view().get(&row.key).unwrap().value;
        row.put(&api, with_data(std::str::from_utf8(&stored).unwrap()).into()).await;
        let own = path(&row.object);
        read(&api.delete(&own).await, 200);
        assert!(api.get(&own).await.text().contains(&data));
        read(&api.send(Method::PATCH, &own, MERGE, r#"{"metadata":{"finalizers":null}}"#).await, 200);
        api.get(&own).await.expect(404);
    }
}

async fn pod(api: &Fixture) -> Row {
    Row::create(api, json!({ "kind": "Namespace" }), "", "shop").await;
    Row::create(api, json!({ "kind": "ServiceAccount" }), "shop", "own").await;
    let spec = json!({ "nodeName": "one", "serviceAccountName": "own", "imagePullSecrets": [{ "name": "used" }] });
    Row::create(api, json!({ "kind": "Pod", "spec": spec }), "shop", "p").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_may_read_only_the_secrets_of_its_odd_pod() {
    let api = Fixture::start().await;
    let pod = pod(&api).await;
    for (fields, _) in super::oddities(&mut proptest::test_runner::TestRunner::default()) {
        pod.put_with(&api, &fields).await;
        for (node, secret, code) in [("one", "used", 404), ("one", "other", 403), ("two", "used", 403)] {
            let user = UserInfo::new(format!("system:node:{node}"), ["system:nodes"]);
            let secret = format!("/api/v1/namespaces/shop/secrets/{secret}");
            api.send_as(Some(user), Method::GET, &secret, JSON, "").await.expect(code);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_with_a_field_of_the_wrong_type_grants_nothing_and_stops_no_stricter_level() {
    let api = Fixture::start().await;
    let mut pod = pod(&api).await;
    pod.object["spec"]["hostPID"] = json!("true");
    pod.put(&api, format!("J{}", pod.object).into()).await;
    let node = UserInfo::new("system:node:one", ["system:nodes"]);
    api.send_as(Some(node), Method::GET, "/api/v1/namespaces/shop/secrets/used", JSON, "").await.expect(403);
    let stricter = json!({ "metadata": { "labels": { "pod-security.kubernetes.io/enforce": "baseline" } } });
    api.merge("/api/v1/namespaces/shop", &stricter).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_container_joins_a_pod_whose_account_is_gone() {
    let api = Fixture::start().await;
    let own = path(&pod(&api).await.object);
    api.delete("/api/v1/namespaces/shop/serviceaccounts/own").await.expect(200);
    let patch = json!({ "spec": { "ephemeralContainers": [{ "name": "e", "image": "i" }] } });
    let refusal = api.merge(&format!("{own}/ephemeralcontainers"), &patch).await.refusal(403);
    assert!(refusal.contains("error looking up service account"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_eviction_skips_neither_its_options_nor_a_damaged_budget() {
    let api = Fixture::start().await;
    let own = path(&pod(&api).await.object);
    api.merge(&format!("{own}/status"), &json!({ "status": { "phase": "Running" } })).await.expect(200);
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "deleteOptions": { "dryRun": ["All"] },
        "metadata": { "name": "p", "managedFields": deep_fields() },
    });
    api.post(&format!("{own}/eviction"), &eviction).await.expect(201);
    assert!(api.get(&own).await.expect(200)["metadata"]["deletionTimestamp"].is_null());

    let budget = json!({ "kind": "PodDisruptionBudget", "spec": { "minAvailable": 1, "selector": {} } });
    Row::create(&api, budget, "shop", "all").await.put(&api, "damaged".into()).await;
    assert!(api.post(&format!("{own}/eviction"), &eviction).await.refusal(500).contains("repair or delete it"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signing_request_hides_no_group_in_another_encoding() {
    use base64::{Engine, prelude::BASE64_STANDARD};
    let api = Fixture::start().await;
    let mut params = rcgen::CertificateParams::default();
    let group = rcgen::DnValue::BmpString("system:masters".try_into().unwrap());
    params.distinguished_name.push(rcgen::DnType::OrganizationName, group);
    let pem = params.serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap().pem().unwrap();
    let signer = "kubernetes.io/kube-apiserver-client";
    let spec = json!({ "request": BASE64_STANDARD.encode(pem), "signerName": signer, "usages": ["client auth"] });
    let request = json!({ "metadata": { "name": "r" }, "spec": spec });
    let answer = api.post("/apis/certificates.k8s.io/v1/certificatesigningrequests", &request).await;
    assert!(answer.refusal(403).contains("encode it as UTF8String"));
}
