//! NodeResourcesFit: rejects nodes without room for the pod's requests, and scores the rest by the profile's strategy.

use super::balanced_allocation::share;
use crate::plugin::{Refusal, SCORE_MAX, Target};
use crate::rejection::Rejection;
use crate::resources::Resource;
use crate::snapshot::PodFacts;

/// The plugin's arguments.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Fit {
    /// Extended resources that are not checked.
    pub(crate) ignored: Vec<String>,
    /// The same by what precedes the slash.
    pub(crate) ignored_groups: Vec<String>,
    pub(crate) strategy: Strategy,
    pub(crate) weights: Vec<(Resource, i64)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Strategy {
    LeastAllocated,
    MostAllocated,
    /// Points of utilization and score, both from 0 to 100, joined by lines.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

impl Default for Fit {
    fn default() -> Self {
        let weights = vec![(Resource::Cpu, 1), (Resource::Memory, 1)];
        Self { ignored: Vec::new(), ignored_groups: Vec::new(), strategy: Strategy::LeastAllocated, weights }
    }
}

impl Fit {
    /// `by_claim` says which extended resources the pod gets by a ResourceClaim on this node.
    pub(crate) fn filter(
        &self,
        pod: &PodFacts,
        target: Target<'_>,
        by_claim: impl Fn(&str) -> bool,
    ) -> Option<Refusal> {
        let (wanted, all, taken) = (&pod.requests, &target.facts.allocatable, &target.info.requested);
        let mut refusal = Refusal { reasons: Vec::new(), resolvable: true };
        if i64::try_from(target.info.pods.len()).unwrap_or(i64::MAX) >= target.facts.pods_max {
            refusal.reasons.push(Rejection::TooManyPods.into());
        }
        let mut compare = |name: &str, wanted: i64, all: i64, taken: i64| {
            if wanted > 0 && wanted > all.saturating_sub(taken) {
                refusal.reasons.push(Rejection::Insufficient { resource: name }.into());
                refusal.resolvable &= wanted <= all;
            }
        };
        compare("cpu", wanted.milli_cpu, all.milli_cpu, taken.milli_cpu);
        compare("memory", wanted.memory, all.memory, taken.memory);
        compare("ephemeral-storage", wanted.ephemeral_storage, all.ephemeral_storage, taken.ephemeral_storage);
        for (name, amount) in wanted.others.iter().filter(|(name, _)| !self.ignores(name) && !by_claim(name)) {
            compare(name, *amount, all.other(name), taken.other(name));
        }
        (!refusal.reasons.is_empty()).then_some(refusal)
    }

    fn ignores(&self, name: &str) -> bool {
        name.split_once('/').is_some_and(|(group, _)| {
            self.ignored.iter().any(|ignored| ignored == name) || self.ignored_groups.iter().any(|known| known == group)
        })
    }

    /// The weighted mean of the resources' scores.
    pub(crate) fn score(&self, pod: &PodFacts, target: Target<'_>) -> i64 {
        let (mut total, mut weights) = (0, 0);
        let by_shape = matches!(self.strategy, Strategy::RequestedToCapacityRatio(_));
        for (resource, weight) in &self.weights {
            let (wanted, all) = (resource.of(&pod.assumed_use), resource.of(&target.facts.allocatable));
            if !resource.is_scored(wanted, all) {
                continue;
            }
            let used = resource.of(&target.info.used).saturating_add(wanted);
            let score = match &self.strategy {
                Strategy::LeastAllocated => share(all.saturating_sub(used), all, SCORE_MAX),
                Strategy::MostAllocated => share(used, all, SCORE_MAX),
                Strategy::RequestedToCapacityRatio(shape) => interpolate(shape, share(used, all, SCORE_MAX)),
            };
            // Kubernetes leaves a resource that scores zero out of this strategy's mean, and rounds that mean.
            if score > 0 || !by_shape {
                (total, weights) = (total + score * weight, weights + weight);
            }
        }
        (total + if by_shape { weights / 2 } else { 0 }).checked_div(weights).unwrap_or_default()
    }
}

fn interpolate(shape: &[(i64, i64)], utilization: i64) -> i64 {
    let next = shape.partition_point(|(point, _)| *point < utilization);
    match (shape[..next].last(), shape.get(next)) {
        (Some((x0, y0)), Some((x1, y1))) => y0 + (y1 - y0) * (utilization - x0) / (x1 - x0),
        (Some((_, score)), None) | (None, Some((_, score))) => *score,
        (None, None) => 0,
    }
}
