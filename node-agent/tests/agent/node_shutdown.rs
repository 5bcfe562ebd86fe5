//! Graceful node shutdown.

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use http::Uri;
use linux::mount_point;
use serde_json::{Value, json};

use super::devices::{contains, field, fields, unary};
use super::{Host, demo, has_phase, is_ready, on_a_host};

const DRIVER: &str = "disk.example.com";
const LAST_WORDS: &str = "written at the last moment, and never synced";

#[test]
fn pods_get_their_hooks_and_signals_at_shutdown_and_follow_their_restart_policy_afterwards() {
    on_a_host(|| async {
        let mut host = Host::new();
        let notes = host.dir.path().join("notes");
        std::fs::create_dir(&notes).unwrap();
        let pod = |name: &str, args: &[&str], mut spec: Value| {
            let mut container = demo(args);
            let hook = json!({ "exec": { "command": ["/demo", "write", format!("/notes/{name}"), "stopping"] } });
            container["lifecycle"] = json!({ "preStop": hook });
            container["securityContext"] = json!({ "runAsUser": 0 });
            container["volumeMounts"] = json!([{ "name": "notes", "mountPath": "/notes" }]);
            spec["containers"] = json!([container]);
            spec["volumes"] = json!([{ "name": "notes", "hostPath": { "path": notes } }]);
            host.create(name, spec);
        };
        let mut sidecar = demo(&["serve"]);
        (sidecar["name"], sidecar["restartPolicy"]) = (json!("sidecar"), json!("Always"));
        pod("web", &["serve"], json!({}));
        pod("job", &["serve"], json!({ "restartPolicy": "Never" }));
        pod("stubborn", &["ignore-term"], json!({ "terminationGracePeriodSeconds": 1, "initContainers": [sidecar] }));
        pod("critical", &["serve"], json!({ "priority": 2_000_000_000 }));
        let names = ["web", "job", "stubborn", "critical"];
        for name in names {
            host.until(name, "ready", is_ready).await;
        }

        host.machine_shutdown.cancel();
        host.stop().await;
        assert!(!is_ready(&host.api.get("/api/v1/nodes/n1").unwrap()));
        assert!(names.iter().all(|name| !is_ready(&host.pod(name))));
        let [_, _, stubborn, critical] = names.map(|name| notes.join(name).metadata().unwrap().modified().unwrap());
        assert!(critical >= stubborn + Duration::from_secs(1), "a critical pod waits for the others");

        host.start();
        let last_exit =
            |pod: &Value| pod["status"]["containerStatuses"][0]["lastState"]["terminated"]["exitCode"].clone();
        for (name, code) in [("web", 0), ("stubborn", 137), ("critical", 0)] {
            let pod = host.until(name, "restarted", |pod| is_ready(pod) && !last_exit(pod).is_null()).await;
            assert_eq!(last_exit(&pod), code, "{name}");
        }
        host.until("job", "Failed, though it exited with 0", has_phase("Failed")).await;
        host.end().await;
    });
}

/// A CSI driver with one volume: a file system in the file `disk`.
struct Driver {
    dir: PathBuf,
    target: PathBuf,
    /// Each call that undoes something, whether the disk had [`LAST_WORDS`] by then, and whether the provider was stopping.
    undone: Mutex<Vec<(String, bool, bool)>>,
}

async fn respond(State(driver): State<Arc<Driver>>, uri: Uri, _request: axum::body::Bytes) -> Response {
    let (method, Driver { dir, target, undone }) = (uri.path().rsplit('/').next().unwrap(), &*driver);
    if method.starts_with("NodeUn") {
        let is_written = contains(&std::fs::read(dir.join("disk")).unwrap(), LAST_WORDS.as_bytes());
        undone.lock().unwrap().push((method.to_owned(), is_written, dir.join("stopping").exists()));
    }
    match method {
        "GetInfo" => return unary(&fields(&[(1, "CSIPlugin"), (2, DRIVER), (4, "1.0.0")])),
        "NodeGetInfo" => return unary(&field(1, "n1")),
        // It stages volumes.
        "NodeGetCapabilities" => return unary(&field(1, field(1, [1 << 3, 1]))),
        "NodePublishVolume" => mount_point::bind(&dir.join("mounted"), target).unwrap(),
        // The file system stays mounted in `mounted`, so this writes nothing back.
        "NodeUnpublishVolume" => mount_point::detach(target).unwrap(),
        _ => {}
    }
    unary(&[])
}

impl Driver {
    fn new(host: &Host) -> Arc<Self> {
        let dir = host.dir.path().join("provider");
        std::fs::create_dir_all(dir.join("mounted")).unwrap();
        let script = "truncate -s 2M disk && mkfs.ext4 -q -O ^has_journal disk && mount -o loop disk mounted";
        assert!(Command::new("sh").args(["-c", script]).current_dir(&dir).status().unwrap().success());
        let settings = json!({ "metadata": { "name": DRIVER }, "spec": { "attachRequired": false } });
        host.api.create("/apis/storage.k8s.io/v1/csidrivers", settings);
        let source = json!({ "csi": { "driver": DRIVER, "volumeHandle": "a" }, "claimRef": { "uid": "uid-of-data" } });
        host.api.create("/api/v1/persistentvolumes", json!({ "metadata": { "name": "disk" }, "spec": source }));
        let claim =
            json!({ "metadata": { "name": "data" }, "spec": { "volumeName": "disk" }, "status": { "phase": "Bound" } });
        host.api.create("/api/v1/namespaces/shop/persistentvolumeclaims", claim);
        let target = host.kubelet_path("pods/uid-of-user/volumes/kubernetes.io~csi/disk/mount");
        Arc::new(Self { dir, target, undone: Mutex::default() })
    }
}

/// A pod that writes `text` to `file` in its volume when it is told to stop.
fn writes_at_its_end(file: &str, text: &str, mut volume: Value) -> Value {
    let mut container = demo(&["serve"]);
    let hook = json!({ "exec": { "command": ["/demo", "write", format!("/v/{file}"), text] } });
    container["lifecycle"] = json!({ "preStop": hook });
    container["securityContext"] = json!({ "runAsUser": 0 });
    container["volumeMounts"] = json!([{ "name": "v", "mountPath": "/v" }]);
    volume["name"] = json!("v");
    json!({ "containers": [container], "volumes": [volume] })
}

#[test]
fn a_volume_is_flushed_and_unmounted_after_its_user_and_before_its_provider_stops() {
    on_a_host(|| async {
        let mut host = Host::new();
        let driver = Driver::new(&host);
        // As Longhorn's instance manager.
        let mut provider = writes_at_its_end("stopping", "yes", json!({ "hostPath": { "path": driver.dir } }));
        provider["priority"] = json!(1_000_000_000);
        host.create("provider", provider);
        host.until("provider", "ready", is_ready).await;
        let router = axum::Router::new().fallback(respond).with_state::<()>(driver.clone());
        let _plugin = host.serve_plugin("plugins_registry/disk.sock", router);
        let claim = json!({ "persistentVolumeClaim": { "claimName": "data" } });
        host.create("user", writes_at_its_end("last", LAST_WORDS, claim));
        host.until("user", "ready", is_ready).await;

        host.machine_shutdown.cancel();
        host.stop().await;
        let expected = ["NodeUnpublishVolume", "NodeUnstageVolume"].map(|call| (call.to_owned(), true, false));
        assert_eq!(*driver.undone.lock().unwrap(), expected);
        assert!(driver.dir.join("stopping").exists() && !driver.target.join("last").exists());

        host.start();
        host.until("user", "running with its volume", |pod| is_ready(pod) && driver.target.join("last").exists()).await;
        mount_point::detach(&driver.dir.join("mounted")).unwrap();
        host.end().await;
    });
}
