//! A node that cannot start pods.

use std::path::PathBuf;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};

use super::{Host, NODE, TIMEOUT, demo, has_phase, is_ready, on_a_host, path};

const NODE_PATH: &str = "/api/v1/nodes/n1";
const CONDITION: &str = "PodStartFailing";

/// Keeps a directory of the agent read-only.
struct ReadOnly(PathBuf);

impl ReadOnly {
    fn new(host: &Host, dir: &str) -> Self {
        let dir = host.dir.path().join(dir);
        for flags in [MsFlags::empty(), MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY] {
            mount(Some(&dir), &dir, None::<&str>, MsFlags::MS_BIND | flags, None::<&str>).unwrap();
        }
        Self(dir)
    }
}

impl Drop for ReadOnly {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).unwrap();
    }
}

fn server() -> Value {
    json!({ "containers": [demo(&["serve"])] })
}

async fn with_a_pod(host: Host) -> Host {
    testing::eventually(TIMEOUT, async || host.api.get(NODE_PATH).filter(is_ready).ok_or("not ready")).await;
    host.create("web", server());
    host.until("web", "ready", is_ready).await;
    host
}

/// Waits for this status of the condition, and returns its message. The node must stay Ready meanwhile.
async fn condition(host: &Host, status: &str) -> String {
    testing::eventually(TIMEOUT, async || {
        let node = host.api.get(NODE_PATH).unwrap();
        let all = &node["status"]["conditions"];
        assert!(is_ready(&node), "{all:#}");
        let found = all.as_array().unwrap().iter().find(|it| it["type"] == CONDITION && it["status"] == status);
        found.map(|it| it["message"].to_string()).ok_or_else(|| format!("{all:#}"))
    })
    .await
}

#[test]
fn a_node_with_a_read_only_disk_gives_stuck_replicas_back_and_recovers() {
    on_a_host(|| async {
        let host = with_a_pod(Host::new()).await;
        let disk = ReadOnly::new(&host, "state");
        let time = "2026-01-01T00:00:00Z";
        host.create("bare", server());
        host.create("replica", server());
        let owner =
            json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true });
        for name in ["web", "replica"] {
            host.api
                .patch(&path(name), &json!({ "metadata": { "creationTimestamp": time, "ownerReferences": [owner] } }));
        }
        let message = condition(&host, "True").await;
        assert!(message.contains("/state: Read-only file system"), "{message}");

        let taint = json!({ "key": "node.kubernetes.io/not-ready", "effect": "NoSchedule", "timeAdded": time });
        host.api.patch(NODE_PATH, &json!({ "spec": { "taints": [taint] } }));
        assert_eq!(host.until("replica", "Failed", has_phase("Failed")).await["status"]["reason"], CONDITION);
        assert!(is_ready(&host.pod("web")));

        drop(disk);
        condition(&host, "False").await;
        host.until("bare", "ready", is_ready).await;
        host.end().await;
    });
}

#[test]
fn an_agent_that_restarts_with_a_broken_runtime_keeps_its_node_ready() {
    on_a_host(|| async {
        let mut host = with_a_pod(Host::new()).await;
        host.stop().await;
        let layers = ReadOnly::new(&host, "state/runtime");
        host.start();
        let message = condition(&host, "True").await;
        assert!(message.contains("cannot start a container"), "{message}");
        drop(layers);
        condition(&host, "False").await;
        host.end().await;
    });
}

#[test]
fn a_node_without_a_free_address_is_sick_until_a_pod_goes() {
    on_a_host(|| async {
        let mut host = Host::new();
        host.stop().await;
        let status = json!({ "allocatable": { "pods": "110" } });
        host.api.create("/api/v1/nodes", json!({ "metadata": { "name": NODE }, "status": status }));
        host.api.patch(NODE_PATH, &json!({ "spec": { "podCIDR": "10.244.7.0/30", "podCIDRs": ["10.244.7.0/30"] } }));
        host.start();
        let host = with_a_pod(host).await;
        host.create("second", server());
        let message = condition(&host, "True").await;
        assert!(message.contains("no free address"), "{message}");
        for name in ["second", "web"] {
            host.api.remove(&path(name));
        }
        condition(&host, "False").await;
        host.end().await;
    });
}
