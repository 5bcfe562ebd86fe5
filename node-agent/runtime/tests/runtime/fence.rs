//! A fence kills its pod at the deadline, whatever has become of the agent and the shim.

use std::{fs, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use node_agent_runtime::runtime::{Deadline, FenceState};

use crate::harness::{Node, TIMEOUT, node, pid, status_field};

const SOON: Duration = Duration::from_secs(3);
const LATE: Duration = Duration::from_secs(600);

/// Starts a pod whose container ignores SIGTERM, and returns the container's process.
async fn start(node: &Node, uid: &str) -> u32 {
    node.pod(uid).await;
    pid(&node.start(uid, &node.spec(uid, &["ignore-term"]).await).await)
}

/// A zombie has ended: a stopped shim does not reap it.
fn runs(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status"))
        .is_ok_and(|status| !status_field(&status, "State").starts_with('Z'))
}

async fn ends(pid: u32) {
    testing::eventually(TIMEOUT, async || if runs(pid) { Err("it runs") } else { Ok(()) }).await;
}

fn parent(pid: u32) -> Option<u32> {
    status_field(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "PPid").parse().ok()
}

fn signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_kills_its_pod_without_an_agent_and_past_a_stopped_shim() {
    let mut node = node().await;
    let [extended, disarmed, plain] =
        [start(&node, "extended").await, start(&node, "disarmed").await, start(&node, "plain").await];
    let [fenced, stopped] = [start(&node, "fenced").await, start(&node, "stopped").await];
    assert!(node.runtime.arm_fence("plain", Deadline::default()).await.is_err(), "a deadline in the past");
    let first = Deadline::after(SOON);
    for uid in ["extended", "disarmed"] {
        node.runtime.arm_fence(uid, first).await.unwrap();
    }
    node.runtime.disarm_fence("disarmed").await.unwrap();
    // A new agent finds the fence and extends it; an earlier deadline changes nothing.
    node.restart().await;
    assert_eq!(node.runtime.fence_state("extended"), FenceState::Armed);
    node.runtime.extend_fences(Deadline::after(LATE)).await;
    node.runtime.extend_fences(first).await;

    let deadline = Deadline::after(SOON);
    for uid in ["fenced", "stopped"] {
        node.runtime.arm_fence(uid, deadline).await.unwrap();
    }
    signal(parent(stopped).unwrap(), Signal::SIGSTOP);
    node.runtime.shutdown(false).await.unwrap();
    ends(fenced).await;
    assert_eq!(deadline.remaining(), Duration::ZERO, "killed too early");
    ends(stopped).await;
    assert!([extended, disarmed, plain].into_iter().all(runs));

    node.restart().await;
    for uid in ["fenced", "stopped"] {
        let state =
            async || Some(node.runtime.fence_state(uid)).filter(|state| *state == FenceState::Expired).ok_or(uid);
        testing::eventually(TIMEOUT, state).await;
        assert!(node.runtime.arm_fence(uid, Deadline::after(LATE)).await.is_err());
        assert_eq!(node.exit(uid, uid).await.code, 137);
    }
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_does_not_outlive_its_watchdog() {
    let node = node().await;
    let container = start(&node, "a").await;
    node.runtime.arm_fence("a", Deadline::after(LATE)).await.unwrap();
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let shim = parent(container);
    let others: Vec<u32> = pids.filter(|pid| *pid != container && parent(*pid) == shim).collect();
    let [watchdog] = others[..] else { panic!("{others:?}") };
    signal(watchdog, Signal::SIGKILL);
    ends(container).await;
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shim_of_an_older_release_is_sent_no_fence() {
    let mut node = node().await;
    let container = start(&node, "old").await;
    let path = node.dir.path().join("run/pods/old/sandbox.json");
    let mut record: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    record["version"] = 2.into();
    fs::write(path, record.to_string()).unwrap();
    node.restart().await;
    assert!(node.runtime.arm_fence("old", Deadline::after(LATE)).await.is_err());
    assert_eq!(node.runtime.fence_state("old"), FenceState::Unsupported);
    assert!(runs(container));
    node.finish().await;
}
