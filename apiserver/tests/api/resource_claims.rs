//! Quotas on devices, and who may write which part of a claim's status.

use std::sync::Arc;

use apiserver::UserInfo;
use http::Method;
use serde_json::{Value, json};

use crate::harness::{Fixture, SOON};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

fn claim(name: &str, count: u32) -> Value {
    let request = json!({ "name": "gpu", "exactly": { "deviceClassName": "gpus", "count": count } });
    json!({ "metadata": { "name": name }, "spec": { "devices": { "requests": [request] } } })
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_count_for_their_class_and_once_for_its_extended_resource() {
    const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
    let api = Fixture::start().await;
    let class = json!({ "metadata": { "name": "gpus" }, "spec": { "extendedResourceName": "example.com/gpu" } });
    api.post("/apis/resource.k8s.io/v1/deviceclasses", &class).await.expect(201);
    let hard = json!({ "gpus.deviceclass.resource.k8s.io/devices": "5", "requests.example.com/gpu": "3" });
    api.post(QUOTAS, &json!({ "metadata": { "name": "q" }, "spec": { "hard": hard } })).await.expect(201);
    let refused = api.post(CLAIMS, &claim("many", 6)).await.refusal(403);
    assert!(refused.contains("requested: gpus.deviceclass.resource.k8s.io/devices=6"), "{refused}");
    api.post(CLAIMS, &claim("own", 1)).await.expect(201);

    let account = json!({ "metadata": { "name": "default" } });
    api.post("/api/v1/namespaces/default/serviceaccounts", &account).await.expect(201);
    let container = json!({ "name": "c", "image": "i", "resources": { "limits": { "example.com/gpu": "2" } } });
    let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [container] } });
    let uid = api.post("/api/v1/namespaces/default/pods", &pod).await.expect(201)["metadata"]["uid"].clone();
    let of_pod = |name: &str| {
        let mut made = claim(name, 2);
        made["metadata"]["annotations"] = json!({ "resource.kubernetes.io/extended-resource-claim": "true" });
        made["metadata"]["ownerReferences"] =
            json!([{ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true }]);
        made
    };
    api.post(CLAIMS, &of_pod("first")).await.expect(201);
    let refused = api.post(CLAIMS, &of_pod("second")).await.refusal(403);
    assert!(refused.contains("requested: requests.example.com/gpu=2, used: requests.example.com/gpu=3"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_driver_writes_the_status_of_its_devices_on_its_node_and_no_allocation() {
    let api = Fixture::start().await;
    let (group, status) = ("resource.k8s.io", format!("{CLAIMS}/c/status"));
    let rules = json!([
        { "apiGroups": [group], "resources": ["resourceclaims/status"], "verbs": ["patch"] },
        { "apiGroups": [group], "resources": ["resourceclaims/driver"], "verbs": ["associated-node:patch"], "resourceNames": ["a.b"] },
    ]);
    api.post(&format!("{RBAC}/clusterroles"), &json!({ "metadata": { "name": "d" }, "rules": rules }))
        .await
        .expect(201);
    let binding = json!({
        "metadata": { "name": "d" }, "subjects": [{ "kind": "ServiceAccount", "namespace": "default", "name": "d" }],
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "d" },
    });
    api.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.expect(201);
    api.post(CLAIMS, &claim("c", 1)).await.expect(201);
    let allocation = json!({
        "devices": { "results": [
            { "request": "gpu", "driver": "a.b", "pool": "p", "device": "d" },
            { "request": "gpu", "driver": "c.d", "pool": "p", "device": "d" },
        ] },
        "nodeSelector": { "nodeSelectorTerms": [{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["n1"] }] }] },
    });
    api.merge(&status, &json!({ "status": { "allocation": allocation } })).await.expect(200);

    let write = async |node: &str, patch: Value| {
        let mut user = UserInfo::service_account("default", "d", "");
        user.extra.insert("authentication.kubernetes.io/node-name".to_owned(), vec![node.to_owned()]);
        let patch = json!({ "status": patch });
        api.send_as(Some(Arc::new(user)), Method::PATCH, &status, "application/merge-patch+json", patch).await
    };
    let devices = |driver: &str| json!({ "devices": [{ "driver": driver, "pool": "p", "device": "d" }] });
    testing::eventually(SOON, async || {
        let answer = write("n1", devices("a.b")).await;
        if answer.code == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    for (node, patch, why) in [
        ("n2", json!({ "devices": null }), "cannot arbitrary-node:update resource \"resourceclaims/driver\""),
        ("n1", devices("c.d"), "changing the status of devices of c.d"),
        ("n1", json!({ "allocation": null }), "cannot update resource \"resourceclaims/binding\""),
    ] {
        let refused = write(node, patch).await.refusal(422);
        assert!(refused.contains(why) && refused.contains("is forbidden"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slices_are_selected_by_pool() {
    const SLICES: &str = "/apis/resource.k8s.io/v1/resourceslices";
    let api = Fixture::start().await;
    for pool in ["one", "two"] {
        let spec = json!({ "driver": "a.b", "allNodes": true, "pool": { "name": pool, "resourceSliceCount": 1 } });
        api.post(SLICES, &json!({ "metadata": { "name": pool }, "spec": spec })).await.expect(201);
    }

    let found = api.get(&format!("{SLICES}?fieldSelector=spec.pool.name%3Dtwo")).await.expect(200);
    let names: Vec<&Value> =
        found["items"].as_array().unwrap().iter().map(|slice| &slice["metadata"]["name"]).collect();
    assert_eq!(names, ["two"]);
}
