//! One scheduling cycle: given a pod and a snapshot, returns a node or the reasons why none fits.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::Profile;
use crate::facts::{AffinityTerm, PodInfo, affinity_terms};
use crate::plugin::{Candidate, Reason};
use crate::plugins::dynamic_resources::DeviceClaims;
use crate::plugins::volume_binding::Claims;
use crate::plugins::volume_restrictions::Restrictions;
use crate::plugins::{Plugin, inter_pod_affinity, node_affinity};
use crate::rejection::{self, Rejection};
use crate::snapshot::{NodeRef, Snapshot, Tally};
use crate::spread::Spread;

mod filter;
mod score;

/// In a cluster with fewer nodes all are scored.
const FEASIBLE_MIN: usize = 100;

/// Where the pod goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The node.
    pub node: Box<str>,
    /// How it scored.
    pub score: i64,
    /// How many feasible nodes were compared.
    pub feasible: usize,
}

/// Why it goes nowhere.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Unschedulable {
    /// How many nodes there are.
    pub nodes: usize,
    /// How many nodes were refused for each reason.
    pub reasons: BTreeMap<Reason, usize>,
    /// The plugins that refused.
    pub plugins: BTreeSet<&'static str>,
}

/// The sentence of the FailedScheduling Event, as upstream writes it.
impl std::fmt::Display for Unschedulable {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let clauses = self.reasons.iter().map(|(reason, count)| format!("{count} {reason}"));
        formatter.write_str(&rejection::message(self.nodes, clauses.collect()))
    }
}

impl Unschedulable {
    pub(crate) fn among(nodes: usize) -> Self {
        Self { nodes, reasons: BTreeMap::new(), plugins: BTreeSet::new() }
    }

    /// Counts the reasons of one node.
    pub(crate) fn count(&mut self, reasons: Vec<Reason>) {
        for reason in reasons {
            *self.reasons.entry(reason).or_default() += 1;
        }
    }
}

/// Filters and scores all nodes with the default plugins, and chooses one. Of equal nodes `seed` chooses, so that a
/// burst of pods does not pile up on the first.
pub fn schedule(pod: &Candidate<'_>, snapshot: &Snapshot, seed: u64) -> Result<Decision, Unschedulable> {
    let info = PodInfo { terms: affinity_terms(&pod.placed.namespace, pod.spec), ..PodInfo::bare(pod.placed.clone()) };
    let profile = Profile { percentage_of_nodes_to_score: 100, ..Profile::default() };
    Attempt::new(pod, &info, snapshot, &profile).decide(seed).map_err(|failure| failure.why)
}

/// A cycle under a profile, with what its plugins prepare once for all nodes.
pub(crate) struct Attempt<'a> {
    pub(crate) candidate: &'a Candidate<'a>,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) spread: Spread,
    pub(crate) pod: &'a PodInfo,
    pub(crate) profile: &'a Profile,
    /// The terms of placed pods that select the pod.
    placed_terms: Vec<(&'a AffinityTerm, Tally)>,
    affinity: inter_pod_affinity::Required<'a>,
    pub(crate) claims: Claims<'a>,
    restrictions: Restrictions<'a>,
    /// `None` if the pod needs no ResourceClaim, or the profile allocates none.
    pub(crate) devices: Option<Box<DeviceClaims<'a>>>,
}

/// A cycle that found no node.
pub(crate) struct Failure<'a> {
    pub(crate) why: Unschedulable,
    /// What is wrong with the pod itself, whatever the node.
    blocked: Option<Reason>,
    /// The nodes on which removing pods may help.
    pub(crate) resolvable: Vec<NodeRef<'a>>,
}

impl Failure<'_> {
    pub(crate) fn message(&self) -> String {
        match &self.blocked {
            Some(why) => rejection::message(self.why.nodes, vec![why.to_string()]),
            None => self.why.to_string(),
        }
    }
}

impl<'a> Attempt<'a> {
    pub(crate) fn new(
        candidate: &'a Candidate<'a>,
        pod: &'a PodInfo,
        snapshot: &'a Snapshot,
        profile: &'a Profile,
    ) -> Self {
        let spread =
            Spread::new(pod, candidate.spec, snapshot, &profile.default_constraints, profile.built_in_constraints);
        let placed_terms = snapshot.terms_selecting(&pod.placed);
        let affinity = inter_pod_affinity::Required::new(pod, snapshot, &placed_terms);
        let (claims, restrictions) =
            (Claims::new(candidate.uid, pod, &snapshot.storage), Restrictions::new(pod, snapshot));
        let devices = DeviceClaims::new(candidate, pod, &snapshot.devices)
            .filter(|_| profile.filters.contains(&Plugin::DynamicResources));
        Self { candidate, snapshot, spread, pod, profile, placed_terms, affinity, claims, restrictions, devices }
    }

    pub(crate) fn decide(&self, seed: u64) -> Result<Decision, Failure<'a>> {
        let feasible = self.feasible(seed)?;
        let scores = self.scores(&feasible);
        let best = scores.iter().copied().max().unwrap_or_default();
        let ties = feasible.iter().zip(&scores).filter(|(_, score)| **score == best);
        let mut ties: Vec<&str> = ties.map(|(node, _)| &*node.facts.name).collect();
        let chosen = usize::try_from(seed % u64::try_from(ties.len()).unwrap_or(1)).unwrap_or_default();
        let node = (*ties.select_nth_unstable(chosen).1).into();
        Ok(Decision { node, score: best, feasible: feasible.len() })
    }

    /// Nodes that may take the pod: at least one, and no more than the profile wants scored.
    pub(crate) fn feasible(&self, seed: u64) -> Result<Vec<NodeRef<'a>>, Failure<'a>> {
        let snapshot = self.snapshot;
        let all = snapshot.nodes.usable();
        let mut failure = Failure { why: Unschedulable::among(all), blocked: None, resolvable: Vec::new() };
        if self.claims.blocked.is_some() && self.profile.filters.contains(&Plugin::VolumeBinding) {
            failure.blocked.clone_from(&self.claims.blocked);
            failure.why.plugins.insert(Plugin::VolumeBinding.name());
            return Err(failure);
        }
        self.check_devices(all)?;
        let usable = |name: &str| snapshot.nodes.named(name).filter(|node| !node.facts.deleting);
        let nominated = snapshot.nomination(self.candidate.uid).and_then(usable);
        if let Some(node) = nominated.filter(|node| self.refusal(*node).is_none()) {
            return Ok(vec![node]);
        }
        let by_affinity = self.profile.filters.contains(&Plugin::NodeAffinity);
        let feasible = match node_affinity::named_nodes(self.candidate.spec).filter(|_| by_affinity) {
            None => self.search(snapshot.nodes.sample(seed), &mut failure),
            Some(names) => {
                failure.blocked = names.is_empty().then(|| Rejection::NodeAffinityConflict.into());
                let named: Vec<_> = names.into_iter().filter_map(usable).collect();
                if named.len() < all {
                    failure.why.reasons.insert(Rejection::NotNamedByAffinity.into(), all - named.len());
                    failure.why.plugins.insert(Plugin::NodeAffinity.name());
                }
                self.search(named.into_iter(), &mut failure)
            }
        };
        self.check_devices(all)?;
        if feasible.is_empty() { Err(failure) } else { Ok(feasible) }
    }

    /// Fails if something is wrong with the pod's ResourceClaims.
    fn check_devices(&self, nodes: usize) -> Result<(), Failure<'a>> {
        let Some(reason) = self.devices.as_ref().and_then(|devices| devices.blocked()) else { return Ok(()) };
        let mut why = Unschedulable::among(nodes);
        why.plugins.insert(Plugin::DynamicResources.name());
        Err(Failure { why, blocked: Some(reason), resolvable: Vec::new() })
    }

    fn search(&self, nodes: impl Iterator<Item = NodeRef<'a>>, failure: &mut Failure<'a>) -> Vec<NodeRef<'a>> {
        let enough = nodes_to_score(failure.why.nodes, self.profile.percentage_of_nodes_to_score);
        let mut feasible = Vec::new();
        for node in nodes {
            match self.refusal(node) {
                None => feasible.push(node),
                // The reasons matter only if no node is found.
                Some((plugin, refusal)) if feasible.is_empty() => {
                    failure.why.plugins.insert(plugin.name());
                    failure.why.count(refusal.reasons);
                    failure.resolvable.extend(refusal.resolvable.then_some(node));
                }
                Some(_) => {}
            }
            if feasible.len() >= enough {
                break;
            }
        }
        feasible
    }
}

/// With a percentage of 0 the share falls from 50 % to 5 % as the cluster grows, as in Kubernetes.
fn nodes_to_score(nodes: usize, percentage: usize) -> usize {
    let percentage = if percentage == 0 { 50_usize.saturating_sub(nodes / 125).max(5) } else { percentage };
    (nodes * percentage / 100).max(FEASIBLE_MIN)
}

#[cfg(test)]
mod tests;
