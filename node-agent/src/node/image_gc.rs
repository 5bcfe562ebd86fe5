//! Image garbage collection: removes untagged unused images, and all unused ones when the disk is nearly full.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use node_agent_host::capacity::{Amounts, amounts};
use node_agent_runtime::image::Images;
use node_agent_runtime::image::volumes::mounted_images;
use node_agent_runtime::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use crate::base::config::Config;
use crate::pod::table::PodTable;

const INTERVAL: Duration = Duration::from_secs(60);
/// Above this share of the disk in use, images are collected; well before the disk counts as under pressure.
const HIGH_PERCENT: i64 = 85;
/// On such a disk, an unfinished image stays for this long, which outlasts the back-off of a pod that waits for it.
const UNFINISHED_WHEN_SHORT: Duration = Duration::from_secs(600);

/// The images, and what says which of them are in use.
#[derive(Clone)]
pub(crate) struct Inputs {
    pub(crate) config: Arc<Config>,
    pub(crate) runtime: Runtime,
    pub(crate) images: Images,
    pub(crate) table: PodTable,
}

/// Looks at the disk once a minute until `shutdown`.
pub(crate) async fn run(inputs: Inputs, shutdown: CancellationToken) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = shutdown.cancelled() => return,
        }
        if is_short(&amounts(&inputs.config.dir)) {
            collect(&inputs, UNFINISHED_WHEN_SHORT).await;
        }
        if let Err(error) = inputs.images.collect_replaced(&in_use(&inputs)).await {
            tracing::warn!(%error, "cannot remove replaced images");
        }
    }
}

/// Removes the images that no pod uses, and all unfinished ones that are not being pulled: they go before any pod does.
pub(crate) async fn reclaim(inputs: &Inputs) {
    collect(inputs, Duration::ZERO).await;
}

async fn collect(inputs: &Inputs, idle: Duration) {
    let discarded = inputs.images.discard_unfinished(idle).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot remove unfinished images");
        0
    });
    match inputs.images.collect(&in_use(inputs)).await.map(|bytes| bytes + discarded) {
        Ok(0) => {}
        Ok(bytes) => tracing::info!(bytes, "the disk is nearly full: unused images were removed"),
        Err(error) => tracing::warn!(%error, "cannot remove unused images"),
    }
}

/// The images of containers and of volumes.
fn in_use(inputs: &Inputs) -> HashSet<String> {
    let mut ids = HashSet::new();
    for sandbox in inputs.runtime.pods() {
        ids.extend(mounted_images(&inputs.config.pod_dir(&sandbox.spec.uid)));
        ids.extend(sandbox.containers.into_iter().map(|record| record.image_id));
    }
    // A pod that waits for a master after a reboot has no sandbox.
    for entry in inputs.table.all().iter().filter(|entry| !entry.is_finished()) {
        let lists = entry.pod.status.iter().flat_map(|it| [&it.container_statuses, &it.init_container_statuses]);
        ids.extend(lists.flatten().flatten().map(|container| container.image_id.clone()));
    }
    ids
}

fn is_short(amounts: &Amounts) -> bool {
    let used = amounts.storage.saturating_sub(amounts.storage_available);
    used > amounts.storage / 100 * HIGH_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_means_above_the_mark() {
        let of = |available| Amounts { storage: 1000, storage_available: available, ..Amounts::default() };
        assert!(!is_short(&of(500)));
        assert!(!is_short(&of(150)));
        assert!(is_short(&of(149)));
    }
}
