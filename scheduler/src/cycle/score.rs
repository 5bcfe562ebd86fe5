//! Runs a profile's scoring plugins on the feasible nodes.

use super::Attempt;
use crate::plugin::{Target, normalize};
use crate::plugins::{
    Plugin, balanced_allocation, image_locality, inter_pod_affinity, node_affinity, taint_toleration,
};
use crate::snapshot::NodeRef;

impl Attempt<'_> {
    /// For each node, the weighted sum of its scores.
    pub(crate) fn scores(&self, nodes: &[NodeRef<'_>]) -> Vec<i64> {
        let mut totals = vec![0; nodes.len()];
        if nodes.len() < 2 {
            return totals;
        }
        for (plugin, weight) in &self.profile.scores {
            for (total, score) in totals.iter_mut().zip(self.score(*plugin, nodes).unwrap_or_default()) {
                *total += score * weight;
            }
        }
        totals
    }

    /// One plugin's scores, from 0 to 100; `None` if it has nothing to say about this pod.
    fn score(&self, plugin: Plugin, nodes: &[NodeRef<'_>]) -> Option<Vec<i64>> {
        let Self { candidate, snapshot, spread, pod, profile, placed_terms, .. } = self;
        let (facts, spec) = (&pod.placed.facts, candidate.spec);
        let targets = nodes.iter().copied().map(Target::of);
        match plugin {
            Plugin::TaintToleration => {
                let mut scores: Vec<i64> =
                    targets.map(|target| taint_toleration::untolerated(spec, target.facts)).collect();
                normalize(&mut scores, true);
                Some(scores)
            }
            Plugin::NodeAffinity => {
                let (own, added) = (node_affinity::of(spec), profile.added_affinity.as_ref());
                own.or(added)?;
                let sum = |node| node_affinity::preference(own, node) + node_affinity::preference(added, node);
                let mut scores: Vec<i64> = targets.map(|target| sum(target.facts)).collect();
                normalize(&mut scores, false);
                Some(scores)
            }
            Plugin::NodeResourcesFit => Some(targets.map(|target| profile.fit.score(facts, target)).collect()),
            Plugin::NodeResourcesBalancedAllocation => balanced_allocation::applies(&profile.balanced, facts)
                .then(|| targets.map(|target| balanced_allocation::score(&profile.balanced, facts, target)).collect()),
            Plugin::VolumeBinding => (!pod.volumes.claims.is_empty())
                .then(|| targets.map(|target| self.claims.score(target.facts)).collect()),
            Plugin::PodTopologySpread => spread.score(nodes),
            Plugin::InterPodAffinity => {
                inter_pod_affinity::score(pod, snapshot, placed_terms, profile.pod_affinity, nodes)
            }
            Plugin::ImageLocality => image_locality::score(spec, snapshot, nodes),
            Plugin::DynamicResources => self.devices.as_ref().map(|devices| devices.score(nodes)),
            _ => None,
        }
    }
}
