//! How many pods of a kind each topology domain has, kept up to date so that no cycle has to look at pods.
//!
//! A [`Query`] is counted when it is first asked, from the groups of alike pods that its selector finds in an index. From
//! then on every pod that comes or goes updates the queries that its labels find in another index. The affinity terms of
//! placed pods are counted in the same way, each distinct term once.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::matching::{is_tolerated, selects_node};
use k8s_openapi::api::core::v1::PodSpec;

use super::Placed;
use super::nodes::{NodeRef, Nodes, Slot, Symbol};
use super::table::Table;
use crate::facts::{AffinityTerm, PodInfo};
use crate::selectors::{Described, Labels, Namespaces, PodSelector, anchors};

/// A query that was not among the last this many is dropped when there are twice as many, and counted again if needed.
const QUERIES_KEPT: u64 = 1024;
/// How many scopes have their domains tracked.
const SCOPES_MAX: usize = 64;
/// All queries and scopes are dropped once those that were added have this much text.
const TRACKED_BYTES_MAX: usize = 2 << 20;

/// Which nodes count, and the label that divides them into domains.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    pub(crate) key: Box<str>,
    /// Further labels that a node must have.
    pub(crate) required_keys: Vec<Box<str>>,
    /// Only nodes that this pod's node selector and affinity select.
    pub(crate) selected_by: Option<Described<PodSpec>>,
    /// Only nodes whose taints this pod tolerates.
    pub(crate) tolerated_by: Option<Described<PodSpec>>,
}

impl Scope {
    fn bytes(&self) -> usize {
        let specs = self.selected_by.iter().chain(&self.tolerated_by).map(|spec| spec.text.len());
        specs.chain(self.required_keys.iter().map(|key| key.len())).sum()
    }

    /// The node's domain, if the node counts.
    pub(crate) fn domain(&self, node: NodeRef<'_>, nodes: &Nodes) -> Option<Symbol> {
        let facts = node.facts;
        let mut taints = facts.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule");
        let counts = self.required_keys.iter().all(|key| facts.labels.contains_key(&**key))
            && self.selected_by.as_ref().is_none_or(|spec| selects_node(&spec.value, &facts.name, &facts.labels))
            && self.tolerated_by.as_ref().is_none_or(|spec| taints.all(|taint| is_tolerated(&spec.value, taint)));
        node.domain(nodes.symbol(&self.key)).filter(|_| counts)
    }
}

/// What to count.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Query {
    /// A pod must match all of these.
    pub(crate) selectors: Vec<PodSelector>,
    pub(crate) with_terminating: bool,
    pub(crate) scope: Scope,
}

impl Query {
    pub(crate) fn selects(&self, pod: &Placed, namespaces: &Namespaces) -> bool {
        (self.with_terminating || !pod.facts.deleting)
            && self.selectors.iter().all(|selector| selector.matches(pod, namespaces))
    }
}

/// Symbols are consecutive numbers that no user chooses, so a multiplication hashes them well enough.
#[derive(Default)]
struct SymbolHasher(u64);

impl Hasher for SymbolHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

/// A count for each domain; domains with none are left out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts(HashMap<Symbol, i64, BuildHasherDefault<SymbolHasher>>);

impl Counts {
    pub(crate) fn add(&mut self, domain: Symbol, amount: i64) {
        let count = self.0.entry(domain).or_default();
        *count += amount;
        if *count == 0 {
            self.0.remove(&domain);
        }
    }

    pub(crate) fn domains(&self) -> usize {
        self.0.len()
    }
}

/// Counts as a cycle reads them.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    pub(crate) key: Option<Symbol>,
    counts: Arc<Counts>,
}

impl Tally {
    /// The count in the node's domain; `None` if the node lacks the label.
    pub(crate) fn at(&self, node: NodeRef<'_>) -> Option<i64> {
        Some(self.counts.0.get(&node.domain(self.key)?).copied().unwrap_or_default())
    }

    /// How many domains have a count above zero.
    pub(crate) fn occupied(&self) -> usize {
        self.counts.domains()
    }

    /// The two lowest counts among `domains` domains; `i64::MAX` where there are fewer than two.
    pub(crate) fn lowest(&self, domains: usize) -> (i64, i64) {
        let empty = domains.saturating_sub(self.occupied());
        if empty >= 2 {
            return (0, 0);
        }
        let start = (if empty == 1 { 0 } else { i64::MAX }, i64::MAX);
        self.counts.0.values().fold(start, |(first, second), count| (first.min(*count), second.min(first.max(*count))))
    }
}

/// Pods that no selector can tell apart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    owner: Option<Box<str>>,
    namespace: Box<str>,
    labels: Arc<Labels>,
    terminating: bool,
}

#[derive(Clone, Debug)]
struct Group {
    sample: Placed,
    by_node: BTreeMap<Slot, i64>,
}

/// What was asked lately. It only saves work, so a copy starts empty.
#[derive(Debug, Default)]
struct Memo(Mutex<Tracked>);

impl Clone for Memo {
    fn clone(&self) -> Self {
        Self::default()
    }
}

#[derive(Debug, Default)]
struct Tracked {
    /// With the value of `asked` at their last use.
    queries: Table<Query, (Arc<Counts>, u64)>,
    asked: u64,
    /// The number of nodes in each domain.
    scopes: BTreeMap<Scope, Counts>,
    bytes: usize,
}

impl Tracked {
    fn make_room(&mut self, bytes: usize) {
        if self.bytes + bytes > TRACKED_BYTES_MAX {
            *self = Self { asked: self.asked, ..Self::default() };
        }
        self.bytes += bytes;
    }
}

/// Knows only the pods of nodes that exist.
#[derive(Clone, Debug, Default)]
pub(super) struct Topology {
    pub(super) namespaces: Namespaces,
    groups: Table<GroupKey, Group>,
    /// The pods that have each term, by the domains of the term's key.
    terms: Table<AffinityTerm, Arc<Counts>>,
    memo: Memo,
}

impl Topology {
    /// Counts a pod in (`change` is 1) or out (-1).
    pub(super) fn count_pod(&mut self, pod: &PodInfo, node: NodeRef<'_>, nodes: &Nodes, change: i64) {
        let placed = &pod.placed;
        let anchors = anchors(placed);
        self.tracked().queries.update(&anchors, |query, (counts, _)| {
            if query.selects(placed, &self.namespaces)
                && let Some(domain) = query.scope.domain(node, nodes)
            {
                Arc::make_mut(counts).add(domain, change);
            }
        });
        for term in &pod.terms {
            if let Some(domain) = node.domain(nodes.symbol(&term.topology_key)) {
                self.count_term(term, domain, change);
            }
        }
        let key = GroupKey {
            owner: placed.facts.owner.clone(),
            namespace: placed.namespace.clone(),
            labels: placed.labels.clone(),
            terminating: placed.facts.deleting,
        };
        let Some(group) = self.groups.get_mut(&key) else {
            let group = Group { sample: placed.clone(), by_node: BTreeMap::from([(node.slot, change)]) };
            return self.groups.insert(key, anchors, group);
        };
        let count = group.by_node.entry(node.slot).or_default();
        *count += change;
        if *count == 0 {
            group.by_node.remove(&node.slot);
        }
        if group.by_node.is_empty() {
            self.groups.remove(&key);
        }
    }

    fn count_term(&mut self, term: &AffinityTerm, domain: Symbol, change: i64) {
        let Some(counts) = self.terms.get_mut(term) else {
            let mut counts = Counts::default();
            counts.add(domain, change);
            return self.terms.insert(term.clone(), self.terms.rarest(&term.selector), Arc::new(counts));
        };
        Arc::make_mut(counts).add(domain, change);
        if counts.domains() == 0 {
            self.terms.remove(term);
        }
    }

    /// Counts a node in (`change` is 1) or out (-1), without its pods.
    pub(super) fn count_node(&mut self, node: NodeRef<'_>, nodes: &Nodes, change: i64) {
        for (scope, counts) in &mut self.tracked().scopes {
            if let Some(domain) = scope.domain(node, nodes) {
                counts.add(domain, change);
            }
        }
    }

    pub(super) fn set_namespace(&mut self, name: &str, labels: Option<Box<Labels>>) {
        let is_gone = labels.is_none();
        match labels {
            Some(labels) => self.namespaces.insert(name.into(), labels),
            None => self.namespaces.remove(name),
        };
        let is_outdated = |selector: &PodSelector| {
            (is_gone && selector.namespaces.iter().any(|own| **own == *name))
                || selector.namespace_selector.as_ref().is_some_and(|selector| !selector.value.is_everything())
        };
        self.tracked().queries.retain(|query, _| !query.selectors.iter().any(is_outdated));
    }

    pub(super) fn tally(&self, query: &Query, nodes: &Nodes) -> Tally {
        let key = nodes.symbol(&query.scope.key);
        let Some(selector) = query.selectors.first() else { return Tally { key, counts: Arc::default() } };
        let mut tracked = self.tracked();
        tracked.asked += 1;
        let now = tracked.asked;
        if let Some((counts, used)) = tracked.queries.get_mut(query) {
            *used = now;
            return Tally { key, counts: counts.clone() };
        }
        let mut counts = Counts::default();
        let groups = self.groups.find(&self.groups.rarest(selector)).map(|(_, group)| group);
        let groups = groups.filter(|group| query.selects(&group.sample, &self.namespaces));
        for (slot, count) in groups.flat_map(|group| &group.by_node) {
            if let Some(domain) = nodes.get(*slot).and_then(|node| query.scope.domain(node, nodes)) {
                counts.add(domain, *count);
            }
        }
        if tracked.queries.len() as u64 >= 2 * QUERIES_KEPT {
            tracked.queries.retain(|_, (_, used)| used + QUERIES_KEPT > now);
        }
        tracked.make_room(query.scope.bytes() + query.selectors.iter().map(PodSelector::bytes).sum::<usize>());
        let (counts, anchors) = (Arc::new(counts), tracked.queries.rarest(selector));
        tracked.queries.insert(query.clone(), anchors, (counts.clone(), now));
        Tally { key, counts }
    }

    /// How many domains have a node that counts.
    pub(super) fn domains(&self, scope: &Scope, nodes: &Nodes) -> usize {
        let mut tracked = self.tracked();
        if let Some(counts) = tracked.scopes.get(scope) {
            return counts.domains();
        }
        tracked.make_room(scope.bytes());
        let scopes = &mut tracked.scopes;
        if scopes.len() >= SCOPES_MAX {
            scopes.clear();
        }
        let counts = scopes.entry(scope.clone()).or_default();
        for domain in nodes.iter().filter_map(|node| scope.domain(node, nodes)) {
            counts.add(domain, 1);
        }
        counts.domains()
    }

    pub(super) fn terms_selecting(&self, pod: &Placed, nodes: &Nodes) -> Vec<(&AffinityTerm, Tally)> {
        let terms = self.terms.find(&anchors(pod)).filter(|(term, _)| term.selector.matches(pod, &self.namespaces));
        let tally = |term: &AffinityTerm, counts: &Arc<Counts>| Tally {
            key: nodes.symbol(&term.topology_key),
            counts: counts.clone(),
        };
        terms.map(|(term, counts)| (term, tally(term, counts))).collect()
    }

    fn tracked(&self) -> MutexGuard<'_, Tracked> {
        self.memo.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
impl Topology {
    /// The numbers of groups, terms and queries.
    pub(super) fn sizes(&self) -> (usize, usize, usize) {
        (self.groups.len(), self.terms.len(), self.tracked().queries.len())
    }
}
