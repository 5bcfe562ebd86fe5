//! CDI devices with their hooks, and limits on huge pages.

use std::fs;

use node_agent_runtime::runtime::{ContainerSpec, cdi::Edits};
use serde_json::{Value, json};

use crate::harness::{Node, node, pid};

/// The shim's own, and one of the node.
const RUNTIMES: [Option<&str>; 2] = [None, Some("runc")];

/// Gives the container a CDI device with these edits.
pub(crate) fn with_device(node: &Node, spec: &mut ContainerSpec, edits: &Value) {
    let specification = json!({ "kind": "example.com/gpu", "devices": [{ "name": "0", "containerEdits": edits }] });
    fs::write(node.dir.path().join("gpu.json"), specification.to_string()).unwrap();
    let mut all = Edits::default();
    all.add_named(&[node.dir.path().to_owned()], &["example.com/gpu=0".to_owned()]).unwrap();
    all.apply(spec);
}

pub(crate) fn shell(stage: &str, script: &str) -> Value {
    json!({ "hookName": stage, "path": "/bin/sh", "args": ["sh", "-c", script] })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_granted_device_belongs_to_the_containers_user_and_opens_as_permitted() {
    for program in RUNTIMES {
        open_devices(program).await;
    }
}

async fn open_devices(program: Option<&str>) {
    let node = node().await;
    node.pod_run_by("p", program).await;
    // No driver has this major number, so an open that is allowed finds no device.
    let device = |path: &str, minor: u32| {
        json!({
            "path": path, "type": "c", "major": 60, "minor": minor, "fileMode": 0o600, "permissions": "r",
        })
    };
    let edits = json!({ "deviceNodes": [device("/dev/gpu/0", 0), device("/tmp/gpu", 1)] });
    for (name, words, expected) in [
        ("read", ["cat", "/dev/gpu/0"].as_slice(), "No such device"),
        ("elsewhere", ["cat", "/tmp/gpu"].as_slice(), "No such device"),
        ("write", ["write", "/dev/gpu/0", "x"].as_slice(), "not permitted"),
    ] {
        let mut spec = node.spec(name, words).await;
        spec.security.run_as_user = Some(1000);
        with_device(&node, &mut spec, &edits);
        let (_, log) = node.run("p", &spec).await;
        assert!(log.contains(expected), "{name}: {log}");
    }
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_run_in_order_and_find_the_root_file_system() {
    for program in RUNTIMES {
        run_hooks(program).await;
    }
}

async fn run_hooks(program: Option<&str>) {
    let node = node().await;
    node.pod_run_by("p", program).await;
    let trace = node.dir.path().join("trace");
    let tell = |stage: &str| {
        let status = r#"sed 's/.*"status":"\([a-z]*\)".*/\1/'"#;
        shell(stage, &format!("echo {stage} $({status}) $(cat /proc/sys/kernel/hostname) >>{}", trace.display()))
    };
    let edit_root = r#"bundle=$(sed 's/.*"bundle":"\([^"]*\)".*/\1/')
        root=$(sed 's/.*"root":{"path":"\([^"]*\)".*/\1/' "$bundle/config.json")
        test -c "$root/dev/null" && echo from-the-node >"$root/cache""#;
    let inside =
        json!({ "hookName": "startContainer", "path": "/demo", "args": ["demo", "write", "/dev/shm/a", "inside"] });
    let mut hooks = Vec::from(["poststop", "poststart", "createContainer", "createRuntime", "prestart"].map(tell));
    hooks.extend([shell("createContainer", edit_root), inside]);
    let mut spec = node.spec("c", &["cat", "/cache", "/dev/shm/a"]).await;
    spec.security.read_only_root = true;
    with_device(&node, &mut spec, &json!({ "hooks": hooks }));
    let (exit, log) = node.run("p", &spec).await;
    assert_eq!((exit.code, log.trim()), (0, "from-the-node\ninside"));
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let expected = format!(
        "prestart creating {host}createRuntime creating {host}createContainer creating p-host\n\
         poststart running {host}poststop stopped {host}"
    );
    assert_eq!(fs::read_to_string(trace).unwrap(), expected);
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_fails_or_hangs_fails_the_start() {
    let node = node().await;
    node.pod("p").await;
    let mut hanging = shell("createRuntime", "sleep 600");
    hanging["timeout"] = json!(1);
    for (hook, expected) in [
        (
            shell("createContainer", "echo no driver >&2; exit 3"),
            "CDI hook /bin/sh (createContainer): exit code 3: no driver",
        ),
        (shell("startContainer", "true"), "no such file"),
        (hanging, "killed after 1 s"),
    ] {
        let mut spec = node.spec("c", &["serve"]).await;
        with_device(&node, &mut spec, &json!({ "hooks": [hook] }));
        let error = node.runtime.start_container("p", spec).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    node.start("p", &node.spec("c", &["serve"]).await).await;
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_pages_are_limited_for_the_container_and_its_pod() {
    for program in RUNTIMES {
        limit_huge_pages(program).await;
    }
}

async fn limit_huge_pages(program: Option<&str>) {
    let node = node().await;
    node.pod_run_by("p", program).await;
    let mut spec = node.spec("c", &["serve"]).await;
    spec.huge_pages.insert(2 << 20, 4 << 20);
    spec.pod_huge_pages.insert(2 << 20, 6 << 20);
    let container = node.runtime.start_container("p", spec).await.unwrap();
    let groups = fs::read_to_string(format!("/proc/{}/cgroup", pid(&container))).unwrap();
    let (mounts, group, file) = match groups.lines().find_map(|line| line.split_once(":hugetlb:")) {
        Some((_, group)) => (["hugetlb", "hugetlb"], group, "hugetlb.2MB.limit_in_bytes"),
        None => (["unified", ""], groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap(), "hugetlb.2MB.max"),
    };
    let limit = |above: &str| {
        let read = |mount: &&str| fs::read_to_string(format!("/sys/fs/cgroup/{mount}{group}/{above}/{file}")).ok();
        mounts.iter().find_map(read).unwrap()
    };
    assert_eq!([".", ".."].map(limit), ["4194304\n", "6291456\n"]);
    node.finish().await;
}
