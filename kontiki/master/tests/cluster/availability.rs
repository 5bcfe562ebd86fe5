//! Faults that must not evict workloads.

use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};
use testing::eventually;

use crate::fixture::{Fixture, NODE_GRACE_LONG};

const PODS: &str = "/api/v1/namespaces/default/pods";

async fn living_pods(cluster: &Fixture) -> Vec<Value> {
    let pods = cluster.get(PODS).await;
    let metadata = pods["items"].as_array().unwrap().iter().map(|pod| &pod["metadata"]);
    metadata.filter(|pod| pod["deletionTimestamp"].is_null()).map(|pod| pod["uid"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pod_is_evicted_when_all_nodes_fall_silent() {
    let cluster = Fixture::start(Duration::from_secs(3), &["n1", "n2"]).await;
    cluster.deploy("web", 4, "image:1").await;
    cluster.rolled_out("web", 4, "image:1").await;
    let before = living_pods(&cluster).await;
    for node in ["n1", "n2"] {
        cluster.silence(node).await;
    }
    for node in ["n1", "n2"] {
        cluster.tainted(node, "node.kubernetes.io/unreachable").await;
    }
    // Pods tolerate an unreachable node for one second here.
    cluster.quiet_for(Duration::from_secs(3)).await;
    assert_eq!(living_pods(&cluster).await, before);
    let nodes = cluster.get("/api/v1/nodes").await.to_string();
    assert!(!nodes.contains("NoExecute"), "{nodes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_cannot_be_read_gets_an_event() {
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    cluster.exists("/api/v1/namespaces/default/serviceaccounts/default").await;
    // The API accepts nothing that cannot be read, so this stands for an object of a newer version.
    let metadata = json!({"name": "newer", "namespace": "default"});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": 1}});
    assert!(client::decode::decode::<Service>(service.to_string().as_bytes()).is_err());
    let event = eventually(Duration::from_secs(60), async || {
        let events = cluster.get("/api/v1/namespaces/default/events?fieldSelector=reason=UnreadableObject").await;
        events["items"].get(0).cloned().ok_or("no Event yet")
    })
    .await;
    assert_eq!((&event["type"], &event["involvedObject"]["name"]), (&json!("Warning"), &json!("newer")));
    assert_eq!(client::decode::counts(), [("Service".to_owned(), 1)]);
}
