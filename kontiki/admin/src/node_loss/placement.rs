//! Asks the scheduler's own cycle where the pods of lost nodes would go.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use client::pod::uid;
use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Taint};
use kube::ResourceExt as _;
use scheduler::{
    cycle::schedule,
    plugin::Candidate,
    resources::{assumed_use, requests},
    snapshot::{NodeFacts, Placed, PodFacts, Snapshot, host_ports, node_facts},
};

use super::{
    analysis::Machines,
    cluster::{Cluster, controller, workload},
    report::Kind,
};

/// Enough for 200 nodes with 10,000 pods.
pub(super) const BUDGET: usize = 2_000_000;

pub(super) struct Placement<'a> {
    cluster: &'a Cluster,
    snapshot: Snapshot,
    budget: usize,
}

impl<'a> Placement<'a> {
    /// `budget` is the number of pairs of a pod and a node that may be tried in all.
    pub(super) fn new(cluster: &'a Cluster, budget: usize) -> Self {
        let mut placement = Self { cluster, snapshot: Snapshot::default(), budget };
        cluster.nodes.iter().for_each(|(name, node)| placement.add(name, node));
        placement
    }

    fn add(&mut self, name: &str, node: &Node) {
        self.snapshot.set_node(name, Some(Arc::new(node_facts(node))));
        for pod in self.cluster.pods_on(name) {
            self.snapshot.observe(uid(pod), pod.spec.as_ref().map(|spec| placed(pod, spec)));
        }
    }

    /// The workloads with pods that would find no other node.
    pub(super) fn without(&mut self, lost: &Machines<'_>) -> Vec<(Kind, String)> {
        let cluster = self.cluster;
        let nodes = || lost.iter().filter_map(|name| cluster.nodes.get_key_value(*name));
        let pods = nodes().flat_map(|(name, _)| cluster.pods_on(name));
        let mut moving: Vec<_> = pods.filter_map(|pod| Some((pod, pod.spec.as_ref()?, workload(pod)?))).collect();
        let Some(left) = self.budget.checked_sub(moving.len() * cluster.nodes.len()) else {
            return vec![(
                Kind::Unchecked,
                "the room for its pods is not checked, since the cluster is large".to_owned(),
            )];
        };
        self.budget = left;
        // A dead node keeps its object, and so still counts as a domain of topology spread constraints.
        let taint = Taint {
            key: "node.kubernetes.io/unreachable".to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        for (name, node) in nodes() {
            let dead = NodeFacts { taints: vec![taint.clone()], pods_max: 0, ..node_facts(node) };
            self.snapshot.set_node(name, Some(Arc::new(dead)));
            for pod in cluster.pods_on(name) {
                self.snapshot.observe(uid(pod), None);
            }
        }
        moving.sort_by_key(|(_, spec, _)| Reverse(spec.priority.unwrap_or_default()));
        let mut stranded = BTreeMap::new();
        // A pod may have an affinity to one that moves after it, so those that find no node get a second try.
        moving.retain(|(pod, spec, _)| self.relocate(pod, spec, lost).is_err());
        for (pod, spec, workload) in moving {
            if let Err(why) = self.relocate(pod, spec, lost) {
                stranded.entry(workload).or_insert((0, why)).0 += 1;
            }
        }
        nodes().for_each(|(name, node)| self.add(name, node));
        let describe =
            |(workload, (count, why))| (Kind::Room, format!("{workload} cannot move {count} of its pods: {why}"));
        stranded.into_iter().map(describe).collect()
    }

    /// Whether a pod that has a node would fit on one of these. One that may preempt, or has another scheduler, is not judged.
    pub(super) fn check(&self, pod: &Pod, nodes: &BTreeSet<String>) -> Result<(), String> {
        let mut spec = pod.spec.clone().unwrap_or_default();
        let is_ours = spec.scheduler_name.as_deref().is_none_or(|name| name == "default-scheduler");
        if spec.node_name.take().is_none() || spec.priority > Some(0) || !is_ours {
            return Ok(());
        }
        restrict(&mut spec, nodes);
        let candidate = Candidate { uid: uid(pod), placed: placed(pod, &spec), spec: &spec };
        let refusal = |why| format!("the pod {} could not run after the move: {why}", pod.name_any());
        schedule(&candidate, &self.snapshot, 0).map(drop).map_err(refusal)
    }

    fn relocate(&mut self, pod: &Pod, spec: &PodSpec, lost: &Machines<'_>) -> Result<(), String> {
        let mut spec = PodSpec { node_name: None, ..spec.clone() };
        if let Some(nodes) = self.cluster.nodes_for_volumes(pod) {
            if nodes.iter().all(|node| lost.contains(node.as_str())) {
                return Err("no other node reaches the volumes".to_owned());
            }
            restrict(&mut spec, &nodes);
        }
        let candidate = Candidate { uid: uid(pod), placed: placed(pod, &spec), spec: &spec };
        let decision = schedule(&candidate, &self.snapshot, 0).map_err(|why| why.to_string())?;
        self.snapshot.assume(candidate.uid, &decision.node, candidate.placed);
        Ok(())
    }
}

/// Narrows the node affinity to these nodes, since the snapshot knows no volumes.
fn restrict(spec: &mut PodSpec, nodes: &BTreeSet<String>) {
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let terms =
        &mut affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default().node_selector_terms;
    if terms.is_empty() {
        terms.push(NodeSelectorTerm::default());
    }
    for term in std::mem::take(terms) {
        terms.extend(nodes.iter().map(|node| {
            let (key, operator, mut term) = ("metadata.name".to_owned(), "In".to_owned(), term.clone());
            term.match_fields.get_or_insert_default().push(NodeSelectorRequirement {
                key,
                operator,
                values: Some(vec![node.clone()]),
            });
            term
        }));
    }
}

fn placed(pod: &Pod, spec: &PodSpec) -> Placed {
    let facts = PodFacts {
        node: spec.node_name.as_deref().unwrap_or_default().into(),
        requests: requests(spec),
        assumed_use: assumed_use(spec),
        host_ports: host_ports(spec),
        owner: controller(pod).map(|owner| owner.uid.as_str().into()),
        ..PodFacts::default()
    };
    let labels = pod.labels().iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect();
    Placed { namespace: pod.namespace().unwrap_or_default().into(), labels, facts: Arc::new(facts) }
}
