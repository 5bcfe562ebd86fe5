//! Node-pressure eviction: monitors resources, publishes pressure conditions and evicts one pod at a time.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::quantity::Quantity;
use client::event_recorder::Severity;
use k8s_openapi::api::core::v1::Pod;
use linux::capacity;
use tokio::time::Instant;

use super::pressure::{self, Level, Monitor, Pressure, Shortage, Signal};
use super::usage::{self, Usage};
use super::{Context, INTERVAL};
use crate::base::metrics::EVICTIONS;
use crate::pod;
use crate::pod::container_logs::retention;
use crate::pod::table::Eviction;
use crate::volumes::trash;

/// The grace period of a pod that has to go at once.
pub(super) const IMMEDIATELY: Duration = Duration::from_secs(1);
/// How long after its grace period an evicted pod may take to release what it held.
const CLEAN_UP: Duration = Duration::from_secs(30);
const CLEAN_UP_POLL: Duration = Duration::from_secs(1);

pub(super) async fn run(context: &Context) {
    let settings = &context.eviction.settings;
    let mut monitor = Monitor::new(&settings.thresholds, settings.transition_period);
    // A rate shows the first eviction only if the series was there before.
    for signal in [Signal::Memory, Signal::PodsMemory, Signal::Disk, Signal::Inodes, Signal::Pids] {
        EVICTIONS.add(&[signal.label()], 0);
    }
    for pressure in context.eviction.pressures() {
        announce(context, pressure, true);
    }
    loop {
        let Some(shortage) = reclaim(context, &mut monitor).await else {
            tokio::time::sleep(INTERVAL).await;
            continue;
        };
        let mut candidates = Vec::new();
        for pod in usage::evictable(&context.table) {
            let usage = usage::measure(&context.config, &context.runtime, &pod, shortage.signal).await;
            candidates.push((pod, usage));
        }
        let Some((pod, usage)) = first_to_go(candidates, shortage.signal) else {
            tokio::time::sleep(INTERVAL).await;
            continue;
        };
        let grace = grace(&pod, shortage.is_soft, settings.max_pod_grace);
        let message = message(&pod, &usage, &shortage);
        tracing::warn!(namespace = pod::namespace(&pod), pod = pod::name(&pod), message, "evicting a pod");
        EVICTIONS.add(&[shortage.signal.label()], 1);
        context.table.evict(pod::uid(&pod), Eviction { message, grace, is_disruption: true });
        wait_for_release(context, &mut monitor, pod::uid(&pod), grace, shortage.is_soft).await;
    }
}

/// Returns the shortage that remains when all that no running pod needs has been removed.
async fn reclaim(context: &Context, monitor: &mut Monitor) -> Option<Shortage> {
    let shortage = observe(context, monitor).await?;
    let message = format!("Attempting to reclaim {}", shortage.signal.resource());
    context.record(Severity::Warning, "EvictionThresholdMet", message);
    if shortage.signal.pressure() != Pressure::Disk {
        return Some(shortage);
    }
    crate::node::image_gc::reclaim(context).await;
    observe(context, monitor).await?;
    retention::remove_of_finished_pods(&context.config, &context.table).await;
    observe(context, monitor).await?;
    // With no pod left to save, a backup may be what moves a volume off the full disk.
    if !usage::evictable(&context.table).is_empty() && context.table.room_wanted.send(()).is_ok() {
        tokio::time::timeout(CLEAN_UP, context.table.room_wanted.closed()).await.ok();
    }
    observe(context, monitor).await
}

/// Reads the node's levels and brings its conditions up to date.
async fn observe(context: &Context, monitor: &mut Monitor) -> Option<Shortage> {
    let (dir, cgroup_root) = (context.config.dir.clone(), context.config.cgroup_root.clone());
    let measure = move || trash::count_as_free(&dir, capacity::of_node(&dir, &cgroup_root));
    let amounts = tokio::task::spawn_blocking(measure).await.ok()?;
    let mut levels = pressure::levels(&amounts);
    let reserved = context.eviction.reserved_memory();
    if reserved > 0 {
        let capacity = amounts.memory - reserved;
        let used = context.runtime.pods_stats().await.unwrap_or_default().memory_working_set.cast_signed();
        levels.insert(Signal::PodsMemory, Level { available: capacity - used, capacity });
    }
    let (pressures, shortage) = monitor.observe(&levels, Instant::now());
    let before = context.eviction.pressures();
    if pressures != before {
        for pressure in pressures.symmetric_difference(&before) {
            announce(context, *pressure, pressures.contains(pressure));
        }
        context.eviction.pressures.send_replace(pressures);
    }
    shortage
}

/// Waits until the pod's processes and files are gone, so that the next observation does not evict another one for the
/// same shortage. A hard threshold does not wait for the grace period of a soft eviction.
async fn wait_for_release(context: &Context, monitor: &mut Monitor, uid: &str, grace: Duration, is_soft: bool) {
    let begun = Instant::now();
    while begun.elapsed() < grace.saturating_add(CLEAN_UP) {
        tokio::time::sleep(CLEAN_UP_POLL).await;
        let is_finished = context.table.by_uid(uid).is_none_or(|entry| entry.is_finished());
        if is_finished && !context.config.pod_dir(uid).exists() {
            return;
        }
        if is_soft && observe(context, monitor).await.is_some_and(|shortage| !shortage.is_soft) {
            return;
        }
    }
}

/// The kubelet's order: pods that use more than they request, then the lowest priority, then the largest excess.
fn first_to_go(candidates: Vec<(Arc<Pod>, Usage)>, signal: Signal) -> Option<(Arc<Pod>, Usage)> {
    candidates.into_iter().min_by_key(|(pod, usage)| {
        let request = usage::of_pod(pod, signal.resource(), usage::request).map_or(0, |request| request.value());
        let excess = usage.total.saturating_sub(request);
        (excess <= 0, pod::priority(pod), Reverse(excess))
    })
}

fn grace(pod: &Pod, is_soft: bool, longest: Option<Duration>) -> Duration {
    if !is_soft {
        return IMMEDIATELY;
    }
    let own = pod::grace_seconds(pod);
    Duration::from_secs(u64::try_from(own).unwrap_or(0)).min(longest.unwrap_or(Duration::MAX)).max(IMMEDIATELY)
}

/// The kubelet's message.
fn message(pod: &Pod, usage: &Usage, shortage: &Shortage) -> String {
    let resource = shortage.signal.resource();
    let is_bytes = !matches!(shortage.signal, Signal::Inodes | Signal::Pids);
    let quantity = if is_bytes { Quantity::from_bytes } else { Quantity::from_units };
    let (threshold, available) = (quantity(shortage.threshold), quantity(shortage.available));
    let mut message =
        format!("The node was low on resource: {resource}. Threshold quantity: {threshold}, available: {available}. ");
    for container in pod::containers(pod).iter().chain(pod::init_containers(pod)) {
        let request = usage::request(container.resources.as_ref(), resource).unwrap_or_default();
        if let Some(used) = usage.containers.get(&container.name).filter(|used| is_bytes && **used > request.value()) {
            let (name, used) = (&container.name, quantity(*used));
            message.push_str(&format!(
                "Container {name} was using {used}, request is {request}, has larger consumption of {resource}. "
            ));
        }
    }
    message
}

fn announce(context: &Context, pressure: Pressure, holds: bool) {
    let reason = pressure.event_reason(holds);
    context.record(Severity::Normal, reason, format!("Node {} status is now: {reason}", context.config.node_name));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn candidate(name: &str, priority: i32, request: &str, mebibytes: i64) -> (Arc<Pod>, Usage) {
        let pod = json!({ "metadata": { "name": name }, "spec": { "priority": priority,
            "containers": [{ "name": "c", "resources": { "requests": { "memory": request } } }] } });
        let total = mebibytes << 20;
        let usage = Usage { total, containers: [("c".to_owned(), total)].into(), ..Usage::default() };
        (Arc::new(serde_json::from_value(pod).unwrap()), usage)
    }

    fn order(signal: Signal) -> Vec<String> {
        let mut left = vec![
            candidate("within", -5, "1Gi", 900),
            candidate("important", 100, "0", 800),
            candidate("slightly-over", 0, "490Mi", 500),
            candidate("far-over", 0, "10Mi", 200),
        ];
        let mut names = Vec::new();
        while let Some((first, _)) = first_to_go(left.clone(), signal) {
            left.retain(|(pod, _)| *pod != first);
            names.push(pod::name(&first).to_owned());
        }
        names
    }

    #[test]
    fn pods_go_in_the_kubelet_s_order() {
        assert_eq!(order(Signal::Memory), ["far-over", "slightly-over", "important", "within"]);
        assert_eq!(order(Signal::Pids), ["within", "slightly-over", "far-over", "important"]);
    }

    #[test]
    fn the_message_names_containers_above_their_request() {
        let (pod, usage) = candidate("a", 0, "10Mi", 200);
        let shortage = Shortage { signal: Signal::Memory, is_soft: false, threshold: 100 << 20, available: 5 << 10 };
        let expected = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 5Ki. \
                        Container c was using 200Mi, request is 10Mi, has larger consumption of memory. ";
        assert_eq!(message(&pod, &usage, &shortage), expected);
    }

    #[test]
    fn only_a_soft_eviction_has_a_grace_period() {
        let seconds = |is_soft, longest: Option<u64>| grace(&Pod::default(), is_soft, longest.map(Duration::from_secs));
        let all = [seconds(false, None), seconds(true, None), seconds(true, Some(10)), seconds(true, Some(60))];
        assert_eq!(all.map(|grace| grace.as_secs()), [1, 30, 10, 30]);
    }
}
