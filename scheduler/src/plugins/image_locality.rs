//! ImageLocality: prefers nodes that already have a pod's images. An image that few nodes have counts for less, so that
//! its pods do not all land on those nodes.

use k8s_openapi::api::core::v1::PodSpec;

use crate::plugin::SCORE_MAX;
use crate::snapshot::{NodeRef, Snapshot};

/// Images below this size in all score nothing.
const BYTES_MIN: i64 = 23 << 20;
/// For each image, the size that gives the full score.
const BYTES_MAX: i64 = 1000 << 20;

/// The scores of the nodes; `None` if no node has any of the images.
pub(crate) fn score(spec: &PodSpec, snapshot: &Snapshot, nodes: &[NodeRef<'_>]) -> Option<Vec<i64>> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let of_containers = containers.map(|container| container.image.as_deref().unwrap_or_default());
    let of_volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
    let names: Vec<&str> = of_containers.chain(of_volumes).collect();
    let present: Vec<_> = names.iter().filter_map(|name| snapshot.image(&with_tag(name))).collect();
    if present.is_empty() {
        return None;
    }
    let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let (all_nodes, most) = (number(snapshot.nodes.usable().max(1)), BYTES_MAX * number(names.len()));
    let score = |node: &NodeRef<'_>| {
        let scaled = present
            .iter()
            .filter_map(|sizes| sizes.get(&node.slot).map(|size| size.saturating_mul(number(sizes.len())) / all_nodes));
        SCORE_MAX * (scaled.fold(0, i64::saturating_add).clamp(BYTES_MIN, most) - BYTES_MIN) / (most - BYTES_MIN)
    };
    Some(nodes.iter().map(score).collect())
}

fn with_tag(image: &str) -> String {
    if image.rfind(':') > image.rfind('/') { image.to_owned() } else { format!("{image}:latest") }
}
