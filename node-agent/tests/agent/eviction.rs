//! A node under pressure. Thresholds and a small tmpfs stand in for a machine that runs out.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, MsFlags};
use node_agent::Options;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{Host, NODE, TIMEOUT, demo, has_phase, on_a_host};

const CRITICAL: i32 = 2_000_000_000;

/// A small file system; unmounted when dropped.
struct Disk(PathBuf);

impl Drop for Disk {
    fn drop(&mut self) {
        nix::mount::umount2(&self.0, MntFlags::MNT_DETACH).ok();
    }
}

fn start_with(host: &mut Host, options: Options) {
    let stop = CancellationToken::new();
    let run = node_agent::run(node_agent::Config { options, ..host.config() }, stop.clone());
    host.agent = Some((stop, tokio::spawn(async move { run.await.unwrap() })));
}

fn server(priority: i32) -> Value {
    let mut container = demo(&["serve"]);
    container["volumeMounts"] = json!([{ "name": "scratch", "mountPath": "/scratch" }]);
    container["resources"] = json!({ "requests": { "cpu": "1m" } });
    json!({ "priority": priority, "containers": [container], "volumes": [{ "name": "scratch", "emptyDir": {} }] })
}

fn node(host: &Host) -> Value {
    host.api.get(&format!("/api/v1/nodes/{NODE}")).unwrap_or_default()
}

fn holds(object: &Value, condition: &str) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|found| found["type"] == condition && found["status"] == "True")
}

async fn evicted(host: &Host, name: &str) -> String {
    let pod = host.until(name, "Failed", has_phase("Failed")).await;
    assert_eq!(pod["status"]["reason"], "Evicted", "{pod:#}");
    pod["status"]["message"].as_str().unwrap().to_owned()
}

async fn wait_for(what: &str, holds: impl Fn() -> bool) {
    testing::eventually(TIMEOUT, async || if holds() { Ok(()) } else { Err(format!("waiting for {what}")) }).await;
}

#[test]
fn a_full_disk_costs_only_the_pod_that_filled_it() {
    on_a_host(|| async {
        let mut host = Host::new();
        host.stop().await;
        let disk = Disk(host.config().dir);
        nix::mount::mount(Some("tmpfs"), &disk.0, Some("tmpfs"), MsFlags::empty(), Some("size=96m")).unwrap();
        let mut options = Options::default();
        options.protection.eviction_hard = Some("nodefs.available<40Mi".to_owned());
        start_with(&mut host, options);
        let pods = [("critical", CRITICAL, 35), ("modest", 0, 1), ("greedy", 0, 30)];
        for (name, priority, _) in pods {
            host.create(name, server(priority));
            host.until(name, "Running", has_phase("Running")).await;
        }
        let mut limited = server(0);
        limited["containers"][0]["resources"]["limits"] = json!({ "ephemeral-storage": "1Mi" });
        host.create("limited", limited);
        host.until("limited", "Running", has_phase("Running")).await;
        fs::write(disk.0.join("pods/uid-of-limited/hosts"), vec![b'#'; 2 << 20]).unwrap();
        assert!(!holds(&node(&host), "DiskPressure"));
        for (name, _, mebibytes) in pods {
            let file = disk.0.join(format!("pods/uid-of-{name}/volumes/empty-dir/scratch/file"));
            fs::write(file, vec![1; mebibytes << 20]).unwrap();
        }

        let message = evicted(&host, "greedy").await;
        assert!(message.starts_with("The node was low on resource: ephemeral-storage. Threshold quantity: 40Mi,"));
        assert!(holds(&host.pod("greedy"), "DisruptionTarget"));
        wait_for("DiskPressure", || holds(&node(&host), "DiskPressure")).await;
        for reason in ["EvictionThresholdMet", "NodeHasDiskPressure"] {
            wait_for(reason, || host.api.reasons(NODE).contains(&reason.to_owned())).await;
        }
        host.create("late", server(0));
        assert!(evicted(&host, "late").await.contains("The node had condition: [DiskPressure]. "));
        assert!(evicted(&host, "limited").await.contains("exceeds the total limit of containers 1Mi"));
        for name in ["critical", "modest"] {
            assert_eq!(host.pod(name)["status"]["phase"], "Running", "{name}");
        }
        host.stop().await;
        node_agent::clean_up(&host.config()).await.unwrap();
        host.ended = true;
    });
}

/// Serves a repository with a file of 2 MiB to one client, and returns its URL.
fn git_repository(dir: &Path) -> String {
    let script = "git init -q site && cd site && head -c 2097152 /dev/urandom >large && git add . \
        && git -c user.name=a -c user.email=a@b commit -qm one";
    let mut create = Command::new("sh");
    assert!(
        create.args(["-c", script]).current_dir(dir).env("GIT_CONFIG_GLOBAL", "/dev/null").status().unwrap().success()
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("git://{}/site", listener.local_addr().unwrap());
    let mut daemon = Command::new("git");
    daemon.args(["daemon", "--inetd", "--export-all", &format!("--base-path={}", dir.display())]);
    std::thread::spawn(move || {
        let stream = OwnedFd::from(listener.accept().unwrap().0);
        daemon.stdin(stream.try_clone().unwrap()).stdout(stream).status().unwrap();
    });
    url
}

#[test]
fn clones_and_deleted_files_that_are_open_count_towards_a_limit() {
    on_a_host(|| async {
        let host = Host::new();
        let limited = |args: &[&str]| {
            let mut spec = server(0);
            spec["containers"][0]["args"] = json!(args);
            spec["securityContext"] = json!({ "runAsUser": 0 });
            spec["containers"][0]["resources"]["limits"] = json!({ "ephemeral-storage": "1Mi" });
            spec
        };
        let mut cloned = limited(&["serve"]);
        cloned["volumes"][0] =
            json!({ "name": "scratch", "gitRepo": { "repository": git_repository(host.dir.path()) } });
        host.create("cloned", cloned);
        host.create("volume", limited(&["records", "/scratch/file"]));
        host.create("layer", limited(&["records", "/file"]));
        let state = host.config().dir;
        let in_volume =
            || Some(state.join("pods/uid-of-volume/volumes/empty-dir/scratch/file")).filter(|it| it.exists());
        let in_layer = || {
            let mut layers = fs::read_dir(state.join("runtime/containers")).ok()?.flatten();
            layers.find_map(|layer| Some(layer.path().join("upper/file")).filter(|it| it.exists()))
        };
        wait_for("both files", || in_volume().is_some() && in_layer().is_some()).await;
        for path in [in_volume().unwrap(), in_layer().unwrap()] {
            let mut file = fs::File::options().write(true).open(&path).unwrap();
            fs::remove_file(path).unwrap();
            file.write_all(&vec![1; 2 << 20]).unwrap();
        }
        for name in ["cloned", "volume", "layer"] {
            assert!(evicted(&host, name).await.contains("exceeds the total limit of containers 1Mi"), "{name}");
        }
        assert_eq!(fs::metadata(state.join("pods")).unwrap().mode() & 0o007, 0, "the node's users stay out");
        host.end().await;
    });
}

#[test]
fn reservations_are_enforced_and_memory_pressure_spares_critical_pods() {
    on_a_host(|| async {
        let mut host = Host::new();
        for (name, priority) in [("critical", CRITICAL), ("ordinary", 0)] {
            host.create(name, server(priority));
            host.until(name, "Running", has_phase("Running")).await;
        }
        host.stop().await;
        let logs = host.config().log_dir.join("pods");
        fs::create_dir(logs.join("shop_deleted_uid-of-deleted")).unwrap();
        let mut options = Options::default();
        options.protection.eviction_hard = Some("memory.available<1Pi".to_owned());
        options.protection.system_reserved = Some("cpu=250m,memory=256Mi".to_owned());
        start_with(&mut host, options);

        assert!(evicted(&host, "ordinary").await.starts_with("The node was low on resource: memory. "));
        wait_for("MemoryPressure", || holds(&node(&host), "MemoryPressure")).await;
        let status = &node(&host)["status"];
        let amount = |list: &str, name: &str| -> apimachinery::quantity::Quantity {
            status[list][name].as_str().unwrap().parse().unwrap()
        };
        assert_eq!((amount("capacity", "cpu") - amount("allocatable", "cpu")).milli_value(), 250);
        let root = host.config().cgroup_root;
        let files = [format!("{root}/kubepods/memory.max"), format!("memory/{root}/kubepods/memory.limit_in_bytes")];
        let limit = files.iter().find_map(|file| fs::read_to_string(format!("/sys/fs/cgroup/{file}")).ok()).unwrap();
        assert_eq!(limit.trim().parse::<i64>().unwrap() >> 20, (amount("capacity", "memory").value() >> 20) - 256);

        wait_for("the logs of a deleted pod to go", || !logs.join("shop_deleted_uid-of-deleted").exists()).await;
        assert!(logs.join("shop_ordinary_uid-of-ordinary").exists());
        assert_eq!(host.pod("critical")["status"]["phase"], "Running");
        host.end().await;
    });
}
