//! Generated clusters under churn, checked against the naive checker after every cycle.

use serde_json::{Value, json};

use crate::state::Verdict;
use crate::testing::Cluster;
use crate::testing::generate::Generator;
use crate::testing::naive::{World, name};

const SEEDS: u64 = 60;
const STEPS: usize = 40;

fn pods(cluster: &Cluster) -> Vec<Value> {
    cluster.objects.values().filter(|object| object["kind"] == "Pod").cloned().collect()
}

fn change_something(cluster: &mut Cluster, random: &mut Generator) {
    let (pods, index) = (pods(cluster), random.below(random.nodes));
    let pod = pods.get(random.below(pods.len().max(1))).map(name);
    let node = format!("n{index}");
    match (random.below(16), pod) {
        (0..=2, Some(pod)) => cluster.delete("Pod", pod),
        (3, Some(pod)) => cluster.edit("Pod", pod, |pod| pod["metadata"]["labels"] = random.labels()),
        (4, Some(pod)) => cluster.edit("Pod", pod, |pod| pod["status"]["phase"] = json!("Succeeded")),
        (5, Some(pod)) => {
            cluster.edit("Pod", pod, |pod| pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
        }
        (6 | 7, _) => drop(cluster.apply(random.node(index))),
        (8, _) if cluster.objects.contains_key(&("Node".to_owned(), node.clone())) => cluster.delete("Node", &node),
        (9, _) => drop(cluster.apply(random.namespace(index % 4))),
        (10, _) => drop(cluster.change_leader()),
        _ => drop(cluster.apply(random.pod(100))),
    }
}

/// Checks one decision before it is written.
fn check_verdict(cluster: &Cluster, pod: &str, verdict: &Verdict) -> Result<(), String> {
    let mut world = World::new(&cluster.objects);
    let object = &cluster.objects[&("Pod".to_owned(), pod.to_owned())];
    let node = match verdict {
        Verdict::Bind(decision) => &decision.node,
        Verdict::Reserve(_) | Verdict::Claim(_) => unreachable!("generated pods have no claims"),
        Verdict::Wait(waiting) if waiting.victims.is_empty() => return Ok(()),
        Verdict::Wait(waiting) => {
            let priority = object["spec"]["priority"].as_i64().unwrap();
            let never = object["spec"]["preemptionPolicy"] == "Never";
            if never || waiting.victims.iter().any(|(_, victim)| i64::from(victim.priority()) >= priority) {
                return Err(format!("{pod} may not preempt its victims"));
            }
            let node = waiting.nominated.as_ref().unwrap();
            world.placed.retain(|(other, _)| {
                !cluster.state().victims.contains(name(other)) || other["spec"]["nodeName"] != **node
            });
            node
        }
    };
    if world.feasible(object).contains(&&**node) { Ok(()) } else { Err(format!("{pod} breaks a rule on {node}")) }
}

fn waiting(cluster: &Cluster) -> Vec<Value> {
    let mut pods = pods(cluster);
    pods.retain(|pod| {
        pod["spec"]["nodeName"].is_null()
            && pod["status"]["phase"].is_null()
            && pod["metadata"]["deletionTimestamp"].is_null()
    });
    pods
}

/// Returns how many pods were bound, and how many preempted.
fn run(seed: u64, config: &str, deaf_to: &'static str) -> Result<(usize, usize), String> {
    let (mut random, mut cluster) = (Generator::new(seed), Cluster::new(config));
    for object in random.cluster() {
        cluster.apply(object);
    }
    cluster.deaf_to = deaf_to;
    let (mut bound, mut preempted) = (0, 0);
    for _ in 0..STEPS {
        change_something(&mut cluster, &mut random);
        let world = World::new(&cluster.objects);
        for pod in waiting(&cluster) {
            let (found, expected) = (cluster.ranking(name(&pod)), world.feasible(&pod));
            if !found.keys().eq(&expected) {
                return Err(format!("{} fits {expected:?}, not {found:?}", name(&pod)));
            }
        }
        cluster.seed = random.next();
        while let Some((pod, verdict)) = cluster.cycle() {
            check_verdict(&cluster, &pod, &verdict)?;
            cluster.write(&pod, &verdict);
            bound += usize::from(matches!(verdict, Verdict::Bind(_)));
            let victims = cluster.state().victims.clone();
            preempted += victims.len();
            victims.iter().for_each(|victim| cluster.delete("Pod", victim));
        }
        let world = World::new(&cluster.objects);
        if let Some(pod) = waiting(&cluster).iter().find(|pod| !world.feasible(pod).is_empty()) {
            return Err(format!("{} fits but was not woken", name(pod)));
        }
    }
    Ok((bound, preempted))
}

#[test]
fn no_hard_constraint_is_broken_and_no_pod_waits_that_fits() {
    let seeds = std::env::var("KONTIKI_SCHEDULER_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let (mut bound, mut preempted) = (0, 0);
    for seed in 0..seeds {
        let counts = run(seed, "", "").unwrap_or_else(|problem| panic!("seed {seed}: {problem}"));
        (bound, preempted) = (bound + counts.0, preempted + counts.1);
    }
    assert!(
        bound > 200 && preempted > 50,
        "the clusters are too easy or too hard: {bound} bound, {preempted} preempted"
    );
}

#[test]
fn the_checker_notices_each_missing_filter_and_each_lost_kind_of_change() {
    let filters =
        "NodeUnschedulable TaintToleration NodeAffinity NodePorts NodeResourcesFit PodTopologySpread InterPodAffinity";
    let without = |filter| (format!("profiles: [{{plugins: {{filter: {{disabled: [{{name: {filter}}}]}}}}}}]"), "");
    for (config, deaf_to) in
        filters.split(' ').map(without).chain(["Node", "Namespace"].map(|kind| (String::new(), kind)))
    {
        assert!((0..SEEDS).any(|seed| run(seed, &config, deaf_to).is_err()), "not noticed: {config}{deaf_to}");
    }
}
