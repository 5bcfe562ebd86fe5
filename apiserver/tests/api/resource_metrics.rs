//! `metrics.k8s.io`: discovery, selection, forms and errors.

use http::Method;
use serde_json::json;

use crate::harness::Fixture;

const V1: &str = "/apis/metrics.k8s.io/v1";

/// The agent of `measured` reports usage, that of `garbled` responds with something else, and `absent` has no address.
async fn with_nodes() -> Fixture {
    let api = Fixture::start().await;
    for name in ["measured", "garbled", "absent"] {
        api.post("/api/v1/nodes", &json!({ "metadata": { "name": name, "labels": { "n": name } } })).await.expect(201);
        if name != "absent" {
            let status = json!({ "status": { "addresses": [{ "type": "InternalIP", "address": "10.1.2.3" }] } });
            api.merge(&format!("/api/v1/nodes/{name}/status"), &status).await.expect(200);
        }
    }
    api
}

#[tokio::test(flavor = "multi_thread")]
async fn both_versions_serve_the_nodes_that_report() {
    let api = with_nodes().await;
    for version in ["v1", "v1beta1"] {
        let base = format!("/apis/metrics.k8s.io/{version}");
        assert_eq!(api.get(&base).await.expect(200)["resources"][0]["kind"], "NodeMetrics");
        let list = api.get(&format!("{base}/nodes?limit=1")).await.expect(200);
        let node = api.get(&format!("{base}/nodes/measured")).await.expect(200);
        assert_eq!((&list["kind"], &list["items"]), (&json!("NodeMetricsList"), &json!([node])));
        assert_eq!(node["apiVersion"], format!("metrics.k8s.io/{version}"));
        assert_eq!((&node["usage"], &node["window"]), (&json!({ "cpu": "250m", "memory": "3Mi" }), &json!("5.5s")));
    }
    for (query, count) in
        [("labelSelector=n%3Dmeasured", 1), ("labelSelector=n%3Dx", 0), ("fieldSelector=metadata.name%3Dx", 0)]
    {
        let list = api.get(&format!("{V1}/nodes?{query}")).await.expect(200);
        assert_eq!(list["items"].as_array().unwrap().len(), count, "{query}");
    }
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = api.get_with(&format!("{V1}/nodes"), &accept).await.expect(200);
    assert_eq!(table["rows"][0]["cells"], json!(["measured", "250m", "3Mi", "5.5s"]));

    for name in ["garbled", "absent", "unknown"] {
        let message = api.get(&format!("{V1}/nodes/{name}")).await.refusal(404);
        assert_eq!(message, format!("nodes.metrics.k8s.io \"{name}\" not found"));
    }
    for (method, path, code) in [
        (Method::GET, "pods", 200),
        (Method::GET, "nodes?labelSelector=%3D%3D%3D", 400),
        (Method::GET, "nodes?watch=true", 405),
        (Method::DELETE, "nodes/measured", 405),
        (Method::GET, "secrets", 404),
        (Method::GET, "nodes/measured/status", 404),
        (Method::GET, "namespaces/default/nodes", 404),
    ] {
        assert_eq!(api.send(method, &format!("{V1}/{path}"), "application/json", "").await.code, code, "{path}");
    }
    let stranger = Some(apiserver::UserInfo::new("jane", ["system:authenticated"]));
    api.send_as(stranger, Method::GET, &format!("{V1}/nodes"), "application/json", "").await.expect(403);
}
