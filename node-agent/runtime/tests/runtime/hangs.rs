//! A hook or an OCI runtime that hangs holds up neither a new agent nor its pod's fence.

use std::{path::Path, time::Duration};

use node_agent_runtime::runtime::{ContainerSpec, Deadline, FenceState, SandboxOptions, SandboxSpec};
use serde_json::json;

use crate::{
    devices::{shell, with_device},
    exec::words,
    harness::{Node, TIMEOUT, node},
};

/// A script that leaves a mark with this name and hangs.
fn hang(node: &Node, mark: &str) -> String {
    format!(": >{}; exec /bin/sleep 600", node.dir.path().join(mark).display())
}

/// Gives the container a hook that hangs at each of these stages, and leaves the stage's name as its mark.
fn with_hanging(node: &Node, spec: &mut ContainerSpec, stages: &[&str]) {
    let mut hooks = Vec::new();
    for stage in stages {
        let mut hook = shell(stage, &hang(node, &format!("{}-{stage}", spec.name)));
        hook["timeout"] = json!(120);
        hooks.push(hook);
    }
    with_device(node, spec, &json!({ "hooks": hooks }));
}

/// Starts a container, and stops waiting for that when `mark` exists.
async fn start_until(node: &Node, uid: &str, spec: ContainerSpec, mark: &Path) {
    let start = async {
        node.runtime.start_container(uid, spec).await.unwrap();
        std::future::pending::<()>().await;
    };
    let marked = testing::eventually(TIMEOUT, async || if mark.exists() { Ok(()) } else { Err("nothing hangs yet") });
    tokio::select! {
        () = start => {}
        () = marked => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_agent_does_not_wait_for_hooks_and_runtimes_that_hang() {
    let mut node = node().await;
    let dir = node.dir.path().to_owned();
    node.pod("starts").await;
    let mut spec = node.spec("first", &["exit", "0"]).await;
    with_hanging(&node, &mut spec, &["createRuntime", "poststop"]);
    start_until(&node, "starts", spec, &dir.join("first-createRuntime")).await;

    node.pod("ends").await;
    let mut spec = node.spec("last", &["exit", "3"]).await;
    with_hanging(&node, &mut spec, &["poststop"]);
    start_until(&node, "ends", spec, &dir.join("last-poststop")).await;

    let script = format!(r#"case "$*" in *" create "*|*" delete "*) {};; esac; exec runc "$@""#, hang(&node, "runc"));
    let options =
        SandboxOptions { oci_runtime: words(&["/bin/sh", "-c", script.as_str(), "sh"]), ..SandboxOptions::default() };
    let sandbox = SandboxSpec { uid: "oci".to_owned(), hostname: "oci-host".to_owned(), ..SandboxSpec::default() };
    node.runtime.run_pod_sandbox(sandbox, options).await.unwrap();
    let spec = node.spec("delegated", &["exit", "0"]).await;
    start_until(&node, "oci", spec, &dir.join("runc")).await;

    tokio::time::timeout(TIMEOUT, node.restart()).await.unwrap();
    for uid in ["starts", "oci"] {
        assert!(node.runtime.pod(uid).unwrap().containers.is_empty(), "{uid}");
    }
    assert!(dir.join("first-poststop").exists(), "a start that is cut short is cleaned up");
    assert_eq!(node.exit("ends", "last").await.code, 3);

    // The next hook has all its time again.
    let mut spec = node.spec("first", &["exit", "0"]).await;
    with_device(&node, &mut spec, &json!({ "hooks": [shell("createRuntime", "/bin/sleep 0.3")] }));
    assert_eq!(node.run("starts", &spec).await.0.code, 0);
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_kills_its_pod_while_a_hook_hangs() {
    let node = node().await;
    node.pod("p").await;
    let mut spec = node.spec("c", &["exit", "0"]).await;
    with_hanging(&node, &mut spec, &["createRuntime"]);
    node.runtime.arm_fence("p", Deadline::after(Duration::from_secs(3))).await.unwrap();
    let started = tokio::time::timeout(TIMEOUT, node.runtime.start_container("p", spec)).await.unwrap();
    assert!(started.is_err());
    let expired = async || if node.runtime.fence_state("p") == FenceState::Expired { Ok(()) } else { Err("not yet") };
    testing::eventually(TIMEOUT, expired).await;
    node.finish().await;
}
