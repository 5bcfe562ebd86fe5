//! `/metrics/resource` and `/metrics/cadvisor`, with the kubelet's metric names and labels.

use client::exposition::Exposition;
use jiff::Timestamp;
use linux::capacity::Amounts;

use super::Disks;
use super::network::Interface;
use super::sample::{OomKills, Sample, Usage};

/// The CFS period that the agent sets with every CPU limit, in microseconds.
const CPU_PERIOD: u64 = 100_000;

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

/// The few series from which a metrics server computes usage.
pub(super) fn resource(sample: &Sample) -> String {
    let mut out = Exposition::with_time(sample.time.as_millisecond());
    add_resource(&mut out, "node", &[], &sample.node);
    for pod in &sample.pods {
        let (namespace, name) = (("namespace", pod.namespace.as_str()), ("pod", pod.name.as_str()));
        add_resource(&mut out, "pod", &[namespace, name], &pod.usage);
        for container in &pod.containers {
            let labels = [("container", container.name.as_str()), namespace, name];
            add_resource(&mut out, "container", &labels, &container.usage);
            add_start_time(&mut out, &labels, &container.usage);
        }
    }
    out.add("resource_scrape_error", "1 if the metrics could not be read.", &[], 0);
    out.finish()
}

fn add_resource(out: &mut Exposition, level: &str, labels: &[(&str, &str)], usage: &Usage) {
    let stats = &usage.cgroup.basic;
    out.add(&format!("{level}_cpu_usage_seconds_total"), "CPU time used.", labels, seconds(stats.cpu_nanos));
    out.add(&format!("{level}_memory_working_set_bytes"), "The working set.", labels, stats.memory_working_set);
    out.add(&format!("{level}_swap_usage_bytes"), "Swap in use.", labels, usage.cgroup.memory_swap);
}

fn add_start_time(out: &mut Exposition, labels: &[(&str, &str)], usage: &Usage) {
    if let Some(started) = usage.started {
        let time = started.as_millisecond() as f64 / 1e3;
        out.add("container_start_time_seconds", "The start time, since the Unix epoch.", labels, time);
    }
}

/// The labels of every cAdvisor series. A pod's own cgroup has no container, image and name, and the node's only an ID.
fn cadvisor_labels<'a>(id: &'a str, pod: [&'a str; 2], container: [&'a str; 3]) -> [(&'static str, &'a str); 6] {
    let ([namespace, pod], [container, image, name]) = (pod, container);
    [("container", container), ("id", id), ("image", image), ("name", name), ("namespace", namespace), ("pod", pod)]
}

/// The series that common dashboards and alerting rules read.
pub(super) fn cadvisor(sample: &Sample, amounts: &Amounts, disks: &Disks) -> String {
    let mut out = Exposition::with_time(sample.time.as_millisecond());
    out.add("machine_cpu_cores", "Logical CPU cores.", &[], amounts.cpus);
    out.add("machine_memory_bytes", "Installed memory.", &[], amounts.memory);
    let labels = cadvisor_labels(&sample.node.cgroup.id, [""; 2], [""; 3]);
    add_cgroup(&mut out, &labels, &sample.node, sample.time);
    add_network(&mut out, &labels, &sample.interfaces);
    for pod in &sample.pods {
        let names = [pod.namespace.as_str(), pod.name.as_str()];
        let labels = cadvisor_labels(&pod.usage.cgroup.id, names, [""; 3]);
        add_cgroup(&mut out, &labels, &pod.usage, sample.time);
        add_network(&mut out, &labels, &pod.interfaces);
        for container in &pod.containers {
            let own = [container.name.as_str(), container.image.as_str(), container.id.as_str()];
            let labels = cadvisor_labels(&container.usage.cgroup.id, names, own);
            add_cgroup(&mut out, &labels, &container.usage, sample.time);
            if let Some(used) = disks.get(&pod.uid).and_then(|disk| disk.containers.get(&container.name)) {
                out.add("container_fs_usage_bytes", "The size of the writable layer.", &labels, used.written);
            }
        }
    }
    for OomKills { cgroup, pod, container, count } in &sample.oom_kills {
        let labels =
            cadvisor_labels(cgroup, pod.each_ref().map(String::as_str), container.each_ref().map(String::as_str));
        out.add("container_oom_events_total", "Processes killed for lack of memory.", &labels, count);
    }
    out.finish()
}

fn add_cgroup(out: &mut Exposition, labels: &[(&str, &str)], usage: &Usage, time: Timestamp) {
    let (cgroup, stats) = (&usage.cgroup, &usage.cgroup.basic);
    let total = [labels, &[("cpu", "total")]].concat();
    out.add("container_cpu_usage_seconds_total", "CPU time used.", &total, seconds(stats.cpu_nanos));
    for (name, help, value) in [
        ("container_memory_usage_bytes", "Memory in use, with the page cache.", stats.memory_usage),
        ("container_memory_working_set_bytes", "The working set.", stats.memory_working_set),
        ("container_memory_rss", "Anonymous memory, in bytes.", stats.memory_rss),
        ("container_memory_cache", "The page cache, in bytes.", cgroup.memory_cache),
        ("container_memory_swap", "Swap in use, in bytes.", cgroup.memory_swap),
        ("container_spec_memory_limit_bytes", "The memory limit; 0 for none.", cgroup.memory_limit.unwrap_or(0)),
        ("container_threads", "Processes and threads.", stats.pids),
    ] {
        out.add(name, help, labels, value);
    }
    out.add("container_last_seen", "When the cgroup was read, since the Unix epoch.", labels, time.as_second());
    add_start_time(out, labels, usage);
    if let Some(limit) = cgroup.cpu_limit {
        let quota = limit.saturating_mul(CPU_PERIOD / 1000);
        for (name, help, value) in [
            ("container_spec_cpu_period", "The CFS period, in microseconds.", CPU_PERIOD),
            ("container_spec_cpu_quota", "CPU time allowed in each period, in microseconds.", quota),
            ("container_cpu_cfs_periods_total", "Elapsed CFS periods.", cgroup.periods),
            ("container_cpu_cfs_throttled_periods_total", "Throttled CFS periods.", cgroup.throttled_periods),
        ] {
            out.add(name, help, labels, value);
        }
        out.add(
            "container_cpu_cfs_throttled_seconds_total",
            "Time throttled.",
            labels,
            seconds(cgroup.throttled_nanos),
        );
    }
    for io in &cgroup.devices {
        let labels = [labels, &[("device", io.device.as_str())]].concat();
        out.add("container_fs_reads_total", "Completed reads.", &labels, io.reads);
        out.add("container_fs_writes_total", "Completed writes.", &labels, io.writes);
        out.add("container_fs_reads_bytes_total", "Bytes read.", &labels, io.read_bytes);
        out.add("container_fs_writes_bytes_total", "Bytes written.", &labels, io.written_bytes);
    }
}

fn add_network(out: &mut Exposition, labels: &[(&str, &str)], interfaces: &[Interface]) {
    for interface in interfaces {
        let labels = [labels, &[("interface", interface.name.as_str())]].concat();
        for (direction, traffic) in [("receive", interface.received), ("transmit", interface.transmitted)] {
            for (unit, help, value) in [
                ("bytes", "Bytes carried.", traffic.bytes),
                ("packets", "Packets carried.", traffic.packets),
                ("errors", "Errors.", traffic.errors),
                ("packets_dropped", "Dropped packets.", traffic.dropped),
            ] {
                out.add(&format!("container_network_{direction}_{unit}_total"), help, &labels, value);
            }
        }
    }
}
