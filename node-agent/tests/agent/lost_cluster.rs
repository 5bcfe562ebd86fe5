//! The agent loses the cluster and finds it again.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};
use testing::eventually;

use crate::{Host, TIMEOUT, demo, is_ready, on_a_host, path};

const NODE: &str = "/api/v1/nodes/n1";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1";

fn is_armed(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "kontiki.io/FenceArmed" && condition["status"] == "True")
}

fn annotation(value: &str) -> Value {
    json!({ "metadata": { "annotations": { "kontiki.io/fence": value } } })
}

async fn serves(host: &Host, name: &str) -> bool {
    let ip: IpAddr = host.pod(name)["status"]["podIP"].as_str().unwrap().parse().unwrap();
    tokio::net::TcpStream::connect((ip, 8080)).await.is_ok()
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    eventually(TIMEOUT, async || if holds().await { Ok(()) } else { Err(what) }).await;
}

#[test]
fn fenced_pods_are_killed_and_start_again_only_if_the_api_still_has_them() {
    on_a_host(|| async {
        // A fence lasts three lease durations.
        let host = Host::with_lease_duration(Duration::from_secs(2));
        let pods = [("returns", "true"), ("moved", "true"), ("added", "false"), ("removed", "true"), ("odd", "yes")];
        for (name, value) in pods {
            let mut pod = annotation(value);
            pod["metadata"]["name"] = json!(name);
            pod["spec"] = json!({ "nodeName": "n1", "containers": [demo(&["serve"])] });
            host.api.create("/api/v1/namespaces/shop/pods", pod);
        }
        for (name, value) in pods {
            assert_eq!(is_armed(&host.until(name, "ready", is_ready).await), value == "true", "{name}");
        }
        until("an Event", async || host.api.reasons("odd").contains(&"InvalidFence".to_owned())).await;
        host.api.patch(&path("added"), &annotation("true"));
        host.api.patch(&path("removed"), &annotation("false"));
        host.until("added", "armed", is_armed).await;
        host.until("removed", "disarmed", |pod| !is_armed(pod)).await;
        let lists_images = async || host.api.get(NODE).unwrap()["status"]["images"].to_string().contains("demo:1");
        until("the node reports its images", lists_images).await;
        let lease = host.api.get(LEASE).unwrap();
        assert_eq!(lease["metadata"]["annotations"]["kontiki.io/fence-heartbeat-time"], lease["spec"]["renewTime"]);

        host.api.set_reachable(false);
        for name in ["returns", "moved", "added"] {
            until("the fence kills the pod", async || !serves(&host, name).await).await;
        }
        // The control plane gives one up, and the agent's watch does not hear of it.
        host.api.hide_changes(&path("moved"));
        host.api.delete_gracefully(&path("moved"), 30);
        let conflicts = host.api.conflicts(&path("moved"));
        host.api.set_reachable(true);
        for name in ["returns", "added"] {
            until("the pod starts again", async || serves(&host, name).await).await;
            until("an Event", async || host.api.reasons(name).contains(&"Fenced".to_owned())).await;
        }
        until("the agent asks twice", async || host.api.conflicts(&path("moved")) >= conflicts + 2).await;
        assert!(!serves(&host, "moved").await, "started from stale state");
        for name in ["removed", "odd"] {
            assert!(serves(&host, name).await, "{name}");
            assert_eq!(host.pod(name)["status"]["containerStatuses"][0]["restartCount"], 0, "{name}");
        }

        // With a valid identity, a deleted Node is registered again, though the watch misses the deletion.
        host.api.hide_changes(NODE);
        host.api.remove(NODE);
        host.api.remove(LEASE);
        until("the node is back", async || host.api.get(NODE).is_some() && host.api.get(LEASE).is_some()).await;
        host.end().await;
    });
}

#[test]
fn a_deleted_node_stops_its_pods_also_if_its_agent_starts_later() {
    on_a_host(|| async {
        let mut host = Host::new();
        host.create("db", json!({ "terminationGracePeriodSeconds": 600, "containers": [demo(&["serve"])] }));
        host.until("db", "ready", is_ready).await;
        host.stop().await;

        host.api.set_revocation(Some(kontiki_api::status_cause::NODE_DISMISSED));
        host.start();
        // A pod's logs are the last of it to go.
        let directory = host.dir.path().join("log/pods/shop_db_uid-of-db");
        assert!(directory.exists());
        until("the pod is removed from the machine", async || !directory.exists()).await;
        assert!(!serves(&host, "db").await);

        // A restore brings the Node and its pod back.
        host.api.set_revocation(None);
        until("the pod starts again", async || directory.exists()).await;
        host.end().await;
    });
}

#[test]
fn a_static_pod_outlasts_a_broken_file_and_a_lost_checkpoint() {
    on_a_host(|| async {
        let mut host = Host::new();
        let spec = json!({ "terminationGracePeriodSeconds": 1, "containers": [demo(&["serve"])] });
        let metadata = json!({ "name": "web", "namespace": "shop" });
        let manifest = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }).to_string();
        let file = host.dir.path().join("pod-manifests/web.json");
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, &manifest).unwrap();
        let container = |pod: Value| pod["status"]["containerStatuses"][0]["containerID"].clone();
        let before = container(host.until("web-n1", "ready", is_ready).await);

        host.stop().await;
        std::fs::remove_dir_all(host.dir.path().join("state/checkpoint")).unwrap();
        std::fs::write(&file, &manifest[..manifest.len() - 1]).unwrap();
        host.start();
        host.until("web-n1", "without a mirror", Value::is_null).await;

        std::fs::write(&file, &manifest).unwrap();
        assert_eq!(container(host.until("web-n1", "ready", is_ready).await), before);
        host.end().await;
    });
}

#[test]
fn an_outdated_checkpoint_neither_revives_nor_replaces_a_container() {
    on_a_host(|| async {
        let mut host = Host::new();
        for name in ["changed", "witness"] {
            host.create(name, json!({ "terminationGracePeriodSeconds": 1, "containers": [demo(&["serve"])] }));
            host.until(name, "ready", is_ready).await;
        }
        host.stop().await;
        let (checkpoint, old) = (host.dir.path().join("state/checkpoint"), host.dir.path().join("old"));
        std::fs::rename(&checkpoint, &old).unwrap();
        let mut container = demo(&["serve"]);
        container["image"] = json!("kontiki.io/demo:2");
        host.start();
        host.create("later", json!({ "terminationGracePeriodSeconds": 1, "containers": [demo(&["serve"])] }));
        host.until("later", "ready", is_ready).await;
        host.api.patch(&path("changed"), &json!({ "spec": { "containers": [container] } }));
        let restarts = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].clone();
        host.until("changed", "restarted", |pod| is_ready(pod) && restarts(pod) == 1).await;
        host.stop().await;
        std::fs::remove_dir_all(&checkpoint).unwrap();
        std::fs::rename(&old, &checkpoint).unwrap();

        host.api.set_reachable(false);
        host.api.patch(&path("witness"), &json!({ "status": { "phase": "Failed" } }));
        host.start();
        // The pod's worker records a status that it cannot report.
        let record = checkpoint.join("pod-uid-of-changed");
        let before = std::fs::read(&record).unwrap();
        until("the agent starts from the checkpoint", async || std::fs::read(&record).unwrap() != before).await;
        host.api.set_reachable(true);
        until("the pod that has ended is stopped", async || !serves(&host, "witness").await).await;
        assert_eq!(host.pod("witness")["status"]["phase"], "Failed");
        assert!(serves(&host, "changed").await && serves(&host, "later").await);
        assert_eq!([restarts(&host.pod("changed")), restarts(&host.pod("later"))], [1, 0]);
        host.end().await;
    });
}
