use serde_json::json;

use super::*;
use crate::testing::Cluster;

struct Site {
    cluster: Cluster,
    rebalancer: Rebalancer,
    now: Instant,
}

impl Site {
    /// Nodes `n0`, `n1` and so on, with this many replicas of `web` each.
    fn new(counts: &[usize]) -> Self {
        let mut site = Self { cluster: Cluster::new(""), rebalancer: Rebalancer::default(), now: Instant::now() };
        for (index, count) in counts.iter().enumerate() {
            let name = format!("n{index}");
            let metadata = json!({"name": name, "labels": {"kubernetes.io/hostname": name}});
            let status = json!({"allocatable": {"cpu": "64", "memory": "64Gi", "pods": "500"}});
            site.cluster.apply(json!({"kind": "Node", "metadata": metadata, "status": status}));
            site.add("web", &name, *count);
        }
        assert!(site.after(0).is_empty(), "no node is known to be stable yet");
        site
    }

    fn add(&mut self, owner: &str, node: &str, count: usize) {
        let owners =
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true}]);
        for index in 0..count {
            let metadata =
                json!({"name": format!("{owner}-{node}-{index}"), "labels": {"app": owner}, "ownerReferences": owners});
            self.cluster.apply(json!({"kind": "Pod", "metadata": metadata, "spec": {"nodeName": node}}));
        }
    }

    fn after(&mut self, seconds: u64) -> Vec<Move> {
        self.now += Duration::from_secs(seconds);
        let (caches, state) = self.cluster.parts();
        self.rebalancer.pass(&caches.pods_to_rebalance(true), state, self.now, || true, 0)
    }

    /// Evicts the pod, and lets the scheduler place its replacement.
    fn carry_out(&mut self, chosen: &Move) {
        self.rebalancer.evicted(chosen, self.now);
        let mut pod: Value = chosen.pod.decode().unwrap();
        self.cluster.delete("Pod", &chosen.info.name);
        pod["spec"]["nodeName"].take();
        self.cluster.apply(pod);
        self.cluster.settle();
    }

    fn counts(&self) -> Vec<usize> {
        self.cluster.state().snapshot.nodes().map(|(_, info)| info.pods.len()).collect()
    }
}

#[test]
fn replicas_spread_one_at_a_time_and_then_rest() {
    for (before, moves, after) in [([3, 0, 0], 2, [1, 1, 1]), ([4, 2, 0], 2, [2, 2, 2]), ([2, 1, 1], 0, [2, 1, 1])] {
        let mut site = Site::new(&before);
        for _ in 0..moves {
            let chosen = site.after(20);
            assert_eq!(chosen.len(), 1, "{before:?}");
            site.carry_out(&chosen[0]);
        }
        assert!(site.after(20).is_empty(), "{before:?}");
        assert_eq!(site.counts(), after);
    }
}

/// Whether one of two pods on a node moves to the other node, after this change of both.
fn moves_with(change: impl Fn(&mut Value)) -> bool {
    let mut site = Site::new(&[2, 0]);
    ["web-n0-0", "web-n0-1"].into_iter().for_each(|name| site.cluster.edit("Pod", name, &change));
    let moves = site.after(20);
    assert_eq!(site.counts(), [2, 0], "a trial changes nothing");
    !moves.is_empty()
}

#[test]
fn a_pod_stays_unless_the_scheduler_would_place_it_better() {
    assert!(moves_with(|_| {}));
    assert!(!moves_with(|pod| pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "n0"})));
    assert!(!moves_with(|pod| pod["spec"]["overhead"] = json!({"cpu": "65"})));
    assert!(!moves_with(|pod| pod["spec"]["schedulerName"] = json!("other")));
    assert!(!moves_with(|pod| pod["metadata"]["ownerReferences"][0]["kind"] = json!("Job")));
    assert!(!moves_with(|pod| pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z")));
    let first = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n0"]}]});
    let preferred = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": first}]});
    assert!(!moves_with(|pod| pod["spec"]["affinity"]["nodeAffinity"] = preferred.clone()));
}

#[test]
fn a_pod_with_local_data_stays_unless_it_says_otherwise() {
    let moves = |kind: &str, annotations: Value| {
        moves_with(|pod| {
            pod["spec"]["volumes"] = json!([{"name": "data", kind: {}}]);
            pod["metadata"]["annotations"] = annotations.clone();
        })
    };
    assert!(moves("configMap", json!({})) && moves("emptyDir", json!({SAFE_TO_EVICT: "true"})));
    assert!(!moves("emptyDir", json!({})) && !moves("hostPath", json!({})));
    assert!(!moves("configMap", json!({SAFE_TO_EVICT: "false"})));
}

#[test]
fn a_move_waits_for_a_stable_node_and_for_the_disruption_budget() {
    let mut site = Site::new(&[2, 0]);
    for (cordoned, seconds, moves) in [(true, 20, 0), (true, 20, 0), (false, 5, 0), (false, 19, 0), (false, 1, 1)] {
        site.cluster.edit("Node", "n1", |node| node["spec"]["unschedulable"] = json!(cordoned));
        assert_eq!(site.after(seconds).len(), moves);
    }
    for allowed in [0, 1] {
        let (spec, status) =
            (json!({"selector": {"matchLabels": {"app": "web"}}}), json!({"disruptionsAllowed": allowed}));
        site.cluster
            .apply(json!({"kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec, "status": status}));
        assert_eq!(site.after(5).len(), allowed);
    }
}

#[test]
fn an_eviction_that_does_not_help_is_repeated_ever_more_rarely() {
    let mut site = Site::new(&[2, 0]);
    for wait in [20, 600, 1200, 2400] {
        assert!(site.after(wait - 1).is_empty());
        let chosen = site.after(1).remove(0);
        site.rebalancer.evicted(&chosen, site.now);
        site.cluster.delete("Pod", &chosen.info.name);
        assert!(site.after(0).is_empty());
        site.add("web", "n0", 2);
    }
}

#[test]
fn workloads_take_turns_even_if_their_evictions_are_refused() {
    let mut site = Site::new(&[0, 0]);
    let all = WORKLOADS_MAX + 2;
    (0..all).for_each(|index| site.add(&format!("app{index}"), "n0", 2));
    let owners: Vec<Owner> = (0..all).flat_map(|_| site.after(20)).map(|chosen| chosen.owner).collect();
    assert_eq!((owners.len(), BTreeSet::from_iter(&owners).len()), (all, all));
}

#[test]
fn by_default_only_the_built_in_proxies_are_looked_at() {
    let mut site = Site::new(&[2, 0]);
    site.cluster.edit("Pod", "web-n0-0", |pod| pod["metadata"]["labels"]["kontiki.io/proxy"] = json!("web"));
    assert_eq!(site.cluster.parts().0.pods_to_rebalance(false).len(), 1);
}

#[test]
fn a_controller_that_is_not_at_rest_keeps_its_pods() {
    let chosen = Site::new(&[2, 0]).after(20).remove(0);
    let at_rest = json!({
        "metadata": {"uid": "web", "generation": 1}, "spec": {"replicas": 2},
        "status": {"observedGeneration": 1, "availableReplicas": 2},
    });
    assert!(chosen.suits(&at_rest));
    for (part, field, value) in [
        ("metadata", "uid", json!("other")),
        ("metadata", "generation", json!(2)),
        ("metadata", "deletionTimestamp", json!("2026-01-01T00:00:00Z")),
        ("spec", "replicas", json!(3)),
        ("spec", "template", json!({"spec": {"nodeName": "n0"}})),
        ("status", "availableReplicas", json!(1)),
        ("status", "updateRevision", json!("next")),
    ] {
        let mut controller = at_rest.clone();
        controller[part][field] = value;
        assert!(!chosen.suits(&controller), "{field}");
    }
}
