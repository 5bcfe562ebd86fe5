//! Evicts pods that exceed an `ephemeral-storage` limit or the `sizeLimit` of an `emptyDir`.

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use tokio::time::Instant;

use super::node_pressure::IMMEDIATELY;
use super::pressure::Signal;
use super::usage::{self, Usage};
use super::{Context, INTERVAL};
use crate::pod::table::Eviction;
use crate::{pod, volumes};

const RESOURCE: &str = "ephemeral-storage";
/// The pause after a round of scans is at least this many times its length, which bounds their share of one CPU.
const PAUSE_FACTOR: u32 = 4;

pub(super) async fn run(context: &Context) {
    let mut pause = INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        let begun = Instant::now();
        for pod in usage::evictable(&context.table) {
            if !has_limit(&pod) {
                continue;
            }
            // They are not counted, so a pod could otherwise keep what its ended containers have written.
            if let Err(error) = context.runtime.free_ended_layers(pod::uid(&pod)).await {
                tracing::debug!(pod = pod::uid(&pod), %error, "cannot free the layers of ended containers");
            }
            if let Some(message) =
                violation(&pod, &usage::measure(&context.config, &context.runtime, &pod, Signal::Disk).await)
            {
                context.table.evict(pod::uid(&pod), Eviction { message, grace: IMMEDIATELY, is_disruption: false });
            }
        }
        pause = INTERVAL.max(begun.elapsed() * PAUSE_FACTOR);
    }
}

fn has_limit(pod: &Pod) -> bool {
    usage::of_pod(pod, RESOURCE, usage::limit).is_some()
        || volumes::declared(pod).iter().any(|v| size_limit(v).is_some())
}

/// The limit of an `emptyDir` on disk. One in memory cannot grow past its limit.
fn size_limit(volume: &Volume) -> Option<Quantity> {
    let source = volume.empty_dir.as_ref().filter(|source| source.medium.as_deref().unwrap_or_default().is_empty())?;
    source.size_limit.as_ref()?.0.parse().ok().filter(|limit: &Quantity| limit.sign() > 0)
}

/// The kubelet's message for the first limit that is exceeded.
fn violation(pod: &Pod, usage: &Usage) -> Option<String> {
    let of_volume = |volume: &Volume| {
        let limit = size_limit(volume)?;
        (*usage.volumes.get(&volume.name)? > limit.value())
            .then(|| format!("Usage of EmptyDir volume \"{}\" exceeds the limit \"{limit}\". ", volume.name))
    };
    let of_pod = || {
        let limit = usage::of_pod(pod, RESOURCE, usage::limit)?;
        (usage.total > limit.value())
            .then(|| format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "))
    };
    let of_container = |container: &Container| {
        let limit = usage::limit(container.resources.as_ref(), RESOURCE)?;
        (*usage.containers.get(&container.name)? > limit.value())
            .then(|| format!("Container {} exceeded its local ephemeral storage limit \"{limit}\". ", container.name))
    };
    let mut containers = pod::containers(pod).iter().chain(pod::init_containers(pod));
    volumes::declared(pod).iter().find_map(of_volume).or_else(of_pod).or_else(|| containers.find_map(of_container))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn volumes_are_checked_first_then_the_pod_then_its_containers() {
        let limited = |name, limit| json!({ "name": name, "resources": { "limits": { RESOURCE: limit } } });
        let pod: Pod = serde_json::from_value(json!({ "spec": {
            "containers": [limited("a", "2Mi"), limited("b", "3Mi"), { "name": "free" }],
            "initContainers": [limited("init", "4Mi")],
            "volumes": [{ "name": "v", "emptyDir": { "sizeLimit": "1Mi" } }],
        } }))
        .unwrap();
        assert!(has_limit(&pod) && !has_limit(&Pod::default()));
        for (total, container, volume, expected) in [
            (5, 2, 1, None),
            (9, 3, 2, Some("Usage of EmptyDir volume \"v\" exceeds the limit \"1Mi\". ")),
            (6, 3, 1, Some("Pod ephemeral local storage usage exceeds the total limit of containers 5Mi. ")),
            (4, 3, 1, Some("Container a exceeded its local ephemeral storage limit \"2Mi\". ")),
        ] {
            let usage = Usage {
                total: total << 20,
                containers: [("a".to_owned(), container << 20)].into(),
                volumes: [("v".to_owned(), volume << 20)].into(),
            };
            assert_eq!(violation(&pod, &usage).as_deref(), expected);
        }
    }
}
