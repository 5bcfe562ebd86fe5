//! A node whose pod network, service proxy and policies are left to others.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::{Value, json};

use super::{ADDRESS, Host, NODE, TIMEOUT, demo, has_phase, is_ready, on_a_host, path};

const NODE_PATH: &str = "/api/v1/nodes/n1";
/// Misbehaves for some pods, by their names, and passes the result on for the others.
const MOODY: &str = r#"#!/bin/sh
case $CNI_COMMAND/$CNI_ARGS in
ADD/*=broken\;*) echo rubbish ;;
ADD/*=stuck*) sleep 600 ;;
DEL/*=clingy\;*) exit 1 ;;
ADD/*) jq .prevResult ;;
esac
"#;

async fn eventually(what: &str, holds: impl Fn() -> bool) {
    testing::eventually(TIMEOUT, async || if holds() { Ok(()) } else { Err(format!("never: {what}")) }).await;
}

async fn has_event(host: &Host, name: &str, words: &str) {
    eventually(words, || host.api.events(name, "message").iter().any(|message| message.contains(words))).await;
}

fn condition(host: &Host, kind: &str) -> Value {
    let node = host.api.get(NODE_PATH).unwrap_or_default();
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).cloned().unwrap_or_default()
}

fn has_own_rules() -> bool {
    let tables = Command::new("/usr/sbin/nft").args(["list", "tables"]).output().unwrap().stdout;
    String::from_utf8(tables).unwrap().contains("kontiki")
}

/// Writes the configuration, and returns a count of the addresses that are given out.
fn install_plugins(host: &Host) -> impl Fn() -> usize + use<> {
    let dir = host.dir.path().join("cni");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("moody"), MOODY).unwrap();
    fs::set_permissions(dir.join("moody"), fs::Permissions::from_mode(0o755)).unwrap();
    let ipam = json!({ "type": "host-local", "dataDir": dir, "routes": [{ "dst": "0.0.0.0/0" }] });
    let plugins = json!([
        { "type": "bridge", "isGateway": true, "capabilities": { "ipRanges": true }, "ipam": ipam },
        { "type": "portmap", "capabilities": { "portMappings": true } },
        { "type": "moody" },
    ]);
    let list = json!({ "cniVersion": "0.3.1", "name": "pods", "plugins": plugins });
    fs::write(dir.join("10-pods.conflist"), list.to_string()).unwrap();
    move || {
        let files = fs::read_dir(dir.join("pods")).into_iter().flatten().flatten();
        files.filter(|file| file.file_name().to_string_lossy().starts_with("10.244.7.")).count()
    }
}

#[test]
fn a_node_waits_for_its_plugins_and_outlasts_their_faults() {
    on_a_host(|| async {
        let mut host = Host::new();
        eventually("the built-in rules", has_own_rules).await;
        host.stop().await;
        host.disabled = "pod-network,service-proxy".parse().unwrap();
        host.start();
        let pod = |container: Value| json!({ "terminationGracePeriodSeconds": 1, "containers": [container] });
        let mut web = demo(&["serve"]);
        web["ports"] = json!([{ "containerPort": 8080, "hostPort": 8088 }]);
        host.create("web", pod(web));
        host.create(
            "installer",
            json!({ "hostNetwork": true, "restartPolicy": "Never", "containers": [demo(&["exit", "0"])] }),
        );
        host.until("installer", "done", has_phase("Succeeded")).await;
        has_event(&host, "web", "network is not ready").await;
        has_event(&host, NODE, "only if a CNI plugin enforces them").await;
        let reason = || condition(&host, "Ready")["message"].as_str().unwrap_or_default().to_owned();
        eventually("the kubelet's reason", || reason().starts_with("container runtime network not ready")).await;
        eventually("no built-in rules", || !has_own_rules()).await;

        let theirs = json!({ "type": "NetworkUnavailable", "status": "True", "reason": "CalicoIsDown" });
        host.api.patch(NODE_PATH, &json!({ "status": { "conditions": [theirs] } })).unwrap();
        let leases = install_plugins(&host);
        for name in ["stuck", "stuck-too", "broken", "clingy"] {
            host.create(name, pod(demo(&["serve"])));
        }
        let address = host.until("web", "ready", is_ready).await["status"]["podIP"].take();
        assert!(address.as_str().unwrap().starts_with("10.244.7."), "{address}");
        testing::eventually(TIMEOUT, async || tokio::net::TcpStream::connect((ADDRESS, 8088)).await).await;
        eventually("Ready", || condition(&host, "Ready")["status"] == "True").await;
        assert_eq!(condition(&host, "NetworkUnavailable")["reason"], "CalicoIsDown");
        has_event(&host, "broken", "it printed no result, but \"rubbish\"").await;
        host.until("clingy", "ready", is_ready).await;
        for name in ["broken", "stuck-too", "clingy"] {
            host.api.delete_gracefully(&path(name), 1);
            host.until(name, "gone", Value::is_null).await;
        }
        has_event(&host, "clingy", "Failed to remove the pod's network").await;
        eventually("the addresses of web and stuck", || leases() == 2).await;

        // The next agent frees the address of a pod that was deleted while its plugin hung.
        host.stop().await;
        host.api.remove(&path("stuck"));
        host.start();
        eventually("the address of web alone", || leases() == 1).await;
        assert_eq!(host.pod("web")["status"]["podIP"], address);
        has_event(&host, NODE, "network of pod shop/clingy cannot be removed").await;

        // With the built-in network back, the plugins still delete the pods that they added.
        host.stop().await;
        host.disabled = client::built_in::Disabled::default();
        host.start();
        has_event(&host, NODE, "10-pods.conflist is not used").await;
        host.api.delete_gracefully(&path("web"), 1);
        host.until("web", "gone", Value::is_null).await;
        assert_eq!(leases(), 0);
        host.end().await;
    });
}
