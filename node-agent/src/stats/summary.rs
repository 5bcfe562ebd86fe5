//! The document of `/stats/summary`, in the kubelet's format.
//!
//! `cpu.windowNanoSeconds` is an addition: the time over which `usageNanoCores` is averaged.

use jiff::Timestamp;
use node_agent_host::capacity::Amounts;
use serde_json::{Value, json};

use super::Disks;
use super::network::Interface;
use super::sample::{PodSample, Sample, Usage};
use crate::eviction::PodDiskUsage;
use crate::pod::status::seconds;
use crate::volumes::Readings;

/// Without `disks` it has only CPU and memory.
pub(super) fn document(node_name: &str, sample: &Sample, amounts: &Amounts, disks: Option<&Disks>) -> Value {
    let now = seconds(sample.time);
    let mut node = cpu_and_memory(&sample.node, now);
    node["nodeName"] = json!(node_name);
    node["memory"]["availableBytes"] = json!(amounts.memory_available);
    if disks.is_some() {
        node["rlimit"] = json!({ "time": now, "maxpid": amounts.processes_max, "curproc": amounts.processes });
        node["fs"] = file_system(amounts, now, amounts.storage - amounts.storage_available);
        node["fs"]["inodesUsed"] = json!(amounts.inodes - amounts.inodes_free);
        node["runtime"] = json!({ "imageFs": node["fs"] });
        add_network(&mut node, &sample.interfaces, now);
    }
    let pods = sample.pods.iter().map(|pod| {
        let mut value = of_pod(pod, now);
        if let Some(disks) = disks {
            value["process_stats"] = json!({ "process_count": pod.usage.cgroup.basic.pids });
            add_network(&mut value, &pod.interfaces, now);
            if let Some(disk) = disks.get(&pod.uid) {
                add_disk(&mut value, pod, disk, amounts);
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
            volume["pvcRef"] = json!({ "name": claim, "namespace": namespace });
        }
        match &mut document["pods"][index]["volume"] {
            Value::Array(volumes) => volumes.push(volume),
            none => *none = json!([volume]),
        }
    }
}

fn of_pod(pod: &PodSample, now: Timestamp) -> Value {
    let containers = pod.containers.iter().map(|container| {
        let mut value = cpu_and_memory(&container.usage, now);
        value["name"] = json!(container.name);
        value
    });
    let mut value = cpu_and_memory(&pod.usage, now);
    value["podRef"] = json!({ "name": pod.name, "namespace": pod.namespace, "uid": pod.uid });
    value["containers"] = containers.collect();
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
    if let Some(rate) = usage.rate {
        value["cpu"]["usageNanoCores"] = json!(rate.nano_cores);
        value["cpu"]["windowNanoSeconds"] = json!(u64::try_from(rate.window.as_nanos()).unwrap_or(u64::MAX));
    }
    if let Some(limit) = usage.cgroup.memory_limit {
        value["memory"]["availableBytes"] = json!(limit.saturating_sub(stats.memory_working_set));
    }
    if let Some(started) = usage.started {
        value["startTime"] = json!(seconds(started));
    }
    value
}

/// The figures of `eth0`, if there is one, are repeated at the top.
fn add_network(value: &mut Value, interfaces: &[Interface], now: Timestamp) {
    if interfaces.is_empty() {
        return;
    }
    let figures = |interface: &Interface| {
        json!({
            "name": interface.name, "rxBytes": interface.received.bytes, "rxErrors": interface.received.errors,
            "txBytes": interface.transmitted.bytes, "txErrors": interface.transmitted.errors,
        })
    };
    let mut network =
        interfaces.iter().find(|interface| interface.name == "eth0").map_or(json!({ "name": "" }), figures);
    network["time"] = json!(now);
    network["interfaces"] = interfaces.iter().map(figures).collect();
    value["network"] = network;
}

fn add_disk(value: &mut Value, pod: &PodSample, disk: &PodDiskUsage, amounts: &Amounts) {
    let using = |bytes: i64| file_system(amounts, seconds(disk.time), bytes);
    value["ephemeral-storage"] = using(disk.total);
    let volumes = disk.volumes.iter().map(|(name, bytes)| {
        let mut volume = using(*bytes);
        volume["name"] = json!(name);
        volume
    });
    value["volume"] = volumes.collect();
    for (index, container) in pod.containers.iter().enumerate() {
        if let Some(used) = disk.containers.get(&container.name) {
            value["containers"][index]["rootfs"] = using(used.written);
            value["containers"][index]["logs"] = using(used.logs);
        }
    }
}

fn file_system(amounts: &Amounts, time: Timestamp, used_bytes: i64) -> Value {
    json!({
        "time": time, "capacityBytes": amounts.storage, "availableBytes": amounts.storage_available,
        "usedBytes": used_bytes, "inodes": amounts.inodes, "inodesFree": amounts.inodes_free,
    })
}
