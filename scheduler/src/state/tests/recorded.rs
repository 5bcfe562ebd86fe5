//! Generated clusters beside kube-scheduler 1.34, whose decisions `tools/record-scheduler` recorded.
//!
//! Each pod is tried alone. It must get the same message, the same victims on the same node, or a node that is among the
//! best here: that compares the scores too. The one score that has changed since for these pods is converted back.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::plugin::Target;
use crate::plugins::balanced_allocation::{self, Moment};
use crate::resources::Resource;
use crate::state::Verdict;
use crate::testing::generate::Generator;
use crate::testing::naive::name;
use crate::testing::{Cluster, describe};

const RECORDED: &str = include_str!("recorded.txt");
const CLUSTERS: u64 = 60;
const PODS: usize = 10;

/// The objects of a cluster, and the pods to try on it.
fn case(seed: u64) -> (Vec<Value>, Vec<Value>) {
    let mut random = Generator::new(seed);
    (random.cluster(), (0..PODS).map(|_| random.pod(100)).collect())
}

/// Before 1.36, NodeResourcesBalancedAllocation scored the balance with the pod, and not how much the pod changes it.
fn ranking_of_1_34(cluster: &Cluster, pod: &Value) -> BTreeMap<String, i64> {
    let resources = [Resource::Cpu, Resource::Memory];
    let (info, _) = cluster.decoded(pod);
    let facts = &info.placed.facts;
    let mut ranking = cluster.ranking(name(pod));
    let state = cluster.state();
    for (node, total) in ranking.iter_mut().filter(|_| balanced_allocation::applies(&resources, facts)) {
        let target = Target::of(state.snapshot.nodes.named(node).unwrap());
        *total -= balanced_allocation::score(&resources, facts, target);
        *total += balanced_allocation::balance(&resources, facts, target, Moment::WithPod);
    }
    ranking
}

#[test]
fn decisions_are_those_of_kube_scheduler() {
    if let Some(path) = std::env::var_os("KONTIKI_SCHEDULER_CASES") {
        return std::fs::write(path, json!((0..CLUSTERS).map(case).collect::<Vec<_>>()).to_string()).unwrap();
    }
    let (mut recorded, mut differences) = (RECORDED.lines(), Vec::new());
    for seed in 0..CLUSTERS {
        let (objects, pods) = case(seed);
        for pod in pods {
            let mut cluster = Cluster::new("");
            for object in objects.iter().chain([&pod]) {
                cluster.apply(object.clone());
            }
            let ranking = ranking_of_1_34(&cluster, &pod);
            let best = ranking.iter().filter(|(_, score)| Some(*score) == ranking.values().max());
            let accepted: Vec<String> = match cluster.cycle().unwrap().1 {
                Verdict::Bind(_) => best.map(|(node, _)| format!(" -> {node}")).collect(),
                verdict => vec![describe(&verdict)],
            };
            let line = recorded.next().unwrap_or_default();
            if !accepted.iter().any(|outcome| line == format!("{seed} {}{outcome}", name(&pod))) {
                differences.push(format!("recorded: {line}\n    here: {accepted:?} {ranking:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
}
