//! NodeAffinity: `nodeSelector`, and required and preferred node affinity.

use std::collections::BTreeSet;

use client::matching::{selects_node, term_matches};
use k8s_openapi::api::core::v1::{self as core, NodeSelectorTerm, PodSpec};

use crate::plugin::Refusal;
use crate::rejection::Rejection;
use crate::snapshot::NodeFacts;

/// Refuses a node that the pod's `nodeSelector` or required node affinity does not select.
pub(crate) fn filter(spec: &PodSpec, node: &NodeFacts) -> Option<Refusal> {
    (!selects_node(spec, &node.name, &node.labels)).then(|| Refusal::lasting(Rejection::NodeAffinity))
}

pub(crate) fn of(spec: &PodSpec) -> Option<&core::NodeAffinity> {
    spec.affinity.as_ref()?.node_affinity.as_ref()
}

/// The sum of the weights of the preferred terms that the node matches.
pub(crate) fn preference(affinity: Option<&core::NodeAffinity>, node: &NodeFacts) -> i64 {
    let terms =
        affinity.iter().flat_map(|all| all.preferred_during_scheduling_ignored_during_execution.iter().flatten());
    let matching = terms.filter(|term| term_matches(&term.preference, &node.name, &node.labels));
    matching.map(|term| i64::from(term.weight)).sum()
}

/// Checks the affinity that a profile adds to all of its pods.
pub(crate) fn filter_added(added: Option<&core::NodeAffinity>, node: &NodeFacts) -> Option<Refusal> {
    let terms = &added?.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms;
    let matches = terms.iter().any(|term| term_matches(term, &node.name, &node.labels));
    (!matches).then(|| Refusal::lasting(Rejection::AddedNodeAffinity))
}

/// The only nodes worth checking, if every required term names its nodes, as that of a DaemonSet's pod does.
pub(crate) fn named_nodes(spec: &PodSpec) -> Option<BTreeSet<&str>> {
    let terms = &of(spec)?.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms;
    terms.iter().map(names_in).reduce(|all, more| Some(&all? | &more?))?
}

fn names_in(term: &NodeSelectorTerm) -> Option<BTreeSet<&str>> {
    let fields = term.match_fields.iter().flatten();
    let lists = fields.filter(|field| field.key == "metadata.name" && field.operator == "In");
    let lists = lists.map(|field| field.values.iter().flatten().map(String::as_str).collect::<BTreeSet<_>>());
    lists.reduce(|all, more| &all & &more)
}
