//! Pods whose registry is down, or asks them to wait.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use http::{StatusCode, Uri, header};
use node_agent_runtime::image::{self, Images};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use super::{Host, demo, is_ready, on_a_host, path};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Serves the demo program as an image, with the response status that the sender holds. Returns the image's name.
async fn registry(dir: &Path) -> (String, watch::Sender<StatusCode>) {
    let store = image::Config::new(dir.to_owned());
    let demo = Images::open(store).await.unwrap().get("kontiki.io/demo:1").await.unwrap().unwrap();
    let tar = Command::new("tar").args(["-cf", "-", "demo"]).current_dir(&demo.layers[0]).output().unwrap().stdout;
    let mut files = BTreeMap::new();
    let mut add = |kind: &str, bytes: Vec<u8>| {
        let digest = format!("sha256:{}", hex::encode(Sha256::digest(&bytes)));
        let size = bytes.len();
        files.insert(digest.clone(), bytes);
        json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": size })
    };
    let layer = add("layer.v1.tar", tar);
    let config = json!({ "os": "linux", "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "config": { "Entrypoint": ["/demo"] }, "rootfs": { "type": "layers", "diff_ids": [layer["digest"]] } });
    let config = add("config.v1+json", config.to_string().into_bytes());
    let manifest = json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
    files.insert("latest".to_owned(), manifest.to_string().into_bytes());
    let (sender, status) = watch::channel(StatusCode::OK);
    let respond = move |uri: Uri| {
        let body = files.get(uri.path().rsplit('/').next().unwrap()).cloned().unwrap_or_default();
        // A rate limit is on layers and configurations only.
        let is_spared = *status.borrow() == StatusCode::TOO_MANY_REQUESTS && !uri.path().contains("/blobs/");
        let status = if is_spared { StatusCode::OK } else { *status.borrow() };
        std::future::ready((status, [(header::CONTENT_TYPE, MANIFEST), (header::RETRY_AFTER, "7")], body))
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let name = format!("{}/app", listener.local_addr().unwrap());
    drop(tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future()));
    (name, sender)
}

fn container(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

fn cannot_pull(pod: &Value) -> bool {
    container(pod)["state"]["waiting"]["reason"] == "ImagePullBackOff"
}

/// Ends all containers. A reboot also loses their records.
async fn restart(host: &mut Host, is_reboot: bool) {
    host.machine_shutdown.cancel();
    host.stop().await;
    if is_reboot {
        node_agent::clean_up(&host.config()).await.unwrap();
    }
    host.start();
}

#[test]
fn a_pull_that_takes_long_says_why_and_needs_no_back_off() {
    on_a_host(|| async {
        let host = Host::new();
        let (image, status) = registry(&host.dir.path().join("registry")).await;
        status.send_replace(StatusCode::TOO_MANY_REQUESTS);
        host.create("web", json!({ "containers": [{ "name": "a", "image": image }] }));
        host.create("late", json!({ "activeDeadlineSeconds": 2, "containers": [{ "name": "a", "image": image }] }));
        // The first container becomes ready only after the second one's pull has begun.
        let (mut first, mut last) = (demo(&["serve"]), demo(&["sleep", "600"]));
        first["readinessProbe"] =
            json!({ "tcpSocket": { "port": 8080 }, "initialDelaySeconds": 1, "periodSeconds": 1 });
        last["name"] = json!("c");
        host.create("three", json!({ "containers": [first, { "name": "b", "image": image }, last] }));
        host.until("late", "failed during its pull", |pod| pod["status"]["reason"] == "DeadlineExceeded").await;
        let says_why = |message: &String| message.contains("repeated requests") && message.contains("retry after 7 s");
        host.until("web", "explained", |_| host.api.events("web", "message").iter().any(says_why)).await;
        let three = host.until("three", "ready in part", |pod| container(pod)["ready"] == true).await;
        assert!(
            three["status"]["containerStatuses"][2]["state"]["waiting"].is_object(),
            "the order is kept: {three:#}"
        );
        host.api.patch(&path("three"), &json!({ "spec": { "activeDeadlineSeconds": 1 } }));
        host.until("three", "failed by a new deadline", |pod| pod["status"]["reason"] == "DeadlineExceeded").await;
        status.send_replace(StatusCode::OK);
        host.until("web", "ready", is_ready).await;
        let reasons = host.api.reasons("web");
        assert!(reasons.contains(&"PullProgress".to_owned()) && !reasons.contains(&"Failed".to_owned()), "{reasons:?}");
        host.end().await;
    });
}

#[test]
fn a_container_restarts_from_its_digest_unless_the_registry_refuses() {
    on_a_host(|| async {
        let mut host = Host::new();
        let (image, status) = registry(&host.dir.path().join("registry")).await;
        let spec =
            |image: &str| json!({ "containers": [{ "name": "a", "image": image, "imagePullPolicy": "Always" }] });
        host.create("web", spec(&image));
        host.create("changed", spec(&image));
        let first = host.until("web", "ready", is_ready).await;
        host.until("changed", "ready", is_ready).await;

        status.send_replace(StatusCode::INTERNAL_SERVER_ERROR);
        host.create("new", spec(&image));
        host.api
            .patch(&path("changed"), &json!({ "metadata": { "generation": 2 }, "spec": spec(&format!("{image}:2")) }));
        for name in ["new", "changed"] {
            host.until(name, "without an image", cannot_pull).await;
        }
        for (count, is_reboot) in [(1, false), (2, true)] {
            restart(&mut host, is_reboot).await;
            let pod =
                host.until("web", "restarted", |pod| is_ready(pod) && container(pod)["restartCount"] == count).await;
            assert!(
                ["image", "imageID"].iter().all(|field| container(&pod)[field] == container(&first)[field]),
                "{pod:#}"
            );
        }
        host.until("web", "warned", |_| host.api.reasons("web").contains(&"RegistryUnavailable".to_owned())).await;

        status.send_replace(StatusCode::FORBIDDEN);
        restart(&mut host, false).await;
        host.until("web", "refused", cannot_pull).await;
        host.end().await;
    });
}
