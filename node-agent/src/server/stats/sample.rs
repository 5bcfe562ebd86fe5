//! One reading of the cgroups and network counters of the node and its pods.

use std::time::Duration;

use jiff::Timestamp;
use node_agent_runtime::cgroup::Statistics;
use node_agent_runtime::runtime::{ContainerState, SandboxStatus};
use tokio::time::Instant;

use super::Context;
use super::network::{self, Interface};

/// The usage of one cgroup.
#[derive(Debug, Clone)]
pub(super) struct Usage {
    pub(super) cgroup: Statistics,
    pub(super) read_at: Instant,
    /// Unknown for the node.
    pub(super) started: Option<Timestamp>,
    /// Unknown during the first seconds.
    pub(super) rate: Option<Rate>,
}

/// CPU usage, averaged over the window that ends with the sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rate {
    pub(super) nano_cores: u64,
    pub(super) window: Duration,
}

#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) time: Timestamp,
    pub(super) node: Usage,
    pub(super) interfaces: Vec<Interface>,
    pub(super) pods: Vec<PodSample>,
    /// Also of containers that have ended, since such a kill usually ends one.
    pub(super) oom_kills: Vec<OomKills>,
}

/// How many processes of a container the kernel has killed for lack of memory.
#[derive(Debug, Clone)]
pub(super) struct OomKills {
    pub(super) cgroup: String,
    /// Its namespace and name.
    pub(super) pod: [String; 2],
    /// Its name, image and ID.
    pub(super) container: [String; 3],
    pub(super) count: u64,
}

#[derive(Debug, Clone)]
pub(super) struct PodSample {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) usage: Usage,
    /// Empty for a pod in the host's network.
    pub(super) interfaces: Vec<Interface>,
    /// Those that are running.
    pub(super) containers: Vec<ContainerSample>,
}

#[derive(Debug, Clone)]
pub(super) struct ContainerSample {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) image: String,
    pub(super) usage: Usage,
}

impl Usage {
    pub(super) fn new(cgroup: Statistics, started: Option<Timestamp>) -> Self {
        Self { cgroup, read_at: Instant::now(), started, rate: None }
    }
}

impl Sample {
    /// Blocks while it reads.
    pub(super) fn read(context: &Context) -> Self {
        let known = context.runtime.pods().into_iter().filter(|pod| context.table.by_uid(&pod.spec.uid).is_some());
        let known: Vec<SandboxStatus> = known.collect();
        let oom_kills = known.iter().flat_map(|sandbox| read_oom_kills(context, sandbox)).collect();
        let mut pods: Vec<PodSample> = known.into_iter().filter_map(|sandbox| read_pod(context, sandbox)).collect();
        pods.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        Self {
            time: apimachinery::clock::now(),
            node: Usage::new(read_node(context), None),
            interfaces: network::interfaces("self"),
            pods,
            oom_kills,
        }
    }
}

/// The whole machine or, on a shared one, the pods and this process.
fn read_node(context: &Context) -> Statistics {
    let is_shared = context.config.options.shared_machine;
    let mut node = context.runtime.node_statistics(!is_shared);
    if is_shared && !linux::cgroup_limit::is_inside(&context.config.cgroup_root) {
        let read = |file: &str| std::fs::read_to_string(file).unwrap_or_default();
        let (cpu_nanos, anonymous) = process_usage(&read("/proc/self/stat"), &read("/proc/self/status"));
        node.basic.cpu_nanos += cpu_nanos;
        node.basic.memory_usage += anonymous;
        node.basic.memory_working_set += anonymous;
        node.basic.memory_rss += anonymous;
    }
    node
}

/// The CPU time in nanoseconds and the anonymous memory in bytes, from a process's `stat` and `status`.
pub(super) fn process_usage(stat: &str, status: &str) -> (u64, u64) {
    // The user and system time, in hundredths of a second, are the 12th and 13th field after the name.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    (ticks * 10_000_000, memory_field(status, "RssAnon:"))
}

/// A field of a process's `status`, in bytes.
pub(super) fn memory_field(status: &str, field: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default();
    let kibibytes: u64 = line.trim_end_matches("kB").trim().parse().unwrap_or(0);
    kibibytes * 1024
}

fn read_oom_kills(context: &Context, sandbox: &SandboxStatus) -> Vec<OomKills> {
    let containers = sandbox.containers.iter().filter_map(|container| {
        let (cgroup, count) = context.runtime.oom_kills(&sandbox.spec.uid, &container.id)?;
        let pod = [&sandbox.spec.namespace, &sandbox.spec.name].map(String::clone);
        let container = [&container.name, &container.image, &container.id].map(String::clone);
        Some(OomKills { cgroup, pod, container, count })
    });
    containers.collect()
}

/// `None` for a pod without a running container.
fn read_pod(context: &Context, sandbox: SandboxStatus) -> Option<PodSample> {
    let spec = sandbox.spec;
    let (mut containers, mut process) = (Vec::new(), None);
    for container in sandbox.containers {
        let ContainerState::Running { pid, started_at } = container.state else { continue };
        let usage = Usage::new(context.runtime.statistics(&spec.uid, Some(&container.id))?, Some(started_at));
        containers.push(ContainerSample { name: container.name, id: container.id, image: container.image, usage });
        process = Some(pid);
    }
    let process = process?;
    let usage = Usage::new(context.runtime.statistics(&spec.uid, None)?, Some(sandbox.created_at));
    let interfaces = if spec.netns.is_some() { network::interfaces(&process.to_string()) } else { Vec::new() };
    Some(PodSample { namespace: spec.namespace, name: spec.name, uid: spec.uid, usage, interfaces, containers })
}
