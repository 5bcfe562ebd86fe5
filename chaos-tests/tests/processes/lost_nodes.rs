//! A worker is cut off: its fenced pod moves and never runs twice, its other pod waits for an administrator.

use std::{
    collections::BTreeSet,
    fs,
    sync::atomic::{AtomicU8, Ordering},
    thread,
    time::{Duration, Instant},
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
};
use serde_json::json;
use testing::eventually_blocking;

use crate::program;

/// The fence's timeout and the control plane's margin, less one renewal interval.
const MOVED_MIN: Duration = Duration::from_secs(31);
const MOVED_MAX: Duration = Duration::from_secs(120);
/// An overlap that lasts this long is seen.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);
const REFUSED: &str = "the cluster refuses this node's identity";

/// A StatefulSet of one pod, whose processes are found on this machine by their command line.
struct Set {
    name: &'static str,
    seconds: String,
}

impl Set {
    fn create(kubectl: &Kubectl, name: &'static str, fence: bool) -> Self {
        static SERIAL: AtomicU8 = AtomicU8::new(0);
        let seconds = format!("9{}{}", std::process::id(), SERIAL.fetch_add(1, Ordering::Relaxed));
        let container = json!({"name": "c", "image": "kontiki.io/demo:1", "args": ["sleep", seconds]});
        let metadata = json!({"labels": {"app": name}, "annotations": {"kontiki.io/fence": fence.to_string()}});
        let template = json!({"metadata": metadata, "spec": {"containers": [container]}});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": {"app": name}}, "template": template}});
        kubectl.with_input("create -f -", &set.to_string());
        kubectl.ok(&format!("rollout status statefulset/{name} --timeout=60s"));
        Self { name, seconds }
    }

    fn processes(&self) -> BTreeSet<u32> {
        let ending = format!("\0sleep\0{}\0", self.seconds);
        let entries = fs::read_dir("/proc").expect("/proc is mounted").flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.ends_with(&ending)))
            .collect()
    }

    fn await_one_process(&self) -> BTreeSet<u32> {
        eventually_blocking(TIMEOUT, || {
            let found = self.processes();
            if found.len() == 1 { Ok(found) } else { Err(format!("{} runs as {found:?}", self.name)) }
        })
    }

    /// Waits for a process that is not among `old`, and tells whether one of those still ran then.
    fn overlaps_its_successor(&self, old: &BTreeSet<u32>) -> bool {
        let began = Instant::now();
        loop {
            let now = self.processes();
            if !now.is_subset(old) {
                return !now.is_disjoint(old);
            }
            assert!(began.elapsed() < MOVED_MAX, "{} has not moved", self.name);
            thread::park_timeout(SCAN_INTERVAL);
        }
    }

    fn node(&self, kubectl: &Kubectl) -> String {
        kubectl.ok(&format!("get pod {}-0 -o jsonpath={{.spec.nodeName}}", self.name))
    }
}

#[test]
fn a_fenced_pod_moves_without_overlap_and_another_waits_for_the_out_of_service_taint() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "2"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("cordon w2");
    let (fenced, plain) = (Set::create(&kubectl, "fenced", true), Set::create(&kubectl, "plain", false));
    kubectl.ok("uncordon w2");
    kubectl.ok("wait --for=condition=kontiki.io/FenceArmed pod/fenced-0 --timeout=60s");
    let (old_fenced, old_plain) = (fenced.await_one_process(), plain.await_one_process());

    let cut = Instant::now();
    cluster.cut("w1");
    assert!(!fenced.overlaps_its_successor(&old_fenced), "the fenced pod ran twice");
    eprintln!("the fenced pod ran on another node {:?} after the cut", cut.elapsed());
    assert!(cut.elapsed() > MOVED_MIN);
    assert_eq!((fenced.node(&kubectl), plain.node(&kubectl)), ("w2".to_owned(), "w1".to_owned()));
    assert_eq!(plain.processes(), old_plain);

    // The taint says that the node is off, which it is not. So this also proves that an overlap is seen.
    kubectl.ok("taint node w1 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute");
    assert!(plain.overlaps_its_successor(&old_plain));
    assert_eq!(plain.node(&kubectl), "w2");

    let moved = fenced.processes();
    cluster.mend("w1");
    eventually_blocking(MOVED_MAX, || {
        assert_eq!(fenced.processes(), moved, "the node that came back started its pod again");
        if plain.processes().is_disjoint(&old_plain) { Ok(()) } else { Err("the old pod runs") }
    });
    kubectl.ok("taint node w1 node.kubernetes.io/out-of-service-");
    kubectl.ok("wait --for=condition=Ready node/w1 --timeout=60s");
    assert_eq!(fenced.processes(), moved);
}

/// The node is alive and in contact when it is deleted.
#[test]
fn a_deleted_node_stops_its_pods_before_they_are_replaced_and_says_why() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "2"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("cordon w1");
    let (fenced, plain) = (Set::create(&kubectl, "fenced", true), Set::create(&kubectl, "plain", false));
    kubectl.ok("uncordon w1");
    kubectl.ok("wait --for=condition=kontiki.io/FenceArmed pod/fenced-0 --timeout=60s");
    let (old_fenced, old_plain) = (fenced.await_one_process(), plain.await_one_process());
    kubectl.ok("delete node w2");
    assert!(!plain.overlaps_its_successor(&old_plain), "the pod ran twice");
    assert!(!fenced.overlaps_its_successor(&old_fenced), "the fenced pod ran twice");
    assert_eq!([fenced.node(&kubectl), plain.node(&kubectl)], ["w1", "w1"]);
    assert_eq!(kubectl.ok("get nodes w2 --ignore-not-found -o name"), "");
    // More than half a minute of refused requests has passed.
    let log = fs::read_to_string(cluster.dir().join("hosts/w2/agent.log")).expect("the agent has a log");
    let complaints: Vec<&str> = log.lines().skip_while(|line| !line.contains(REFUSED)).collect();
    assert_eq!(log.matches(REFUSED).count(), 1, "{log}");
    assert!(
        complaints[0].contains("--token") && complaints.iter().filter(|line| !line.contains("INFO")).count() < 10,
        "{complaints:#?}"
    );

    cluster.kontiki("up", &[]);
    kubectl.ok("wait --for=condition=Ready node/w2 --timeout=60s");
}
