//! Image garbage collection: removes replaced images, the longest-unused ones when the disk is nearly full, and all unused ones
//! under disk pressure or on request.

pub(crate) mod prune;

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::image_reference::Reference;
use linux::capacity::{self, Amounts};
use node_agent_runtime::image::Error;
use node_agent_runtime::image::volumes::mounted_images;
use tokio_util::sync::CancellationToken;

use super::Context;
use crate::base::options::ImageOptions;
use crate::volumes::trash;

const INTERVAL: Duration = Duration::from_secs(60);
/// The distance between the kubelet's default thresholds, in per cent.
const THRESHOLD_DISTANCE: u8 = 5;
/// On a nearly full disk, an unfinished image stays for this long, which outlasts the back-off of a pod that waits for it.
const UNFINISHED_WHEN_SHORT: Duration = Duration::from_secs(600);

/// When images are collected, and how many. The thresholds are percentages of the disk in use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    high: u8,
    low: u8,
    min_age: Duration,
}

/// The flags contradict each other.
#[derive(Debug, thiserror::Error)]
#[error("--image-gc-low-threshold {low} must be below --image-gc-high-threshold {high}")]
pub(crate) struct ThresholdError {
    high: u8,
    low: u8,
}

impl Policy {
    pub(crate) fn of(options: &ImageOptions) -> Result<Self, ThresholdError> {
        let high = options.image_gc_high_threshold;
        let low = options.image_gc_low_threshold.unwrap_or(high.saturating_sub(THRESHOLD_DISTANCE));
        if low >= high {
            return Err(ThresholdError { high, low });
        }
        Ok(Self { high, low, min_age: options.minimum_image_ttl_duration })
    }
}

/// Looks at the disk once a minute until `shutdown`.
pub(crate) async fn run(context: Arc<Context>, policy: Policy, shutdown: CancellationToken) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = shutdown.cancelled() => return,
        }
        if let Err(error) = context.images.collect_replaced(&in_use(&context)).await {
            tracing::warn!(%error, "cannot remove replaced images");
        }
        if is_above(&amounts(&context.config.dir), policy.high) {
            report(collect_oldest(&context, policy).await);
        }
    }
}

/// Removes the images that no pod uses, and all unfinished ones that are not being pulled: they go before any pod does.
pub(crate) async fn reclaim(context: &Context) {
    report(collect_all(context).await);
}

async fn collect_all(context: &Context) -> Result<u64, Error> {
    let needed = needed(context).await;
    let discarded = context.images.discard_unfinished(Duration::ZERO).await;
    let collected = context.images.collect(&needed).await;
    Ok(discarded? + collected?)
}

async fn collect_oldest(context: &Context, policy: Policy) -> Result<u64, Error> {
    let dir = context.config.dir.clone();
    let is_enough = move || !is_above(&amounts(&dir), policy.low);

    let discarded = context.images.discard_unfinished(UNFINISHED_WHEN_SHORT).await;
    let collected = context.images.collect_oldest(&needed(context).await, policy.min_age, is_enough).await;
    Ok(discarded? + collected?)
}

fn report(freed: Result<u64, Error>) {
    match freed {
        Ok(0) => {}
        Ok(bytes) => tracing::info!(bytes, "the disk is nearly full: unused images were removed"),
        Err(error) => tracing::warn!(%error, "cannot remove unused images"),
    }
}

/// The images in use, and those that pods will start with. Right after a boot only the checkpoint knows the pods, and may lack their statuses.
async fn needed(context: &Context) -> HashSet<String> {
    let recalled = context.checkpoint.pods().await;
    let entries = context.table.all();
    let unknown = recalled.iter().filter(|pod| context.table.by_uid(crate::pod::uid(pod)).is_none());
    let unfinished = entries.iter().filter(|entry| !entry.is_finished()).map(|entry| -> &Pod { &entry.pod });
    let pods = Vec::from_iter(unknown.chain(unfinished));

    let specs = pods.iter().filter_map(|pod| pod.spec.as_ref());
    let containers = specs.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let references = containers.filter_map(|container| Reference::parse(container.image.as_deref()?).ok());
    let names: HashSet<String> = references.map(|reference| reference.to_string()).collect();

    let mut ids = in_use(context);
    ids.extend(pods.into_iter().flat_map(images_of));
    ids.extend(context.images.list().iter().filter(|it| names.contains(&it.reference)).map(|it| it.id.clone()));
    ids
}

/// The images of containers and of volumes.
fn in_use(context: &Context) -> HashSet<String> {
    let mut ids = HashSet::new();
    for sandbox in context.runtime.pods() {
        ids.extend(mounted_images(&context.config.pod_dir(&sandbox.spec.uid)));
        ids.extend(sandbox.containers.into_iter().map(|record| record.image_id));
    }
    // A pod that waits for a master after a reboot has no sandbox.
    for entry in context.table.all().iter().filter(|entry| !entry.is_finished()) {
        ids.extend(images_of(&entry.pod));
    }
    ids
}

fn images_of(pod: &Pod) -> impl Iterator<Item = String> {
    let lists = pod.status.iter().flat_map(|it| [&it.container_statuses, &it.init_container_statuses]);
    lists.flatten().flatten().map(|container| container.image_id.clone())
}

fn amounts(state_dir: &Path) -> Amounts {
    trash::count_as_free(state_dir, capacity::amounts(state_dir))
}

fn is_above(amounts: &Amounts, percent: u8) -> bool {
    let used = amounts.storage.saturating_sub(amounts.storage_available);
    i128::from(used) * 100 > i128::from(amounts.storage) * i128::from(percent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_threshold_is_exceeded_only_above_its_percentage() {
        let of = |available| Amounts { storage: 1050, storage_available: available, ..Amounts::default() };
        assert!(!is_above(&of(158), 85));
        assert!(is_above(&of(157), 85));
        assert!(!is_above(&of(0), 100));
    }

    #[test]
    fn the_low_threshold_follows_the_high_one_and_must_be_below_it() {
        let thresholds = |high, low| {
            let mut options = crate::Options::default().images;
            options.image_gc_high_threshold = high;
            options.image_gc_low_threshold = low;
            Policy::of(&options).map(|policy| (policy.high, policy.low)).ok()
        };
        assert_eq!(thresholds(85, None), Some((85, 80)));
        assert_eq!(thresholds(60, None), Some((60, 55)));
        assert_eq!(thresholds(60, Some(10)), Some((60, 10)));
        assert_eq!(thresholds(60, Some(60)), None);
    }
}
