//! Pods that an OCI runtime of the node runs: Debian's runc, crun and runsc.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    time::Duration,
};

use nix::{mount::MsFlags, sched::CloneFlags};
use node_agent_runtime::runtime::{
    Error, ExecSpec, Mount, Resources, SandboxOptions, SandboxSpec, SeccompProfile, Security, cdi::Edits,
};

use crate::{
    exec::{read_until, words},
    harness::{Node, TIMEOUT, node, status_field},
    namespaces::Mounted,
};

/// Debian's runsc takes every network namespace of a recent kernel for the node's, and refuses it.
const GVISOR: [&str; 2] = ["runsc", "--network=none"];

fn sandbox() -> SandboxSpec {
    SandboxSpec { uid: "pod".to_owned(), hostname: "pod-host".to_owned(), ..SandboxSpec::default() }
}

async fn pod(node: &Node, spec: SandboxSpec, command: &[&str]) -> Result<(), Error> {
    let options = SandboxOptions { oci_runtime: words(command), ..SandboxOptions::default() };
    node.runtime.run_pod_sandbox(spec, options).await
}

fn network_namespace(dir: &Path) -> Mounted {
    let path = dir.join("netns");
    fs::write(&path, "").unwrap();
    let make = move || {
        nix::sched::unshare(CloneFlags::CLONE_NEWNET).unwrap();
        nix::mount::mount(Some("/proc/thread-self/ns/net"), &path, None::<&str>, MsFlags::MS_BIND, None::<&str>)
            .unwrap();
        Mounted(path)
    };
    std::thread::spawn(make).join().unwrap()
}

/// Confinement, volumes, exec, statistics and signals, across a restart of the agent. Returns a process's `status`.
async fn a_server_lives(node: &mut Node) -> String {
    let volume = node.dir.path().join("volume");
    fs::create_dir(&volume).unwrap();
    fs::set_permissions(&volume, fs::Permissions::from_mode(0o777)).unwrap();
    let mut spec = node.spec("server", &["sleep", "600"]).await;
    spec.mounts = vec![Mount::new(&volume, "/open", false), Mount::new(&volume, "/closed", true)];
    spec.security = Security {
        run_as_user: Some(1234),
        supplemental_groups: vec![88],
        drop_capabilities: words(&["NET_RAW"]),
        ..Security::default()
    };
    let id = node.start("pod", &spec).await.id;
    node.wrote(&spec, "waiting").await;
    let mut known = fs::read_dir(node.dir.path().join("run/pods/pod/oci/state")).unwrap().flatten();
    assert!(known.any(|entry| entry.file_name().to_string_lossy().contains(&id)), "the runtime does not know it");
    node.restart().await;

    let (_, status) = node.ran(&id, &["/demo", "id"]).await;
    let fields = ["Uid", "Groups", "CapBnd", "CapEff"].map(|key| status_field(&status, key));
    assert_eq!(fields, ["1234\t1234\t1234\t1234", "88", "00000000a80405fb", "0000000000000000"]);
    assert_eq!(node.ran(&id, &["/demo", "write", "/open/file", "text"]).await.0, Some(0));
    assert_eq!(fs::read_to_string(volume.join("file")).unwrap(), "text");
    let (code, text) = node.ran(&id, &["/demo", "write", "/closed/other", "text"]).await;
    assert!(code == Some(1) && text.contains("Read-only file system"), "{text}");
    let slow = node.runtime.exec_sync("pod", &id, words(&["/demo", "sleep", "600"]), Duration::from_millis(100)).await;
    assert_eq!(slow.unwrap().code, None, "it took too long");
    let missing = node.runtime.exec_sync("pod", &id, words(&["no-such-program"]), TIMEOUT).await.unwrap_err();
    assert!(missing.to_string().contains("no-such-program"), "{missing}");

    let cat = ExecSpec { args: words(&["/demo", "cat"]), stdin: true, stdout: true, stderr: false, terminal: true };
    let program = node.runtime.exec("pod", &id, cat).await.unwrap();
    let (stdin, stdout) = (program.stdin.unwrap(), program.stdout.unwrap());
    program.terminal.unwrap().resize(132, 43).unwrap();
    stdin.write_all(b"hello\n").await.unwrap();
    read_until(&stdout, "hello\r\nhello\r\n").await;

    let stats = node.runtime.container_stats("pod", &id).await.unwrap();
    assert!(stats.cpu_nanos > 0 && stats.memory_usage > 0, "{stats:?}");
    assert_eq!(node.runtime.stop_container("pod", &id, TIMEOUT).await.unwrap().code, 0, "it handles SIGTERM");
    node.runtime.remove_container("pod", &id).await.unwrap();
    status
}

/// Exit codes, a read-only root, attach, SIGKILL and a start that fails.
async fn containers_end(node: &Node) {
    assert_eq!(node.run("pod", &node.spec("ends", &["exit", "3"]).await).await.0.code, 3);
    let mut spec = node.spec("writes", &["write", "/file", "text"]).await;
    spec.security.read_only_root = true;
    let (_, text) = node.run("pod", &spec).await;
    assert!(text.contains("Read-only file system"), "{text}");

    let mut spec = node.spec("attached", &["cat"]).await;
    (spec.stdin, spec.terminal) = (true, true);
    let id = node.start("pod", &spec).await.id;
    let client = node.runtime.attach("pod", &id, true, true, false).await.unwrap();
    client.stdin.as_ref().unwrap().write_all(b"hello\n").await.unwrap();
    read_until(client.stdout.as_ref().unwrap(), "hello\r\nhello\r\n").await;
    assert_eq!(node.runtime.stop_container("pod", &id, Duration::ZERO).await.unwrap().code, 137);

    let mut spec = node.spec("missing", &[]).await;
    spec.command = words(&["no-such-program"]);
    let error = node.runtime.start_container("pod", spec).await.unwrap_err();
    assert!(error.reason() == "RunContainerError" && error.to_string().contains("no-such-program"), "{error}");
}

/// What a runtime on the node's own kernel does besides.
async fn runs_on_the_nodes_kernel(mut node: Node) {
    assert_eq!(status_field(&a_server_lives(&mut node).await, "Seccomp"), "2");
    containers_end(&node).await;
    let mut spec = node.spec("hungry", &["alloc", "256"]).await;
    spec.resources = Resources { memory_limit: Some(32 << 20), ..Resources::default() };
    let (exit, _) = node.run("pod", &spec).await;
    assert_eq!((exit.code, exit.oom_killed), (137, true));
    let profile = br#"{"defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{"name": "listen", "action": "SCMP_ACT_ERRNO", "errnoRet": 122}]}"#;
    let mut spec = node.spec("filtered", &["serve"]).await;
    spec.env = vec![("PORT".to_owned(), "0".to_owned())];
    spec.seccomp_profile = Some(SeccompProfile::parse(profile).unwrap());
    let (_, text) = node.run("pod", &spec).await;
    assert!(text.contains("os error 122"), "{text}");
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runc_runs_a_pod() {
    let node = node().await;
    pod(&node, sandbox(), &["runc"]).await.unwrap();
    runs_on_the_nodes_kernel(node).await;
}

/// crun refuses a machine with controllers in both cgroup versions; `tools/vm-test` has only v2.
#[tokio::test(flavor = "multi_thread")]
async fn crun_runs_a_pod_or_says_why_not() {
    let node = node().await;
    pod(&node, sandbox(), &["crun"]).await.unwrap();
    let started = node.runtime.start_container("pod", node.spec("first", &["exit", "0"]).await).await;
    match started {
        Ok(_) => runs_on_the_nodes_kernel(node).await,
        Err(error) => {
            assert!(Path::new("/sys/fs/cgroup/unified").exists(), "{error}");
            assert!(error.to_string().contains("crun create: cgroups in hybrid mode not supported"), "{error}");
            node.finish().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gvisor_runs_a_pod_and_refuses_what_it_would_ignore() {
    let (mut node, dir) = (node().await, tempfile::tempdir().unwrap());
    let netns = network_namespace(dir.path());
    let spec = SandboxSpec { netns: Some(netns.0.clone()), ..sandbox() };
    for (refused, word) in [(sandbox(), "hostNetwork"), (SandboxSpec { host_pid: true, ..spec.clone() }, "hostPID")] {
        let error = pod(&node, refused, &GVISOR).await.unwrap_err().to_string();
        assert!(error.contains(word), "{error}");
    }
    let null_changed = || fs::metadata("/dev/null").map(|null| (null.ctime(), null.ctime_nsec())).unwrap();
    let before = null_changed();
    pod(&node, spec, &GVISOR).await.unwrap();
    a_server_lives(&mut node).await;
    assert_eq!(null_changed(), before, "runsc changes the owner of its streams");
    assert!(node.runtime.has_own_network_stack("pod"));
    containers_end(&node).await;
    let (_, kernel) = node.run("pod", &node.spec("kernel", &["cat", "/proc/version"]).await).await;
    assert!(kernel.starts_with("Linux version") && kernel != fs::read_to_string("/proc/version").unwrap(), "{kernel}");

    let plain = node.spec("refused", &["exit", "0"]).await;
    let (mut privileged, mut limited) = (plain.clone(), plain);
    privileged.security.privileged = true;
    limited.resources.memory_limit = Some(64 << 20);
    for (spec, word) in [(privileged, "privileged"), (limited, "memory limit")] {
        let error = node.runtime.start_container("pod", spec).await.unwrap_err().to_string();
        assert!(error.contains(word), "{error}");
    }
    let mut spec = node.spec("device", &["exit", "0"]).await;
    let mut edits = Edits::default();
    edits.add_device("/dev/null", "/dev/gpu", "rw").unwrap();
    edits.apply(&mut spec);
    let error = node.runtime.start_container("pod", spec).await.unwrap_err().to_string();
    assert!(error.contains("device files"), "{error}");
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_runtime_is_named_and_leaves_nothing_behind() {
    let node = node().await;
    for (command, word) in [(&["/no/such/runtime"][..], "/no/such/runtime"), (&["sh", "-c", "exit 3"][..], "status: 3")]
    {
        let error = pod(&node, sandbox(), command).await.unwrap_err().to_string();
        assert!(error.contains("does not work") && error.contains(word), "{error}");
    }
    node.finish().await;
}

/// An earlier release does not know the record's runtime, and would start the container outside it.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_no_container_starts_without_the_pods_runtime() {
    let mut node = node().await;
    pod(&node, sandbox(), &["runc"]).await.unwrap();
    node.pod("plain").await;
    let read = |uid: &str| {
        let file = node.dir.path().join(format!("run/pods/{uid}/sandbox.json"));
        (serde_json::from_slice::<serde_json::Value>(&fs::read(&file).unwrap()).unwrap(), file)
    };
    assert!(read("plain").0.get("oci").is_none());
    let (mut record, file) = read("pod");
    record.as_object_mut().unwrap().remove("oci").unwrap();
    fs::write(file, record.to_string()).unwrap();
    node.restart().await;
    let error = node.runtime.start_container("pod", node.spec("a", &["exit", "0"]).await).await.unwrap_err();
    assert!(error.to_string().contains("recreate the pod"), "{error}");
    node.finish().await;
}
