//! Lends to pods the part of its budget that the master on this machine does not need yet (docs/decisions/0141).
//!
//! The master writes what it wants into one file, and keeps to what another says is reserved. Without that, it has its whole budget.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams};
use linux::{capacity, files};
use tokio::time::{Instant, sleep, timeout};

use super::{Context, INTERVAL, Signal, limit_pods, usage};
use crate::base::files::blocking;
use crate::pod::{self, resources::amount, status::is_final};

/// The node's own copy of the reservation, which outlasts the master's directory.
pub(super) const RECORD: &str = "master-memory";
const POLL: Duration = Duration::from_secs(1);
/// The reservation grows by multiples of this, and leaves as much free.
const STEP: i64 = 64 << 20;
/// On a full node, the room that a pod leaves waits so long for its replacement.
const REPLACEMENT: Duration = Duration::from_secs(40);

/// Enforces the reservations, and adapts that of the master. Never returns.
pub(super) async fn run(context: &Context) {
    limit_pods(context).await;
    let (eviction, mut grow_at) = (&context.eviction, Instant::now());
    let Some([wanted, reserved]) = &eviction.master_files else { return std::future::pending().await };
    let (least, most) = eviction.settings.master_memory;
    loop {
        let held = most - eviction.lent.load(Relaxed);
        if let Some(wanted) = files::read_number::<i64>(wanted).map(|wanted| wanted.clamp(least, most)) {
            let next = if wanted > held { held + withhold(context, wanted - held, &mut grow_at).await } else { wanted };
            let told = Some(next).filter(|next| *next < most);
            if next != held || files::read_number(reserved) != told {
                let (reserved, record) = (reserved.clone(), context.config.dir.join(RECORD));
                let save = move || write(&reserved, told).and_then(|()| write(&record, Some(next)));
                match blocking(save).await {
                    Ok(()) => eviction.lent.store(most - next, Relaxed),
                    Err(error) => {
                        // The master may have been told.
                        eviction.lent.fetch_min(most - next, Relaxed);
                        tracing::warn!(%error, "cannot record the master's reservation: make its disk writable");
                        sleep(INTERVAL).await;
                    }
                }
                limit_pods(context).await;
            }
            eviction.offer(eviction.lent.load(Relaxed));
        }
        sleep(if grow_at > Instant::now() { INTERVAL } else { POLL }).await;
    }
}

/// Takes up to so many bytes out of allocatable, and returns how many of them no pod needs.
async fn withhold(context: &Context, bytes: i64, grow_at: &mut Instant) -> i64 {
    let Some(bytes) = spare(context).await.map(|spare| spare.min(bytes)) else { return 0 };
    if bytes == 0 {
        *grow_at = Instant::now() + REPLACEMENT;
    }
    if *grow_at > Instant::now() {
        return 0;
    }
    context.eviction.offer(context.eviction.lent.load(Relaxed) - bytes);
    // Pods are admitted by the Node's status, so more can come until that has changed.
    let left = context.eviction.allocatable(&context.amounts).memory - huge_pages();
    let shown = |node: &Option<Node>| amount(node.as_ref()?.status.as_ref()?.allocatable.as_ref(), "memory");
    let mut node = context.node.clone();
    let change = node.wait_for(|node| shown(node).is_some_and(|shown| shown.value() <= left));
    let has_changed = timeout(INTERVAL, change).await.is_ok_and(|node| node.is_ok());
    if has_changed { bytes.min(spare(context).await.unwrap_or(0)) } else { 0 }
}

/// What the pods can do without. The API is asked, since it also knows those that have not started yet.
async fn spare(context: &Context) -> Option<i64> {
    let Context { config, runtime, eviction, .. } = context;
    let own = ListParams::default().fields(&format!("spec.nodeName={}", config.node_name));
    let pods = timeout(INTERVAL, Api::<Pod>::all(config.client.clone()).list(&own)).await.ok()?.ok()?;
    let mut promised = 0_i64;
    for pod in pods.items.iter().filter(|pod| !pod.status.as_ref().is_some_and(is_final)) {
        let request = usage::of_pod(pod, "memory", usage::request).map_or(0, |request| request.value());
        let used = runtime.pod_stats(pod::uid(pod)).await.unwrap_or_default().memory_working_set.cast_signed();
        promised = promised.saturating_add((request - used).max(0));
    }
    let used = runtime.pods_stats().await.ok()?.memory_working_set.cast_signed();
    let amounts = capacity::of_node(&config.dir, &config.cgroup_root);
    let free = (amounts.memory - eviction.reserved_memory() - huge_pages() - used).min(amounts.memory_available);
    let thresholds = eviction.settings.thresholds.iter().filter(|threshold| threshold.signal == Signal::Memory);
    let kept = thresholds.map(|threshold| threshold.amount.of(amounts.memory)).max().unwrap_or(0);
    Some((free - kept - STEP).saturating_sub(promised).max(0) / STEP * STEP)
}

fn huge_pages() -> i64 {
    capacity::huge_pages().values().sum::<u64>().cast_signed()
}

/// After a power cut, an empty file would take from the pods what they have been lent.
fn write(path: &Path, bytes: Option<i64>) -> io::Result<()> {
    let Some(bytes) = bytes else { return files::remove_all(path) };
    let temporary = path.with_extension("tmp");
    let mut file = std::fs::File::create(&temporary)?;
    writeln!(file, "{bytes}")?;
    file.sync_all()?;
    std::fs::rename(temporary, path)?;
    path.parent().map_or(Ok(()), |dir| std::fs::File::open(dir)?.sync_all())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use testing::fixtures::Release;

    use super::*;

    #[test]
    fn the_released_files_are_read_and_written_in_the_same_form() {
        let dir = tempfile::tempdir().unwrap();
        for release in Release::WITH_FORMAT_21 {
            for name in ["memory-wanted", "memory-reserved", RECORD] {
                let released = release.dir().join(name);
                let bytes = files::read_number(&released);
                assert_eq!(bytes, Some(448 << 20), "{name}");

                let copy = dir.path().join(name);
                write(&copy, bytes).unwrap();
                assert_eq!(fs::read(copy).unwrap(), fs::read(released).unwrap(), "{name}");
            }
        }
    }
}
