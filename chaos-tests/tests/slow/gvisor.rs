//! A pod in gVisor, whose network stack takes over the pod's link, is on the pod network like any other.

use std::{
    fs,
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::{run, succeed},
};
use nix::sys::signal::Signal;
use serde_json::json;
use testing::eventually_blocking;

use crate::{program, traffic::shell};

const OBJECTS: &str = include_str!("gvisor/objects.yaml");
const RUNSC: &str = "/usr/bin/runsc";
/// Debian's runsc knows the node's network namespace by this sysctl, which recent kernels show in every namespace.
const SHOWN_EVERYWHERE: &str = "/proc/sys/net/core/rmem_default";
/// A sysctl that only the node's namespace has, with a path of the same length.
const SHOWN_ON_THE_NODE: &str = "/proc/sys/net/core/./dev_weight";

fn on(cluster: &Cluster, host: &str, script: &str) -> Command {
    shell(format!("/run/netns/kontiki-{}-{host}", cluster.tag()), script)
}

/// A copy of Debian's runsc that recognises the node's network namespace on every kernel.
fn corrected_runsc(dir: &Path) -> PathBuf {
    let (mut bytes, path) = (fs::read(RUNSC).expect("runsc is installed"), dir.join("runsc"));
    for start in 0..bytes.len() {
        if bytes[start..].starts_with(SHOWN_EVERYWHERE.as_bytes()) {
            bytes[start..][..SHOWN_ON_THE_NODE.len()].copy_from_slice(SHOWN_ON_THE_NODE.as_bytes());
        }
    }
    fs::write(&path, bytes).expect("a copy");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a program");
    path
}

fn responds(mut command: impl FnMut() -> Command, expected: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut command());
        if said.out.contains(expected) { Ok(()) } else { Err(said.all()) }
    });
}

/// By name and in both families, in both directions and to itself, with requests and responses of several packets.
fn services_work(kubectl: &Kubectl) {
    let path = "x".repeat(12_000);
    for (from, to) in [("plain", "sandboxed"), ("sandboxed", "plain"), ("sandboxed", "sandboxed")] {
        let addresses = kubectl.ok(&format!("get service {to} -o jsonpath={{.spec.clusterIPs[*]}}"));
        let (four, six) = addresses.split_once(' ').expect("two addresses");
        for host in [&format!("{to}.default"), four, &format!("[{six}]")] {
            let get = format!("exec {from} -- /demo get http://{host}:80/{path}");
            responds(|| kubectl.command(&get), &format!("hostname: {to}\npath: /{path}\n"));
        }
    }
}

fn port_forward_works(kubectl: &Kubectl) {
    let mut forward = kubectl.command("port-forward pod/sandboxed :8080 --address 127.0.0.1");
    let mut forward = forward.stdout(Stdio::piped()).spawn().expect("kubectl runs");
    let (mut output, mut line) = (BufReader::new(forward.stdout.take().expect("a pipe")), String::new());
    output.read_line(&mut line).expect("a line");
    let address = line.split(' ').nth(2).unwrap_or_default();
    let said = run(Command::new("curl").args(["-sS", "--noproxy", "*", "--max-time", "10", address]));
    forward.kill().expect("kubectl is killed");
    forward.wait().expect("kubectl ends");
    assert!(said.out.contains("pod: sandboxed"), "{line}{}", said.all());
}

fn a_policy_holds(cluster: &Cluster, kubectl: &Kubectl) {
    let address = kubectl.ok("get pod sandboxed -o jsonpath={.status.podIP}");
    let get = format!("curl -sS --noproxy '*' --max-time 1 {address}:8080 2>&1");
    responds(|| on(cluster, "w2", &get), "pod: sandboxed");
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "closed"},
        "spec": {"podSelector": {"matchLabels": {"app": "sandboxed"}}}});
    kubectl.with_input("apply -f -", &policy.to_string());
    responds(|| on(cluster, "w2", &get), "curl: (");
    kubectl.ok("delete networkpolicy closed");
}

#[test]
fn a_pod_in_gvisor_is_on_the_pod_network() {
    let dir = tempfile::tempdir().unwrap();
    let runsc = corrected_runsc(dir.path());
    let handler = format!("--agent-arg=--oci-runtime=runsc={}", runsc.display());
    let cluster = Cluster::up(program(), &["--masters", "1", "--dual-stack", &handler]);
    let kubectl = cluster.kubectl("kubectl");
    let restarts = || kubectl.ok("get pod sandboxed -o jsonpath={.status.containerStatuses[0].restartCount}");
    kubectl.with_input("apply -f -", OBJECTS);
    kubectl.ok("wait --for=condition=Ready pod --all --timeout=60s");
    assert_ne!(
        kubectl.ok("exec sandboxed -- /demo cat /proc/version"),
        kubectl.ok("exec plain -- /demo cat /proc/version")
    );
    services_work(&kubectl);
    port_forward_works(&kubectl);
    let node = kubectl.ok("get node w1 -o jsonpath={.status.addresses[0].address}");
    responds(|| on(&cluster, "w2", &format!("curl -sS --noproxy '*' --max-time 2 {node}:8088")), "pod: sandboxed");
    a_policy_holds(&cluster, &kubectl);

    // The next agent finds a link without addresses, and a path with a smaller MTU.
    cluster.signal("w1", "agent", Signal::SIGKILL);
    cluster.kontiki("up", &[&handler, "--agent-arg=--pod-routing=vxlan"]);
    services_work(&kubectl);
    succeed(&mut on(&cluster, "w1", "ip route flush proto 75; ip -6 route flush proto 75"));
    services_work(&kubectl);
    assert_eq!(restarts(), "0");

    let uid = kubectl.ok("get pod sandboxed -o jsonpath={.metadata.uid}");
    let pid_file = cluster.host_dir("w1", "agent").join(format!("run/runtime/pods/{uid}/oci/pid"));
    succeed(Command::new("kill").args(["-KILL", fs::read_to_string(pid_file).unwrap().trim()]));
    eventually_blocking(TIMEOUT, || if restarts() == "1" { Ok(()) } else { Err("the pod has not restarted") });
    services_work(&kubectl);
}

#[test]
fn debians_gvisor_runs_or_the_event_says_which_release_does() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--dual-stack"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("apply -f -", OBJECTS);
    if run(Command::new("unshare").args(["--net", "test", "-e", SHOWN_EVERYWHERE])).success {
        responds(|| kubectl.command("describe pod sandboxed"), "install a current release of gVisor");
    } else {
        kubectl.ok("wait --for=condition=Ready pod --all --timeout=60s");
    }
}
