//! The scheduler's snapshot of the cluster: nodes with their bound and assumed pods.
//!
//! It is updated incrementally. A pod is *assumed* to be on its node from the scheduler's decision until the cache
//! shows it bound or deleted, or the binding fails.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use client::Key;

use crate::facts::{AffinityTerm, Images, PodInfo};
use crate::resources::Resources;
use crate::selectors::{Labels, Namespaces, PodSelector, Selector, anchors};

mod budgets;
mod devices;
mod nodes;
mod storage;
mod table;
mod topology;

use budgets::Budgets;
pub(crate) use devices::{Devices, Pool, Use};
pub(crate) use nodes::{NodeRef, Nodes, Slot, Symbol};
pub(crate) use storage::{Choice, Storage};
use table::Table;
use topology::Topology;
pub(crate) use topology::{Counts, Query, Scope, Tally};

pub use crate::facts::{NodeFacts, host_ports, node_facts};
pub use crate::placed::{HostPort, Placed, PodFacts};

/// A node with its pods.
#[derive(Clone, Debug, Default)]
pub struct NodeInfo {
    /// The node; `None` while only pods name it.
    pub node: Option<Arc<NodeFacts>>,
    /// By uid.
    pub pods: BTreeMap<Box<str>, Placed>,
    /// The sum of what they ask for.
    pub requested: Resources,
    /// The sum of what they are assumed to use.
    pub used: Resources,
}

/// Nodes, pods, and the other objects that bear on where a pod goes.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub(crate) nodes: Nodes,
    /// Where each pod counts, by uid.
    places: HashMap<Box<str>, Place>,
    topology: Topology,
    /// For each node, the waiting pods for which room is reserved there.
    nominees: BTreeMap<Box<str>, BTreeMap<Box<str>, Arc<PodInfo>>>,
    /// The same by uid of the pod.
    nominations: HashMap<Box<str>, Box<str>>,
    /// For each image, its size on each node that has it.
    images: HashMap<Box<str>, BTreeMap<Slot, i64>>,
    services: Table<Key, PodSelector>,
    pub(crate) budgets: Budgets,
    pub(crate) storage: Storage,
    pub(crate) devices: Devices,
}

#[derive(Clone, Debug)]
struct Place {
    slot: Slot,
    assumed: bool,
    pod: Arc<PodInfo>,
}

impl Snapshot {
    /// The nodes that exist, by name.
    pub fn nodes(&self) -> impl Iterator<Item = (&NodeFacts, &NodeInfo)> {
        self.nodes.iter().map(|node| (node.facts, &node.node.info))
    }

    /// The node appeared, changed or left.
    pub fn set_node(&mut self, name: &str, node: Option<Arc<NodeFacts>>) {
        let slot = self.nodes.reserve(name);
        self.count_node(slot, -1);
        self.nodes.set_facts(slot, node);
        self.count_node(slot, 1);
        self.nodes.release_if_unused(slot);
    }

    /// The cache shows this of a pod. Returns whether room was freed.
    pub fn observe(&mut self, uid: &str, placed: Option<Placed>) -> bool {
        self.observe_pod(uid, placed.map(|placed| Arc::new(PodInfo::bare(placed)))).is_some()
    }

    /// The scheduler decided: from now on the pod counts there.
    pub fn assume(&mut self, uid: &str, node: &str, placed: Placed) {
        self.assume_pod(uid, node, Arc::new(PodInfo::bare(placed)));
    }

    /// The binding failed: the pod does not count any more, unless the cache has shown it bound.
    pub fn forget(&mut self, uid: &str) {
        if self.assumed_on(uid).is_some() {
            self.remove(uid);
        }
    }

    /// Nothing that was assumed holds any more.
    pub fn forget_all(&mut self) {
        let assumed = self.places.iter().filter(|(_, place)| place.assumed);
        let assumed: BTreeSet<Box<str>> = assumed.map(|(uid, _)| uid.clone()).collect();
        for uid in assumed {
            self.remove(&uid);
        }
    }

    /// As [`Snapshot::observe`]; returns the node on which room was freed.
    pub(crate) fn observe_pod(&mut self, uid: &str, pod: Option<Arc<PodInfo>>) -> Option<Box<str>> {
        let Some(pod) = pod.filter(|pod| !pod.placed.facts.finished) else { return self.remove(uid) };
        if !pod.placed.facts.node.is_empty() {
            self.place(uid, &pod.placed.facts.node.clone(), pod, false);
        } else if let Some(node) = self.assumed_on(uid).map(Box::<str>::from) {
            // Its binding is on the way.
            self.place(uid, &node, pod, true);
        } else {
            return self.remove(uid);
        }
        None
    }

    pub(crate) fn assume_pod(&mut self, uid: &str, node: &str, pod: Arc<PodInfo>) {
        self.place(uid, node, pod, true);
    }

    /// The node of a pod whose binding the cache has not shown yet.
    pub(crate) fn assumed_on(&self, uid: &str) -> Option<&str> {
        self.places.get(uid).filter(|place| place.assumed).map(|place| &*self.nodes.at(place.slot).name)
    }

    /// A pod that is on a node.
    pub(crate) fn pod(&self, uid: &str) -> Option<&Arc<PodInfo>> {
        self.places.get(uid).map(|place| &place.pod)
    }

    /// The pods of a node as it is or as it would be, which may include nominees.
    pub(crate) fn pods_of<'a>(&'a self, info: &'a NodeInfo) -> impl Iterator<Item = &'a Arc<PodInfo>> {
        info.pods.keys().filter_map(|uid| self.pod(uid).or_else(|| self.nominees.get(self.nomination(uid)?)?.get(uid)))
    }

    /// Reserves room for a waiting pod, or with `None` gives it up. Returns the nomination that it had before.
    pub(crate) fn nominate(
        &mut self,
        uid: &str,
        nomination: Option<(&str, Arc<PodInfo>)>,
    ) -> Option<(Box<str>, Arc<PodInfo>)> {
        let before = self.nominations.remove(uid).and_then(|node| {
            let nominees = self.nominees.get_mut(&node)?;
            let pod = nominees.remove(uid)?;
            if nominees.is_empty() {
                self.nominees.remove(&node);
            }
            Some((node, pod))
        });
        if let Some((node, pod)) = nomination {
            self.nominees.entry(node.into()).or_default().insert(uid.into(), pod);
            self.nominations.insert(uid.into(), node.into());
        }
        before
    }

    pub(crate) fn nomination(&self, uid: &str) -> Option<&str> {
        self.nominations.get(uid).map(|node| &**node)
    }

    pub(crate) fn nominees(&self, node: &str) -> impl Iterator<Item = (&str, &Arc<PodInfo>)> + use<'_> {
        self.nominees.get(node).into_iter().flatten().map(|(uid, pod)| (&**uid, pod))
    }

    pub(crate) fn clear_nominations(&mut self) {
        self.nominees.clear();
        self.nominations.clear();
    }

    /// Replaces the images of an existing node.
    pub(crate) fn set_images(&mut self, node: &str, before: &Images, after: &Images) {
        let Some(slot) = self.nodes.named(node).map(|node| node.slot) else { return };
        for (name, _) in before {
            if let Some(sizes) = self.images.get_mut(name) {
                sizes.remove(&slot);
                if sizes.is_empty() {
                    self.images.remove(name);
                }
            }
        }
        for (name, size) in after {
            self.images.entry(name.clone()).or_default().insert(slot, *size);
        }
    }

    /// The size of an image on each node that has it.
    pub(crate) fn image(&self, name: &str) -> Option<&BTreeMap<Slot, i64>> {
        self.images.get(name)
    }

    pub(crate) fn set_service(&mut self, key: &Key, selector: Option<PodSelector>) {
        match selector {
            Some(selector) => self.services.insert(key.clone(), self.services.rarest(&selector), selector),
            None => self.services.remove(key),
        }
    }

    /// The selectors of the Services that select the pod.
    pub(crate) fn services_of<'a>(&'a self, pod: &'a Placed) -> impl Iterator<Item = &'a Selector> {
        let selectors = self.services.find(&anchors(pod)).map(|(_, selector)| selector);
        selectors.filter(|selector| selector.may_match(pod)).filter_map(|selector| selector.labels.as_ref())
    }

    pub(crate) fn set_namespace(&mut self, name: &str, labels: Option<Box<Labels>>) {
        self.topology.set_namespace(name, labels);
    }

    pub(crate) fn namespaces(&self) -> &Namespaces {
        &self.topology.namespaces
    }

    /// How many pods that the query selects each domain has.
    pub(crate) fn tally(&self, query: &Query) -> Tally {
        self.topology.tally(query, &self.nodes)
    }

    /// How many domains the scope has.
    pub(crate) fn domains(&self, scope: &Scope) -> usize {
        self.topology.domains(scope, &self.nodes)
    }

    /// The affinity terms of placed pods that select this pod, with how many pods have each in each domain.
    pub(crate) fn terms_selecting(&self, pod: &Placed) -> Vec<(&AffinityTerm, Tally)> {
        self.topology.terms_selecting(pod, &self.nodes)
    }

    fn place(&mut self, uid: &str, node: &str, pod: Arc<PodInfo>, assumed: bool) {
        self.remove(uid);
        self.nominate(uid, None);
        let slot = self.nodes.reserve(node);
        let node = self.nodes.at_mut(slot);
        node.info.add(uid, &pod.placed);
        *node.priorities.entry(pod.placed.facts.priority).or_default() += 1;
        if let Some(node) = self.nodes.get(slot) {
            self.topology.count_pod(&pod, node, &self.nodes, 1);
        }
        self.storage.count_pod(&pod.volumes, 1);
        self.places.insert(uid.into(), Place { slot, assumed, pod });
    }

    /// Returns the node that the pod was on.
    fn remove(&mut self, uid: &str) -> Option<Box<str>> {
        let Place { slot, pod, .. } = self.places.remove(uid)?;
        self.storage.count_pod(&pod.volumes, -1);
        if let Some(node) = self.nodes.get(slot) {
            self.topology.count_pod(&pod, node, &self.nodes, -1);
        }
        let node = self.nodes.at_mut(slot);
        node.info.remove(uid);
        if let Entry::Occupied(mut count) = node.priorities.entry(pod.placed.facts.priority) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        let name = node.name.clone();
        self.nodes.release_if_unused(slot);
        Some(name)
    }

    /// Counts a node and its pods in (`change` is 1) or out (-1).
    fn count_node(&mut self, slot: Slot, change: i64) {
        let Some(node) = self.nodes.get(slot) else { return };
        self.topology.count_node(node, &self.nodes, change);
        for place in node.node.info.pods.keys().filter_map(|uid| self.places.get(uid)) {
            self.topology.count_pod(&place.pod, node, &self.nodes, change);
        }
    }
}

impl NodeInfo {
    pub(crate) fn add(&mut self, uid: &str, placed: &Placed) {
        self.requested.add(&placed.facts.requests);
        self.used.add(&placed.facts.assumed_use);
        self.pods.insert(uid.into(), placed.clone());
    }

    pub(crate) fn remove(&mut self, uid: &str) {
        if let Some(placed) = self.pods.remove(uid) {
            self.requested.subtract(&placed.facts.requests);
            self.used.subtract(&placed.facts.assumed_use);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(node: &str, milli_cpu: i64) -> Placed {
        let requests = Resources { milli_cpu, ..Resources::default() };
        let facts = PodFacts { node: node.into(), requests, ..PodFacts::default() };
        Placed { namespace: "a".into(), labels: Arc::new([]), facts: Arc::new(facts) }
    }

    fn cpu(snapshot: &Snapshot, node: &str) -> i64 {
        snapshot.nodes.named(node).unwrap().node.info.requested.milli_cpu
    }

    #[test]
    fn an_assumed_pod_counts_until_it_is_seen_bound_or_forgotten() {
        let mut snapshot = Snapshot::default();
        snapshot.set_node("n", Some(Arc::default()));
        snapshot.assume("u", "n", placed("", 100));
        snapshot.observe("u", Some(placed("", 100)));
        assert_eq!(cpu(&snapshot, "n"), 100, "a change of the pod while its binding is on the way");
        snapshot.observe("u", Some(placed("n", 100)));
        assert_eq!(cpu(&snapshot, "n"), 100);
        snapshot.forget("u");
        assert_eq!(cpu(&snapshot, "n"), 100, "it was seen bound");
        assert!(snapshot.observe("u", None));
        assert_eq!(cpu(&snapshot, "n"), 0);
        snapshot.assume("v", "n", placed("", 50));
        snapshot.forget_all();
        assert!(snapshot.places.is_empty());
        assert_eq!((cpu(&snapshot, "n"), snapshot.topology.sizes()), (0, (0, 0, 0)));
    }

    #[test]
    fn queries_are_bounded_and_a_dropped_one_is_counted_again() {
        let mut snapshot = Snapshot::default();
        let labels = BTreeMap::from([("zone".to_owned(), "east".to_owned())]);
        snapshot.set_node("n", Some(Arc::new(NodeFacts { labels, ..NodeFacts::default() })));
        let count = |snapshot: &Snapshot, namespace: &str| {
            let selectors = vec![PodSelector::in_namespace(namespace, Some(Selector::new([])))];
            let scope = Scope { key: "zone".into(), ..Scope::default() };
            snapshot.tally(&Query { selectors, with_terminating: true, scope }).at(snapshot.nodes.named("n").unwrap())
        };
        assert_eq!(count(&snapshot, "a"), Some(0));
        snapshot.observe("u", Some(placed("n", 100)));
        assert_eq!(count(&snapshot, "a"), Some(1));
        for other in 0..5000 {
            assert_eq!(count(&snapshot, &other.to_string()), Some(0));
        }
        assert!(snapshot.topology.sizes().2 <= 2048);
        snapshot.observe("v", Some(placed("n", 100)));
        assert_eq!(count(&snapshot, "a"), Some(2));
    }

    #[test]
    fn a_pod_is_small() {
        let labels = std::mem::size_of::<Placed>();
        assert!(std::mem::size_of::<PodFacts>() + labels <= 350, "{} + {labels}", std::mem::size_of::<PodFacts>());
    }
}
