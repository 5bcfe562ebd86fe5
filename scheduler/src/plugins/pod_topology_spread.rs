//! PodTopologySpread: spreads pods over zones, hosts or other topology domains.
//!
//! `DoNotSchedule` refuses nodes that would make the difference too large; `ScheduleAnyway` ranks them. A pod without
//! constraints gets the profile's defaults, among the pods of its Services and its controller.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Affinity, PodSpec, TopologySpreadConstraint};
use serde_json::json;

use crate::config::Profile;
use crate::facts::PodInfo;
use crate::plugin::{Change, Cycle, Filter, Reason, Refusal, SCORE_MAX, Score, Target};
use crate::selectors::{Described, PodSelector, Selector, equals, label};
use crate::snapshot::{Counts, NodeRef, Query, Scope, Snapshot, Symbol, Tally};

pub(crate) const HOST: &str = "kubernetes.io/hostname";
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";
/// Weights are in this fraction of one.
const UNIT: i64 = 1 << 16;
/// The raw score of a node that lacks a label.
const IGNORED: i64 = -1;

/// See the module's documentation.
pub struct PodTopologySpread;

/// The constraints of a pod, with how many matching pods each domain has.
#[derive(Default)]
pub struct Spread {
    hard: Vec<Hard>,
    soft: Vec<Counted>,
    /// The constraints are the built-in ones, which also apply to nodes that lack one of their labels.
    built_in: bool,
}

struct Counted {
    query: Query,
    tally: Tally,
    max_skew: i64,
}

struct Hard {
    counted: Counted,
    /// The pod itself counts wherever it goes.
    counts_itself: bool,
    /// The lowest two counts of any domain.
    lowest: (i64, i64),
}

/// For each hard constraint, how the count in one node's domain differs when pods are added to the node or removed.
#[derive(Clone, Default)]
pub(crate) struct Delta(Vec<i64>);

impl Spread {
    pub(crate) fn new(pod: &PodInfo, spec: &PodSpec, snapshot: &Snapshot, profile: &Profile) -> Self {
        let own = spec.topology_spread_constraints.as_deref().unwrap_or_default();
        let (constraints, default) = if own.is_empty() {
            let Some(selector) = default_selector(pod, snapshot) else { return Self::default() };
            (profile.default_constraints.as_slice(), Some(selector))
        } else {
            (own, None)
        };
        let mut spread = Self { built_in: own.is_empty() && profile.built_in_constraints, ..Self::default() };
        for constraint in constraints {
            let selector = default.clone().unwrap_or_else(|| selector(constraint, pod));
            let counts_itself = selector.may_match(&pod.placed);
            let alike = constraints.iter().filter(|other| other.when_unsatisfiable == constraint.when_unsatisfiable);
            let required_keys = alike.filter(|_| !spread.built_in).map(|other| other.topology_key.as_str().into());
            let scope = Scope { required_keys: required_keys.collect(), ..scope(constraint, spec) };
            // As in Kubernetes, an empty selector counts no placed pod.
            let empty = default.is_none() && selector.labels.as_ref().is_some_and(|all| all.value.is_everything());
            let selector = if empty { PodSelector { labels: None, ..selector } } else { selector };
            let query = Query { selectors: vec![selector], with_terminating: false, scope };
            let counted = Counted { tally: snapshot.tally(&query), query, max_skew: constraint.max_skew.into() };
            if constraint.when_unsatisfiable == "DoNotSchedule" {
                let domains = snapshot.domains(&counted.query.scope);
                let enough = usize::try_from(constraint.min_domains.unwrap_or(1)).is_ok_and(|least| domains >= least);
                let lowest = if enough { counted.tally.lowest(domains) } else { (0, 0) };
                spread.hard.push(Hard { counted, counts_itself, lowest });
            } else {
                spread.soft.push(counted);
            }
        }
        spread
    }

    /// The selectors of the hard constraints.
    pub(crate) fn selectors(&self) -> impl Iterator<Item = &PodSelector> {
        self.hard.iter().flat_map(|hard| &hard.counted.query.selectors)
    }

    /// Notes that `other` is added to the node (`change` is 1) or removed from it (-1).
    pub(crate) fn adjust(
        &self,
        delta: &mut Delta,
        snapshot: &Snapshot,
        node: NodeRef<'_>,
        other: &PodInfo,
        change: i64,
    ) {
        delta.0.resize(self.hard.len(), 0);
        for (Hard { counted: Counted { query, .. }, .. }, delta) in self.hard.iter().zip(&mut delta.0) {
            if query.selects(&other.placed, snapshot.namespaces())
                && query.scope.domain(node, &snapshot.nodes).is_some()
            {
                *delta += change;
            }
        }
    }

    pub(crate) fn filter(&self, node: NodeRef<'_>, delta: &Delta) -> Option<Refusal> {
        for (index, Hard { counted, counts_itself, lowest: (first, second) }) in self.hard.iter().enumerate() {
            let Some(before) = counted.tally.at(node) else {
                let text = "node(s) didn't match pod topology spread constraints (missing required label)";
                return Some(Refusal::lasting(text));
            };
            let here = before + delta.0.get(index).copied().unwrap_or_default();
            let elsewhere = if before == *first { *second } else { *first };
            if here + i64::from(*counts_itself) - here.min(elsewhere) > counted.max_skew {
                return Some(Refusal::resolvable("node(s) didn't match pod topology spread constraints"));
            }
        }
        None
    }

    /// The scores of the nodes; `None` without soft constraints.
    pub(crate) fn score(&self, nodes: &[NodeRef<'_>]) -> Option<Vec<i64>> {
        if self.soft.is_empty() {
            return None;
        }
        let weights = self.weights(nodes);
        let mut scores: Vec<i64> = nodes.iter().map(|node| self.crowding(*node, &weights)).collect();
        normalize(&mut scores);
        Some(scores)
    }

    fn ranks(&self, node: NodeRef<'_>) -> bool {
        self.built_in || self.soft.iter().all(|counted| node.domain(counted.tally.key).is_some())
    }

    /// A constraint with more domains counts more.
    fn weights(&self, nodes: &[NodeRef<'_>]) -> Vec<i64> {
        let ranked = || nodes.iter().filter(|node| self.ranks(**node));
        let domains = |counted: &Counted| {
            if *counted.query.scope.key == *HOST {
                return ranked().count();
            }
            let mut seen = Counts::default();
            ranked().for_each(|node| seen.add(node.domain(counted.tally.key).unwrap_or(Symbol::MAX), 1));
            seen.domains()
        };
        self.soft.iter().map(|counted| logarithm(domains(counted) + 2)).collect()
    }

    /// The weighted number of matching pods in the node's domains.
    fn crowding(&self, node: NodeRef<'_>, weights: &[i64]) -> i64 {
        if !self.ranks(node) {
            return IGNORED;
        }
        let parts = self.soft.iter().zip(weights);
        let parts = parts
            .filter_map(|(counted, weight)| Some(counted.tally.at(node)? * weight + (counted.max_skew - 1) * UNIT));
        (parts.sum::<i64>() + UNIT / 2) / UNIT
    }
}

fn selector(constraint: &TopologySpreadConstraint, pod: &PodInfo) -> PodSelector {
    let labels = constraint.label_selector.as_ref().and_then(Selector::parse).map(|selector| {
        let keys = constraint.match_label_keys.iter().flatten();
        let same = keys.filter_map(|key| Some(equals(key, label(&pod.placed.labels, key)?)));
        Selector::new(selector.value.requirements().iter().cloned().chain(same))
    });
    PodSelector::in_namespace(&pod.placed.namespace, labels)
}

/// The pods that share the pod's controller and all of its Services; `None` if it has neither.
fn default_selector(pod: &PodInfo, snapshot: &Snapshot) -> Option<PodSelector> {
    let services = snapshot.services_of(&pod.placed);
    let labels = Selector::new(services.flat_map(|selector| selector.value.requirements()).cloned());
    let owner = pod.placed.facts.owner.clone().filter(|_| pod.replica);
    (owner.is_some() || !labels.value.is_everything())
        .then(|| PodSelector { owner, ..PodSelector::in_namespace(&pod.placed.namespace, Some(labels)) })
}

/// By default the nodes that the pod's affinity allows count, whatever their taints.
fn scope(constraint: &TopologySpreadConstraint, spec: &PodSpec) -> Scope {
    let mut scope = Scope { key: constraint.topology_key.as_str().into(), ..Scope::default() };
    let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let restricted = node_affinity.is_some() || spec.node_selector.is_some();
    if restricted && constraint.node_affinity_policy.as_deref() != Some("Ignore") {
        let affinity = Some(Affinity { node_affinity: node_affinity.cloned(), ..Affinity::default() });
        let part = PodSpec { node_selector: spec.node_selector.clone(), affinity, ..PodSpec::default() };
        let text = json!([spec.node_selector, node_affinity]).to_string().into();
        scope.selected_by = Some(Described { text, value: Arc::new(part) });
    }
    if constraint.node_taints_policy.as_deref() == Some("Honor") {
        let part = PodSpec { tolerations: spec.tolerations.clone(), ..PodSpec::default() };
        scope.tolerated_by =
            Some(Described { text: json!(spec.tolerations).to_string().into(), value: Arc::new(part) });
    }
    scope
}

/// The least crowded node gets 100.
fn normalize(scores: &mut [i64]) {
    let ranked = scores.iter().copied().filter(|score| *score != IGNORED);
    let (least, most) = (ranked.clone().min().unwrap_or_default(), ranked.max().unwrap_or_default());
    for score in scores {
        *score = match *score {
            IGNORED => 0,
            _ if most == 0 => SCORE_MAX,
            crowding => SCORE_MAX * (most + least - crowding) / most,
        };
    }
}

impl Filter for PodTopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn filter(&self, cycle: &Cycle<'_>, target: Target<'_>) -> Vec<Reason> {
        let node = cycle.snapshot.nodes.named(&target.facts.name);
        let refusal = node.and_then(|node| cycle.spread.filter(node, &Delta::default()));
        refusal.map(|refusal| refusal.reasons).unwrap_or_default()
    }

    fn wakes_on(&self, change: Change) -> bool {
        change != Change::NodeAllocatable
    }
}

impl Score for PodTopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn weight(&self) -> i64 {
        2
    }

    /// The weighted number of matching pods around; -1 if the node lacks a label.
    fn score(&self, cycle: &Cycle<'_>, target: Target<'_>) -> i64 {
        let nodes = &cycle.snapshot.nodes;
        let Some(node) = nodes.named(&target.facts.name).filter(|_| !cycle.spread.soft.is_empty()) else { return 0 };
        cycle.spread.crowding(node, &cycle.spread.weights(&nodes.iter().collect::<Vec<_>>()))
    }

    fn normalize(&self, cycle: &Cycle<'_>, scores: &mut [i64]) {
        if cycle.spread.soft.is_empty() { scores.fill(0) } else { normalize(scores) }
    }
}

/// The natural logarithm in [`UNIT`]s, in integers, so that it is the same on every machine.
fn logarithm(number: usize) -> i64 {
    let number = u64::try_from(number).unwrap_or(u64::MAX).max(1);
    // ln n = log2 n * ln 2; each squaring gives one fractional bit of log2 n.
    let mut log2 = i64::from(number.ilog2()) * UNIT;
    let mut rest = (u128::from(number) << 32) >> number.ilog2();
    for bit in (0..UNIT.ilog2()).rev() {
        rest = (rest * rest) >> 32;
        if rest >= 2 << 32 {
            rest >>= 1;
            log2 += 1 << bit;
        }
    }
    log2 * 693_147 / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::{UNIT, logarithm};

    #[test]
    fn the_logarithm_is_right_to_a_thousandth() {
        for (number, expect) in [(1, 0), (2, 693), (3, 1098), (4, 1386), (10, 2302), (1000, 6907)] {
            assert_eq!(logarithm(number) * 1000 / UNIT, expect, "{number}");
        }
    }
}
