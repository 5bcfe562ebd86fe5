//! Pod subresources change only their own part of a running pod.

use http::Method;
use serde_json::{Value, json};

use crate::harness::Fixture;

const POD: &str = "/api/v1/namespaces/default/pods/p";

async fn start() -> (Fixture, Value) {
    let api = Fixture::start().await;
    let account = json!({ "metadata": { "name": "default" } });
    api.post("/api/v1/namespaces/default/serviceaccounts", &account).await.expect(201);
    let container = json!({ "name": "c", "image": "i", "resources": { "requests": { "cpu": "1", "memory": "1Gi" } } });
    let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [container] } });
    let made = api.post("/api/v1/namespaces/default/pods", &pod).await.expect(201);
    (api, made)
}

async fn strategic(api: &Fixture, part: &str, spec: Value) -> crate::harness::Answer {
    let kind = "application/strategic-merge-patch+json";
    api.send(Method::PATCH, &format!("{POD}/{part}"), kind, json!({ "spec": spec })).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_joins_a_pod_to_look_into_it() {
    let (api, made) = start().await;
    let debugger = json!({ "name": "d", "image": "busybox", "targetContainerName": "c", "stdin": true });
    let change = json!({ "ephemeralContainers": [debugger], "nodeName": "elsewhere" });
    let joined = strategic(&api, "ephemeralcontainers", change).await.expect(200);
    assert_eq!(joined["spec"]["ephemeralContainers"][0]["image"], "busybox");
    assert_eq!(joined["spec"]["ephemeralContainers"][0]["imagePullPolicy"], "Always");
    assert!(joined["spec"]["nodeName"].is_null(), "nothing else changes");
    assert_eq!(joined["metadata"]["generation"], made["metadata"]["generation"].as_i64().unwrap() + 1);
    let changed = json!({ "ephemeralContainers": [{ "name": "d", "image": "other" }] });
    let message = strategic(&api, "ephemeralcontainers", changed).await.refusal(422);
    assert!(message.contains("existing ephemeral containers \"d\" may not be changed"), "{message}");
    let mut without = api.get(POD).await.expect(200);
    without["spec"].as_object_mut().unwrap().remove("ephemeralContainers");
    let message = api.put(&format!("{POD}/ephemeralcontainers"), &without).await.refusal(422);
    assert!(message.contains("existing ephemeral containers \"d\" may not be removed"), "{message}");
    assert_eq!(api.get(&format!("{POD}/ephemeralcontainers")).await.expect(200)["metadata"]["name"], "p");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_is_resized_through_its_own_address_only() {
    let (api, made) = start().await;
    let resources = json!({ "containers": [{ "name": "c", "resources": { "requests": { "cpu": "2" } } }] });
    let kind = "application/strategic-merge-patch+json";
    let direct = api.send(Method::PATCH, POD, kind, json!({ "spec": resources })).await;
    assert!(direct.refusal(422).contains("pod updates may not change fields other than"));
    let resized = strategic(&api, "resize", resources).await.expect(200);
    let requests = &resized["spec"]["containers"][0]["resources"]["requests"];
    assert_eq!(requests, &json!({ "cpu": "2", "memory": "1Gi" }));
    assert_eq!(resized["metadata"]["generation"], made["metadata"]["generation"].as_i64().unwrap() + 1);
    let removed = json!({ "containers": [{ "name": "c", "resources": { "requests": { "cpu": null } } }] });
    assert!(strategic(&api, "resize", removed).await.refusal(422).contains("resource requests cannot be removed"));
    let image = json!({ "containers": [{ "name": "c", "image": "other" }] });
    assert_eq!(strategic(&api, "resize", image).await.expect(200)["spec"]["containers"][0]["image"], "i");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gated_pod_gets_no_node() {
    let (api, _) = start().await;
    let gated = json!({
        "metadata": { "name": "gated" },
        "spec": { "schedulingGates": [{ "name": "quota" }], "containers": [{ "name": "c", "image": "i" }] },
    });
    api.post("/api/v1/namespaces/default/pods", &gated).await.expect(201);
    let path = "/api/v1/namespaces/default/pods/gated";
    let binding = json!({ "metadata": { "name": "gated" }, "target": { "kind": "Node", "name": "n1" } });
    let message = api.post(&format!("{path}/binding"), &binding).await.refusal(409);
    assert!(message.ends_with("pod gated has non-empty .spec.schedulingGates"), "{message}");
    api.merge(path, &json!({ "spec": { "schedulingGates": null } })).await.expect(200);
    api.post(&format!("{path}/binding"), &binding).await.expect(201);
}

const ZONE: &str = "topology.kubernetes.io/zone";

async fn node(api: &Fixture) {
    let node = json!({ "metadata": { "name": "n1", "labels": { ZONE: "north", "rack": "7" } } });
    api.post("/api/v1/nodes", &node).await.expect(201);
    let status = json!({ "status": { "allocatable": { "cpu": "2", "memory": "4Gi" } } });
    api.merge("/api/v1/nodes/n1/status", &status).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_gets_the_zone_of_its_node_and_the_labels_of_its_binding_and_loses_its_nomination() {
    let (api, _) = start().await;
    node(&api).await;
    api.merge(&format!("{POD}/status"), &json!({ "status": { "nominatedNodeName": "n1" } })).await.expect(200);
    let binding =
        |value: &str| json!({ "metadata": { "name": "p", "labels": { "a": value } }, "target": { "name": "n1" } });
    assert!(api.post(&format!("{POD}/binding"), &binding("no value")).await.refusal(422).contains("metadata.labels"));
    api.post(&format!("{POD}/binding"), &binding("b")).await.expect(201);
    let bound = api.get(POD).await.expect(200);
    assert_eq!(bound["metadata"]["labels"], json!({ ZONE: "north", "a": "b" }));
    assert!(bound["status"]["nominatedNodeName"].is_null());
    let placed = json!({
        "metadata": { "name": "placed", "labels": { ZONE: "south" } },
        "spec": { "nodeName": "n1", "containers": [{ "name": "c", "image": "i" }] },
    });
    let placed = api.post("/api/v1/namespaces/default/pods", &placed).await.expect(201);
    assert_eq!(placed["metadata"]["labels"], json!({ ZONE: "north" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resize_beyond_the_node_is_refused() {
    let (api, _) = start().await;
    node(&api).await;
    let binding = json!({ "metadata": { "name": "p" }, "target": { "name": "n1" } });
    api.post(&format!("{POD}/binding"), &binding).await.expect(201);
    let cpu = |amount: &str| json!({ "containers": [{ "name": "c", "resources": { "requests": { "cpu": amount } } }] });
    let refused = strategic(&api, "resize", cpu("3")).await.expect(403);
    let why = "node didn't have enough allocatable resources: cpu, requested: 3000, allocatable: 2000";
    assert_eq!(refused["message"], format!("pods \"p\" is forbidden: {why}"));
    assert_eq!(refused["details"]["causes"][0]["reason"], "NodeCapacity");
    strategic(&api, "resize", cpu("2")).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_or_an_eviction_must_name_its_pod_and_a_binding_owns_no_field() {
    let (api, made) = start().await;
    let body = |metadata: Value| json!({ "metadata": metadata, "target": { "name": "n1" } });
    for metadata in [json!({}), json!({ "name": "other" }), json!({ "name": "p", "namespace": "other" })] {
        for subresource in ["binding", "eviction"] {
            api.post(&format!("{POD}/{subresource}"), &body(metadata.clone())).await.expect(400);
        }
    }
    api.post(&format!("{POD}/binding"), &body(json!({ "name": "p", "resourceVersion": "1" }))).await.expect(409);

    let current = json!({ "name": "p", "resourceVersion": made["metadata"]["resourceVersion"] });
    api.post(&format!("{POD}/binding"), &body(current)).await.expect(201);
    let bound = api.get(POD).await.expect(200);
    assert_eq!(bound["spec"]["nodeName"], "n1");
    assert_eq!(bound["metadata"]["managedFields"], made["metadata"]["managedFields"]);

    let again = api.post(&format!("{POD}/binding"), &body(json!({ "name": "p" }))).await.expect(409);
    assert_eq!(again["details"]["causes"][0]["reason"], "AlreadyBound");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_needs_a_name_that_a_node_can_have() {
    let (api, _) = start().await;
    for (node, code) in [("", 400), ("Not_A/Node", 400), ("n1.example.com", 201)] {
        let binding = json!({ "metadata": { "name": "p" }, "target": { "name": node } });
        api.post(&format!("{POD}/binding"), &binding).await.expect(code);
    }
}
