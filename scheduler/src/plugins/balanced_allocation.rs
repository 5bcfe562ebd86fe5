//! NodeResourcesBalancedAllocation: prefers nodes whose balance of resource usage the pod improves most.

use crate::plugin::{SCORE_MAX, Target};
use crate::resources::Resource;
use crate::snapshot::PodFacts;

/// Shares are in millionths: integers give the same order of nodes on every machine.
const WHOLE: i64 = 1_000_000;

/// A pod that asks for none of the resources changes no balance, and is not scored.
pub(crate) fn applies(resources: &[Resource], pod: &PodFacts) -> bool {
    resources.iter().any(|resource| resource.of(&pod.requests) > 0)
}

/// From 50 to 100, and 75 if the pod leaves the node's balance as it is.
pub(crate) fn score(resources: &[Resource], pod: &PodFacts, target: Target<'_>) -> i64 {
    let before = balance(resources, pod, target, Moment::BeforePod);
    let after = balance(resources, pod, target, Moment::WithPod);
    SCORE_MAX / 2 + (SCORE_MAX / 2 + after - before) / 2
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Moment {
    BeforePod,
    WithPod,
}

/// 100 less the standard deviation of the requested shares, in percent.
pub(crate) fn balance(resources: &[Resource], pod: &PodFacts, target: Target<'_>, moment: Moment) -> i64 {
    let (mut count, mut sum, mut squares) = (0, 0, 0);
    for resource in resources {
        let (wanted, all) = (resource.of(&pod.requests), resource.of(&target.facts.allocatable));
        if resource.is_scored(wanted, all) {
            let added = if moment == Moment::WithPod { wanted } else { 0 };
            let share = share(resource.of(&target.info.requested).saturating_add(added), all, WHOLE);
            (count, sum, squares) = (count + 1, sum + share, squares + share * share);
        }
    }
    let deviation = if count < 2 { 0 } else { (count * squares - sum * sum).isqrt() / count };
    (WHOLE - deviation) * SCORE_MAX / WHOLE
}

/// `part / all` on a scale from 0 to `scale`, without overflow.
pub(super) fn share(part: i64, all: i64, scale: i64) -> i64 {
    let part = part.clamp(0, all);
    part.checked_mul(scale).map_or_else(|| (part / (all / scale)).min(scale), |scaled| scaled / all)
}
