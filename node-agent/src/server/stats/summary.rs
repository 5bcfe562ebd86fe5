//! The document of `/stats/summary`, in the kubelet's format.
//!
//! `cpu.windowNanoSeconds` is an addition: the time over which `usageNanoCores` is averaged.

use apimachinery::view::{Any, List, View as _};
use jiff::Timestamp;
use linux::capacity::Amounts;
use serde_json::{Value, json};

use super::Disks;
use super::network::Interface;
use super::sample::{PodSample, Sample, Usage};
use crate::node::eviction::PodDiskUsage;
use crate::pod::status::seconds;
use crate::volumes::Readings;

apimachinery::view! {
    /// The document.
    struct Summary, SummaryMut {
        "pods" pods: List<'a, Stats<'a>>,
    }

    /// The figures of the node, a pod or a container. Each has only some of these fields.
    struct Stats, StatsMut {
        "name" name: &'a str,
        "nodeName" node_name: &'a str,
        "podRef" pod_ref: Any<'a>,
        "startTime" start_time: Any<'a>,
        "cpu" cpu: Cpu<'a>,
        "memory" memory: Memory<'a>,
        "network" network: Network<'a>,
        "rlimit" rlimit: Any<'a>,
        "process_stats" process_stats: Any<'a>,
        "runtime" runtime: Any<'a>,
        "fs" fs: FileSystem<'a>,
        "rootfs" rootfs: FileSystem<'a>,
        "logs" logs: FileSystem<'a>,
        "ephemeral-storage" ephemeral_storage: FileSystem<'a>,
        "volume" volumes: List<'a, FileSystem<'a>>,
        "containers" containers: List<'a, Stats<'a>>,
    }

    struct Cpu, CpuMut {
        "usageNanoCores" usage_nano_cores: i64,
        "windowNanoSeconds" window_nano_seconds: i64,
    }

    struct Memory, MemoryMut {
        "availableBytes" available_bytes: i64,
    }

    struct Network, NetworkMut {
        "time" time: Any<'a>,
        "interfaces" interfaces: Any<'a>,
    }

    struct FileSystem, FileSystemMut {
        "name" name: &'a str,
        "inodesUsed" inodes_used: i64,
        "pvcRef" pvc_ref: Any<'a>,
    }
}

/// Without `disks` it has only CPU and memory.
pub(super) fn document(node_name: &str, sample: &Sample, amounts: &Amounts, disks: Option<&Disks>) -> Value {
    let now = seconds(sample.time);
    let mut node = cpu_and_memory(&sample.node, now);
    let mut stats = Stats::edit(&mut node);
    stats.node_name().set(node_name);
    stats.memory().available_bytes().set(amounts.memory_available);
    if disks.is_some() {
        stats.rlimit().set_json(json!({ "time": now, "maxpid": amounts.processes_max, "curproc": amounts.processes }));
        let mut disk = file_system(amounts, now, amounts.storage - amounts.storage_available);
        FileSystem::edit(&mut disk).inodes_used().set(amounts.inodes - amounts.inodes_free);
        stats.runtime().set_json(json!({ "imageFs": disk }));
        stats.fs().set_json(disk);
        add_network(&mut stats, &sample.interfaces, now);
    }
    let pods = sample.pods.iter().map(|pod| {
        let mut value = of_pod(pod, now);
        if let Some(disks) = disks {
            let mut stats = Stats::edit(&mut value);
            stats.process_stats().set_json(json!({ "process_count": pod.usage.cgroup.basic.pids }));
            add_network(&mut stats, &pod.interfaces, now);
            if let Some(disk) = disks.get(&pod.uid) {
                add_disk(&mut stats, pod, disk, amounts);
            }
        }
        value
    });
    json!({ "node": node, "pods": Vec::from_iter(pods) })
}

/// Adds the claims and the other volumes with a file system of their own to the [`document`] of `sample`.
pub(super) fn add_volumes(document: &mut Value, sample: &Sample, readings: &Readings) {
    for ((uid, name), reading) in readings {
        let Some(index) = sample.pods.iter().position(|pod| pod.uid == *uid) else { continue };
        let (bytes, inodes) = (reading.statistics.bytes, reading.statistics.inodes);
        let mut volume = json!({
            "name": name, "time": seconds(reading.time),
            "capacityBytes": bytes.capacity, "availableBytes": bytes.available, "usedBytes": bytes.used,
            "inodes": inodes.capacity, "inodesFree": inodes.available, "inodesUsed": inodes.used,
        });
        if let Some((namespace, claim)) = &reading.claim {
            FileSystem::edit(&mut volume).pvc_ref().set_json(json!({ "name": claim, "namespace": namespace }));
        }
        if let Some(mut pod) = Summary::edit(&mut *document).pods().iter_mut().nth(index) {
            pod.volumes().push_json(volume);
        }
    }
}

fn of_pod(pod: &PodSample, now: Timestamp) -> Value {
    let containers = pod.containers.iter().map(|container| {
        let mut value = cpu_and_memory(&container.usage, now);
        Stats::edit(&mut value).name().set(container.name.as_str());
        value
    });
    let mut value = cpu_and_memory(&pod.usage, now);
    let mut stats = Stats::edit(&mut value);
    stats.pod_ref().set_json(json!({ "name": pod.name, "namespace": pod.namespace, "uid": pod.uid }));
    stats.containers().set_json(Value::from_iter(containers));
    value
}

fn cpu_and_memory(usage: &Usage, now: Timestamp) -> Value {
    let stats = &usage.cgroup.basic;
    let mut value = json!({
        "cpu": { "time": now, "usageCoreNanoSeconds": stats.cpu_nanos },
        "memory": {
            "time": now, "usageBytes": stats.memory_usage, "workingSetBytes": stats.memory_working_set,
            "rssBytes": stats.memory_rss, "pageFaults": stats.page_faults, "majorPageFaults": stats.major_page_faults,
        },
    });
    let mut figures = Stats::edit(&mut value);
    if let Some(rate) = usage.rate {
        figures.cpu().usage_nano_cores().set_json(rate.nano_cores);
        figures.cpu().window_nano_seconds().set_json(u64::try_from(rate.window.as_nanos()).unwrap_or(u64::MAX));
    }
    if let Some(limit) = usage.cgroup.memory_limit {
        figures.memory().available_bytes().set_json(limit.saturating_sub(stats.memory_working_set));
    }
    if let Some(started) = usage.started {
        figures.start_time().set_json(json!(seconds(started)));
    }
    value
}

/// The figures of `eth0`, if there is one, are repeated at the top.
fn add_network(stats: &mut StatsMut<'_>, interfaces: &[Interface], now: Timestamp) {
    if interfaces.is_empty() {
        return;
    }
    let figures = |interface: &Interface| {
        json!({
            "name": interface.name, "rxBytes": interface.received.bytes, "rxErrors": interface.received.errors,
            "txBytes": interface.transmitted.bytes, "txErrors": interface.transmitted.errors,
        })
    };
    let first = interfaces.iter().find(|interface| interface.name == "eth0").map_or(json!({ "name": "" }), figures);
    let mut network = stats.network();
    network.set_json(first);
    network.time().set_json(json!(now));
    network.interfaces().set_json(Value::from_iter(interfaces.iter().map(figures)));
}

fn add_disk(stats: &mut StatsMut<'_>, pod: &PodSample, disk: &PodDiskUsage, amounts: &Amounts) {
    let using = |bytes: i64| file_system(amounts, seconds(disk.time), bytes);
    stats.ephemeral_storage().set_json(using(disk.total));
    let volumes = disk.volumes.iter().map(|(name, bytes)| {
        let mut volume = using(*bytes);
        FileSystem::edit(&mut volume).name().set(name.as_str());
        volume
    });
    stats.volumes().set_json(Value::from_iter(volumes));
    for (container, mut figures) in pod.containers.iter().zip(stats.containers().iter_mut()) {
        if let Some(used) = disk.containers.get(&container.name) {
            figures.rootfs().set_json(using(used.written));
            figures.logs().set_json(using(used.logs));
        }
    }
}

fn file_system(amounts: &Amounts, time: Timestamp, used_bytes: i64) -> Value {
    json!({
        "time": time, "capacityBytes": amounts.storage, "availableBytes": amounts.storage_available,
        "usedBytes": used_bytes, "inodes": amounts.inodes, "inodesFree": amounts.inodes_free,
    })
}
