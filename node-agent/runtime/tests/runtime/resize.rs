//! Limits of pods, of classes and of all pods, and changing them in place.

use std::{collections::BTreeMap, fs, path::Path};

use node_agent_runtime::runtime::{QosClass, Resources, SandboxOptions, SandboxSpec};

use crate::harness::{Node, node};

const MIB: u64 = 1 << 20;

fn is_v2() -> bool {
    Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// The first number in a file of a cgroup below `kubepods`; `None` for no limit.
fn setting(node: &Node, group: &str, v1: &str, v2: &str) -> Option<u64> {
    let (hierarchy, file) = if is_v2() { ("", v2) } else { (v1.split('.').next().unwrap(), v1) };
    let text = fs::read_to_string(format!("/sys/fs/cgroup/{hierarchy}/{}/kubepods/{group}/{file}", node.group));
    text.unwrap().split_whitespace().next().unwrap().parse().ok().filter(|number| *number < 1 << 62)
}

/// The memory limit in MiB and the CPU limit in thousandths of a core.
fn limits(node: &Node, group: &str) -> (Option<u64>, Option<u64>) {
    let memory = setting(node, group, "memory.limit_in_bytes", "memory.max");
    let quota = setting(node, group, "cpu.cfs_quota_us", "cpu.max");
    (memory.map(|bytes| bytes / MIB), quota.map(|quota| quota / 100))
}

fn resources(mebibytes: Option<u64>, cpu: Option<u64>) -> Resources {
    Resources { memory_limit: mebibytes.map(|size| size * MIB), cpu_limit: cpu, ..Resources::default() }
}

async fn pod(node: &Node, uid: &str, qos: QosClass, resources: Resources) {
    let spec = SandboxSpec { uid: uid.to_owned(), qos, resources, ..SandboxSpec::default() };
    node.runtime.run_pod_sandbox(spec, SandboxOptions::default()).await.unwrap();
}

async fn resize(node: &Node, wanted: &Resources) -> Result<(), String> {
    let containers = BTreeMap::from([("main".to_owned(), wanted.clone())]);
    node.runtime.resize_pod("p", wanted, &containers).await.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_grow_shrink_and_go_while_the_container_runs() {
    let mut node = node().await;
    let first = resources(Some(64), Some(500));
    pod(&node, "p", QosClass::Guaranteed, first.clone()).await;
    let mut init = node.spec("init", &["exit", "0"]).await;
    init.resources = first.clone();
    node.run("p", &init).await;
    let mut spec = node.spec("main", &["sleep", "600"]).await;
    spec.resources = first;
    let started = node.start("p", &spec).await;
    for wanted in [(Some(128), Some(900)), (Some(32), Some(200)), (None, None), (Some(48), None), (Some(40), Some(300))]
    {
        resize(&node, &resources(wanted.0, wanted.1)).await.unwrap();
        assert_eq!((limits(&node, "podp"), limits(&node, &format!("podp/{}", started.id))), (wanted, wanted));
    }
    node.restart().await;
    let found = node.runtime.pod("p").unwrap();
    assert_eq!((found.spec.resources, &found.containers[1].state), (resources(Some(40), Some(300)), &started.state));
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_memory_limit_below_the_usage_is_an_error_and_changes_nothing() {
    let node = node().await;
    pod(&node, "p", QosClass::Guaranteed, resources(Some(64), None)).await;
    let spec = node.spec("main", &["sleep", "600"]).await;
    let started = node.start("p", &spec).await;
    node.wrote(&spec, "waiting").await;
    let tiny = Resources { memory_limit: Some(8192), cpu_limit: Some(100), ..Resources::default() };
    let error = resize(&node, &tiny).await.unwrap_err();
    assert!(error.contains("container \"main\": cannot set the memory limit (8192) below current usage"), "{error}");
    assert!(node.runtime.limit_pods(&tiny).await.is_err());
    assert_eq!(limits(&node, "podp"), (Some(64), None));
    assert_eq!(node.runtime.pod("p").unwrap().containers[0].state, started.state);
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reaching_the_limit_of_the_pod_or_of_all_pods_ends_the_container_alone() {
    let node = node().await;
    node.runtime.limit_pods(&resources(Some(48), None)).await.unwrap();
    assert_eq!(limits(&node, ""), (Some(48), None));
    for (uid, limit) in [("limited", Some(24)), ("unlimited", None)] {
        pod(&node, uid, QosClass::Guaranteed, resources(limit, None)).await;
        let mut spec = node.spec("hungry", &["alloc", "120"]).await;
        spec.resources = Resources { oom_score_adj: Some(-997), ..resources(limit, None) };
        let (exit, _) = node.run(uid, &spec).await;
        assert_eq!((exit.code, exit.oom_killed, exit.unknown), (137, true, false), "{uid}");
        assert_eq!(node.run(uid, &node.spec("next", &["exit", "3"]).await).await.0.code, 3, "the shim lives");
    }
    let (pods, machine) = (node.runtime.pods_stats().await.unwrap(), node.runtime.node_stats().await.unwrap());
    assert!(
        0 < pods.memory_working_set && pods.memory_working_set < machine.memory_working_set,
        "{pods:?} {machine:?}"
    );
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_burstable_class_weighs_as_much_as_its_pods_request() {
    let node = node().await;
    let check = |v1: u64, v2: u64| {
        assert_eq!(setting(&node, "burstable", "cpu.shares", "cpu.weight"), Some(if is_v2() { v2 } else { v1 }));
    };
    let request = |milli| Resources { cpu_request: Some(milli), ..Resources::default() };
    check(2, 1);
    pod(&node, "p", QosClass::Burstable, request(250)).await;
    pod(&node, "q", QosClass::Burstable, request(750)).await;
    check(1024, 39);
    resize(&node, &request(1250)).await.unwrap();
    check(2048, 79);
    node.runtime.remove_pod_sandbox("q").await.unwrap();
    check(1280, 49);
    node.finish().await;
}
