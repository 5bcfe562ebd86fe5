//! InterPodAffinity: required and preferred pod affinity and anti-affinity.
//!
//! The terms of placed pods apply to a new pod too: their anti-affinity keeps it away, and their other terms rank nodes.

use crate::facts::{AffinityTerm, PodInfo, TermKind};
use crate::plugin::{Refusal, SCORE_MAX};
use crate::rejection::Rejection;
use crate::snapshot::{NodeRef, Query, Scope, Snapshot, Tally};

/// The plugin's arguments.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Scoring {
    pub(crate) hard_pod_affinity_weight: i64,
    pub(crate) ignore_preferred_terms_of_existing_pods: bool,
}

/// The counts that decide where a pod may run.
pub(crate) struct Required<'a> {
    pod: &'a PodInfo,
    snapshot: &'a Snapshot,
    /// For each term, the pods that match all terms.
    affinity: Vec<(Query, Tally)>,
    anti_affinity: Vec<(Query, Tally)>,
    /// The placed pods whose anti-affinity selects the pod.
    repelling: Vec<Tally>,
    self_affine: bool,
}

/// How the counts in one node's domains differ when pods are added to the node or removed from it.
#[derive(Clone, Default)]
pub(crate) struct Delta {
    affinity: i64,
    anti_affinity: i64,
    repelling: i64,
}

impl<'a> Required<'a> {
    pub(crate) fn new(pod: &'a PodInfo, snapshot: &'a Snapshot, placed_terms: &[(&AffinityTerm, Tally)]) -> Self {
        let count = |query: Query| {
            let tally = snapshot.tally(&query);
            (query, tally)
        };
        let all: Vec<_> = pod.terms_of(TermKind::Affinity).map(|term| term.selector.clone()).collect();
        let affinity = pod.terms_of(TermKind::Affinity).map(|term| Query { selectors: all.clone(), ..query(term) });
        let repelling = placed_terms.iter().filter(|(term, _)| term.kind == TermKind::AntiAffinity);
        Self {
            pod,
            snapshot,
            affinity: affinity.map(count).collect(),
            anti_affinity: pod.terms_of(TermKind::AntiAffinity).map(query).map(count).collect(),
            repelling: repelling.map(|(_, tally)| tally.clone()).collect(),
            self_affine: all.iter().all(|selector| selector.matches(&pod.placed, snapshot.namespaces())),
        }
    }

    /// Notes that `other` is added to the node (`change` is 1) or removed from it (-1).
    pub(crate) fn adjust(&self, delta: &mut Delta, node: NodeRef<'_>, other: &PodInfo, change: i64) {
        let namespaces = self.snapshot.namespaces();
        if self.affinity.first().is_some_and(|(query, _)| query.selects(&other.placed, namespaces)) {
            delta.affinity += change;
        }
        for (query, tally) in &self.anti_affinity {
            if node.domain(tally.key).is_some() && query.selects(&other.placed, namespaces) {
                delta.anti_affinity += change;
            }
        }
        for term in other.terms_of(TermKind::AntiAffinity) {
            if node.facts.labels.contains_key(&*term.topology_key)
                && term.selector.matches(&self.pod.placed, namespaces)
            {
                delta.repelling += change;
            }
        }
    }

    pub(crate) fn filter(&self, node: NodeRef<'_>, delta: &Delta) -> Option<Refusal> {
        if !self.affinity_holds(node, delta.affinity) {
            return Some(Refusal::lasting(Rejection::PodAffinity));
        }
        if self.anti_affinity.iter().filter_map(|(_, tally)| tally.at(node)).sum::<i64>() + delta.anti_affinity > 0 {
            return Some(Refusal::resolvable(Rejection::PodAntiAffinity));
        }
        if self.repelling.iter().filter_map(|tally| tally.at(node)).sum::<i64>() + delta.repelling > 0 {
            return Some(Refusal::resolvable(Rejection::ExistingAntiAffinity));
        }
        None
    }

    fn affinity_holds(&self, node: NodeRef<'_>, delta: i64) -> bool {
        let (mut beside_all, mut none_anywhere) = (true, true);
        for (_, tally) in &self.affinity {
            let Some(here) = tally.at(node) else { return false };
            beside_all &= here + delta > 0;
            none_anywhere &= here + delta == 0 && tally.occupied() == usize::from(here > 0);
        }
        // The first pod of a group that wants to stay together has nobody to join.
        beside_all || (none_anywhere && self.self_affine)
    }
}

/// The scores of the nodes; `None` if no term applies.
pub(crate) fn score(
    pod: &PodInfo,
    snapshot: &Snapshot,
    placed_terms: &[(&AffinityTerm, Tally)],
    scoring: Scoring,
    nodes: &[NodeRef<'_>],
) -> Option<Vec<i64>> {
    let own = pod.terms.iter().filter_map(|term| match term.kind {
        TermKind::Preferred(weight) => Some((weight, snapshot.tally(&query(term)))),
        _ => None,
    });
    let mut weighted: Vec<(i64, Tally)> = own.collect();
    if weighted.is_empty() && scoring.ignore_preferred_terms_of_existing_pods {
        return None;
    }
    weighted.extend(placed_terms.iter().filter_map(|(term, tally)| match term.kind {
        TermKind::Preferred(weight) => Some((weight, tally.clone())),
        TermKind::Affinity => Some((scoring.hard_pod_affinity_weight, tally.clone())),
        TermKind::AntiAffinity => None,
    }));
    if weighted.is_empty() {
        return None;
    }
    let sum = |node| weighted.iter().map(|(weight, tally)| weight * tally.at(node).unwrap_or_default()).sum();
    let sums: Vec<i64> = nodes.iter().copied().map(sum).collect();
    let (least, most) = (*sums.iter().min()?, *sums.iter().max()?);
    (most > least).then(|| sums.iter().map(|sum| SCORE_MAX * (sum - least) / (most - least)).collect())
}

fn query(term: &AffinityTerm) -> Query {
    let scope = Scope { key: term.topology_key.clone(), ..Scope::default() };
    Query { selectors: vec![term.selector.clone()], with_terminating: true, scope }
}
