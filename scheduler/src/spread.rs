//! The topology spread constraints of one pod, counted once for a cycle. The plugin PodTopologySpread judges nodes by them.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Affinity, PodSpec, TopologySpreadConstraint};
use serde_json::json;

use crate::facts::PodInfo;
use crate::selectors::{Described, PodSelector, Selector, equals, label};
use crate::snapshot::{NodeRef, Query, Scope, Snapshot, Tally};

/// The constraints of a pod, with how many matching pods each domain has.
#[derive(Default)]
pub(crate) struct Spread {
    pub(crate) hard: Vec<Hard>,
    pub(crate) soft: Vec<Counted>,
    /// The constraints are the built-in ones, which also apply to nodes that lack one of their labels.
    pub(crate) built_in: bool,
}

pub(crate) struct Counted {
    pub(crate) query: Query,
    pub(crate) tally: Tally,
    pub(crate) max_skew: i64,
}

pub(crate) struct Hard {
    pub(crate) counted: Counted,
    /// The pod itself counts wherever it goes.
    pub(crate) counts_itself: bool,
    /// The lowest two counts of any domain.
    pub(crate) lowest: (i64, i64),
}

/// For each hard constraint, how the count in one node's domain differs when pods are added to the node or removed.
#[derive(Clone, Default)]
pub(crate) struct Delta(pub(crate) Vec<i64>);

impl Spread {
    /// `defaults` apply to a pod without constraints of its own; `built_in` if the profile has not replaced them.
    pub(crate) fn new(
        pod: &PodInfo,
        spec: &PodSpec,
        snapshot: &Snapshot,
        defaults: &[TopologySpreadConstraint],
        built_in: bool,
    ) -> Self {
        let own = spec.topology_spread_constraints.as_deref().unwrap_or_default();
        let (constraints, default) = if own.is_empty() {
            let Some(selector) = default_selector(pod, snapshot) else { return Self::default() };
            (defaults, Some(selector))
        } else {
            (own, None)
        };
        let mut spread = Self { built_in: own.is_empty() && built_in, ..Self::default() };
        let mut shared = Scope::default();
        for constraint in constraints {
            let selector = default.clone().unwrap_or_else(|| selector(constraint, pod));
            let counts_itself = selector.may_match(&pod.placed);
            let alike = constraints.iter().filter(|other| other.when_unsatisfiable == constraint.when_unsatisfiable);
            let required_keys = alike.filter(|_| !spread.built_in).map(|other| other.topology_key.as_str().into());
            let scope = Scope { required_keys: required_keys.collect(), ..scope(constraint, spec, &mut shared) };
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

/// By default the nodes that the pod's affinity allows count, whatever their taints. The parts of the spec are copied once for
/// all constraints, into `shared`.
fn scope(constraint: &TopologySpreadConstraint, spec: &PodSpec, shared: &mut Scope) -> Scope {
    let mut scope = Scope { key: constraint.topology_key.as_str().into(), ..Scope::default() };
    let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let restricted = node_affinity.is_some() || spec.node_selector.is_some();
    if restricted && constraint.node_affinity_policy.as_deref() != Some("Ignore") {
        let copy = || {
            let affinity = Some(Affinity { node_affinity: node_affinity.cloned(), ..Affinity::default() });
            let part = PodSpec { node_selector: spec.node_selector.clone(), affinity, ..PodSpec::default() };
            let text = json!([spec.node_selector, node_affinity]).to_string().into();
            Described { text, value: Arc::new(part) }
        };
        scope.selected_by = Some(shared.selected_by.get_or_insert_with(copy).clone());
    }
    if constraint.node_taints_policy.as_deref() == Some("Honor") {
        let copy = || {
            let part = PodSpec { tolerations: spec.tolerations.clone(), ..PodSpec::default() };
            Described { text: json!(spec.tolerations).to_string().into(), value: Arc::new(part) }
        };
        scope.tolerated_by = Some(shared.tolerated_by.get_or_insert_with(copy).clone());
    }
    scope
}
