//! Shared PID namespaces, user namespaces and sysctls.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use nix::sys::signal::{Signal, kill};
use node_agent_runtime::runtime::{ContainerSpec, ExecSpec, Mount, SandboxOptions, SandboxSpec, SandboxState};

use crate::harness::{Node, TIMEOUT, node, pid, status_field};

fn namespace(pid: u32, kind: &str) -> u64 {
    fs::metadata(format!("/proc/{pid}/ns/{kind}")).unwrap().ino()
}

fn sandbox(uid: &str, sysctls: &[(&str, &str)]) -> SandboxSpec {
    let sysctls = sysctls.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    SandboxSpec { uid: uid.to_owned(), hostname: uid.to_owned(), sysctls, ..SandboxSpec::default() }
}

/// Unmounts a path when the test ends.
pub(crate) struct Mounted(pub(crate) PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH).ok();
    }
}

/// Makes a pod with a user namespace; returns its first ID.
async fn mapped_pod(node: &Node, spec: SandboxSpec, share_pid: bool) -> (u32, Mounted) {
    let netns = Mounted(node.dir.path().join("netns").join(&spec.uid));
    let first_id = node.runtime.create_user_namespace(&spec.uid, &netns.0).await.unwrap();
    let mut options = SandboxOptions::default();
    (options.user_namespace, options.share_pid) = (true, share_pid);
    node.runtime.run_pod_sandbox(SandboxSpec { netns: Some(netns.0.clone()), ..spec }, options).await.unwrap();
    (first_id, netns)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_with_a_user_namespace_stays_in_its_cgroup() {
    let node = node().await;
    let netns = mapped_pod(&node, sandbox("p", &[]), false).await.1;
    let container = node.start("p", &node.spec("main", &["sleep", "600"]).await).await;
    assert_eq!(node.runtime.processes("p", &container.id), [pid(&container)]);
    node.runtime.remove_pod_sandbox("p").await.unwrap();
    drop(netns);
    node.finish().await;
}

/// The PIDs that a process sees.
fn visible(pid: u32) -> Vec<u32> {
    let entries = fs::read_dir(format!("/proc/{pid}/root/proc")).unwrap();
    entries.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_pid_namespace_has_a_confined_pid_1_that_reaps() {
    let node = node().await;
    let options = SandboxOptions { share_pid: true, ..SandboxOptions::default() };
    node.runtime.run_pod_sandbox(sandbox("p", &[]), options).await.unwrap();
    let stays = pid(&node.start("p", &node.spec("stays", &["sleep", "600"]).await).await);
    let goes = node.start("p", &node.spec("goes", &["sleep", "600"]).await).await;
    assert_eq!(visible(stays), [1, 2, 3]);
    let init = PathBuf::from(format!("/proc/{stays}/root/proc/1"));
    let status = fs::read_to_string(init.join("status")).unwrap();
    let fields = ["Name", "CapPrm", "NoNewPrivs", "Seccomp"].map(|key| status_field(&status, key));
    assert_eq!(fields, ["pause", "0000000000000000", "1", "2"]);
    assert_eq!(["root", "fd"].map(|name| fs::read_dir(init.join(name)).unwrap().count()), [0, 1]);

    // Children that outlive their parents are killed with their container, and reaped.
    let beside = ExecSpec { args: ["/demo", "sleep", "600"].map(str::to_owned).into(), ..ExecSpec::default() };
    node.runtime.exec("p", &goes.id, beside).await.unwrap();
    node.runtime.stop_container("p", &goes.id, TIMEOUT).await.unwrap();
    let parent = node.start("p", &node.spec("parent", &["fork", "200"]).await).await;
    node.wrote(&node.spec("parent", &[]).await, "waiting").await;
    node.runtime.signal_container("p", &parent.id, 9).await.ok();
    testing::eventually(TIMEOUT, async || match visible(stays) {
        left if left == [1, 2] => Ok(()),
        left => Err(format!("{left:?}")),
    })
    .await;

    let shim = status_field(&fs::read_to_string(format!("/proc/{stays}/status")).unwrap(), "PPid").to_owned();
    let is_pause = |child: &i32| {
        let status = fs::read_to_string(format!("/proc/{child}/status")).unwrap_or_default();
        status.starts_with("Name:\tpause\n") && status_field(&status, "PPid") == shim
    };
    let mut all = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    kill(nix::unistd::Pid::from_raw(all.find(is_pause).unwrap()), Signal::SIGKILL).unwrap();
    testing::eventually(TIMEOUT, async || match node.runtime.pod("p").unwrap().state {
        SandboxState::Lost => Ok(()),
        SandboxState::Ready => Err("a sandbox without its PID 1 is ready"),
    })
    .await;
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_joins_the_pid_namespace_of_its_target() {
    let node = node().await;
    node.pod("p").await;
    let spec = node.spec("target", &["sleep", "600"]).await;
    let target = node.start("p", &spec).await;
    node.wrote(&spec, "waiting").await;
    let in_target = |spec| ContainerSpec { pid_namespace_of: Some(target.id.clone()), ..spec };
    let debug = node.spec("debug", &["sleep", "600"]).await;
    let debug = node.runtime.start_container("p", in_target(debug)).await.unwrap();
    assert_eq!(namespace(pid(&debug), "pid"), namespace(pid(&target), "pid"));
    assert_ne!(namespace(pid(&debug), "mnt"), namespace(pid(&target), "mnt"));
    node.runtime.stop_container("p", &target.id, TIMEOUT).await.unwrap();
    assert_eq!(node.exit("p", "debug").await.code, 137);
    let late = node.runtime.start_container("p", in_target(node.spec("late", &["id"]).await)).await;
    assert_eq!(late.unwrap_err().to_string(), "the target container is not running");
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_namespace_maps_root_the_image_and_volumes_across_a_restart() {
    let mut node = node().await;
    let (first_id, one) = mapped_pod(&node, sandbox("p", &[]), false).await;
    let volume = node.dir.path().join("volume");
    fs::create_dir(&volume).unwrap();
    fs::write(volume.join("file"), "").unwrap();
    let mut spec = node.spec("main", &["sleep", "600"]).await;
    spec.mounts = vec![Mount::new(&volume, "/a/data", false), Mount::new(volume.join("file"), "/a/data/b/c", true)];
    spec.terminal = true;
    let started = node.start("p", &spec).await;
    node.restart().await;
    assert_eq!(node.runtime.create_user_namespace("p", &one.0).await.unwrap(), first_id);
    let (other_id, two) = mapped_pod(&node, sandbox("q", &[]), true).await;
    assert!(first_id >= 65536 && other_id.abs_diff(first_id) >= 65536);

    let exec = async |words: &[&str]| {
        let args = ["/demo"].iter().chain(words).map(|word| (*word).to_owned()).collect();
        let ran = node.runtime.exec_sync("p", &started.id, args, TIMEOUT).await.unwrap();
        assert_eq!(ran.code, Some(0), "{words:?}: {}", ran.output);
        ran.output.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        exec(&["cat", "/proc/self/uid_map", "/proc/self/gid_map"]).await,
        format!("0 {first_id} 65536 0 {first_id} 65536")
    );
    for path in ["/new", "/etc/passwd", "/a/data/new", "/dev/new", "/dev/shm/new", "/dev/stdout", "/dev/null"] {
        exec(&["write", path, "text"]).await;
    }
    let root = PathBuf::from(format!("/proc/{}/root", pid(&started)));
    for path in ["", "demo", "a", "a/data/file", "dev/null", "dev/pts/0"] {
        assert_eq!(fs::metadata(root.join(path)).unwrap().uid(), first_id, "/{path}");
    }
    assert_eq!(["new", "b"].map(|name| fs::metadata(volume.join(name)).unwrap().uid()), [0, 0], "owners on disk");
    assert_eq!(fs::metadata(format!("/proc/{}", pid(&started))).unwrap().uid(), first_id);

    let mut privileged = node.spec("privileged", &["ls", "/dev"]).await;
    privileged.security.privileged = true;
    assert_eq!(node.run("q", &privileged).await.1.lines().count(), 14, "none of the node's devices");
    let mut outside = node.spec("outside", &["id"]).await;
    outside.security.run_as_user = Some(70_000);
    let error = node.runtime.start_container("q", outside).await.unwrap_err().to_string();
    assert!(error.contains("below 65536"), "{error}");
    drop((one, two));
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_in_memory_is_idmapped_or_refused_with_the_kernel_that_it_needs() {
    let node = node().await;
    let (first_id, netns) = mapped_pod(&node, sandbox("p", &[]), false).await;
    let volume = Mounted(node.dir.path().join("memory"));
    fs::create_dir(&volume.0).unwrap();
    nix::mount::mount(Some("tmpfs"), &volume.0, Some("tmpfs"), nix::mount::MsFlags::empty(), None::<&str>).unwrap();
    let mut spec = node.spec("main", &["sleep", "600"]).await;
    spec.mounts = vec![Mount::new(&volume.0, "/secret", true)];
    let started = node.runtime.start_container("p", spec).await;
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version: Vec<u32> = release.split(['.', '-']).take(2).map(|part| part.parse().unwrap()).collect();
    if version >= vec![6, 3] {
        assert_eq!(fs::metadata(format!("/proc/{}/root/secret", pid(&started.unwrap()))).unwrap().uid(), first_id);
    } else {
        assert!(started.unwrap_err().to_string().contains("Linux 6.3"));
    }
    drop((netns, volume));
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn root_of_a_user_namespace_owns_the_pods_sysctls_and_not_the_nodes() {
    let node = node().await;
    let sysctls =
        [("net/ipv4/ip_unprivileged_port_start", "7"), ("net.ipv4.ping_group_range", "0 100"), ("kernel.shmmni", "99")];
    let (_, netns) = mapped_pod(&node, sandbox("p", &sysctls), false).await;
    let files = sysctls.map(|(name, _)| format!("/proc/sys/{}", name.replace('.', "/")));
    let (_, text) = node.run("p", &node.spec("reads", &["cat", &files[0], &files[1], &files[2]]).await).await;
    assert_eq!(text, "7\n0\t100\n99\n");
    // The node's own value, so that nothing changes even if the write goes through.
    let swappiness = fs::read_to_string("/proc/sys/vm/swappiness").unwrap();
    for (name, path, value, code) in
        [("own", files[0].as_str(), "8", 0), ("node", "/proc/sys/vm/swappiness", &swappiness, 1)]
    {
        let mut spec = node.spec(name, &["write", path, value]).await;
        spec.security.unmasked_proc = true;
        spec.security.add_capabilities = vec!["NET_ADMIN".to_owned()];
        let (exit, text) = node.run("p", &spec).await;
        assert_eq!(exit.code, code, "{path}: {text}");
    }
    drop(netns);
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sysctl_that_is_not_the_pods_own_is_never_written() {
    let node = node().await;
    for (name, host_ipc, word) in [
        ("vm/swappiness", false, "not namespaced"),
        ("net/../vm/swappiness", false, "not a valid name"),
        ("net/core/somaxconn", false, "own network namespace"),
        ("kernel/shmmni", true, "own IPC namespace"),
    ] {
        // The node's own value, so that nothing changes even if the write goes through.
        let value = fs::read_to_string(Path::new("/proc/sys").join(name)).unwrap();
        let spec = SandboxSpec { host_ipc, ..sandbox("p", &[(name, &value)]) };
        let error = node.runtime.run_pod_sandbox(spec, SandboxOptions::default()).await.unwrap_err().to_string();
        assert!(error.contains(word), "{name}: {error}");
    }
    node.finish().await;
}
