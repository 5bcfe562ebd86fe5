use std::collections::BTreeSet;

use expect_test::expect;
use serde_json::json;

use super::*;
use crate::testing::{Cluster, describe};

mod devices;
mod generated;
mod limits;
mod recorded;
mod volumes;

const HOST: &str = "kubernetes.io/hostname";

fn nodes(names: &str) -> String {
    let node = |name| {
        let status = "status: {allocatable: {cpu: '2', memory: 4Gi, pods: '110'}}";
        format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: {name}, labels: {{{HOST}: {name}}}}}, {status}}}\n---\n"
        )
    };
    names.split(' ').map(node).collect()
}

/// Its label `app` is its name without the number.
fn pod(name: &str, cpu: &str, spec: &str) -> String {
    let metadata = format!("{{name: {name}, labels: {{app: {}}}}}", name.trim_end_matches(char::is_numeric));
    let containers = format!("[{{name: c, resources: {{requests: {{cpu: '{cpu}'}}}}}}]");
    format!("{{apiVersion: v1, kind: Pod, metadata: {metadata}, spec: {{containers: {containers}, {spec}}}}}\n---\n")
}

fn required(field: &str, app: &str) -> String {
    let term = format!("{{topologyKey: {HOST}, labelSelector: {{matchLabels: {{app: {app}}}}}}}");
    format!("affinity: {{{field}: {{requiredDuringSchedulingIgnoredDuringExecution: [{term}]}}}}")
}

fn cluster(config: &str, documents: &[String]) -> Cluster {
    let mut cluster = Cluster::new(config);
    cluster.add(&documents.concat());
    cluster
}

#[test]
fn replicas_that_repel_each_other_get_a_node_each_before_any_binding_is_written() {
    let replica = |n| pod(&format!("web{n}"), "0", &required("podAntiAffinity", "web"));
    let mut cluster = cluster("", &[nodes("a b"), replica(1), replica(2), replica(3), pod("web4", "0", "")]);
    let lines: Vec<_> =
        std::iter::from_fn(|| cluster.cycle()).map(|(pod, verdict)| pod + &describe(&verdict)).collect();
    expect![[r#"
        web1 -> a
        web2 -> b
        web3: 0/2 nodes are available: 2 node(s) didn't match pod anti-affinity rules. preemption: 0/2 nodes are available: 2 No preemption victims found for incoming pod.
        web4: 0/2 nodes are available: 2 node(s) didn't satisfy existing pods anti-affinity rules. preemption: 0/2 nodes are available: 2 No preemption victims found for incoming pod."#]].assert_eq(&lines.join("\n"));
}

#[test]
fn a_pod_is_woken_only_by_the_pods_that_it_waits_for() {
    let follower = |name| pod(name, "0", &required("podAffinity", "db"));
    let mut cluster = cluster("", &[nodes("a b"), follower("web")]);
    assert!(cluster.settle().starts_with("web: 0/2 nodes are available: 2 node(s) didn't match pod affinity rules."));
    cluster.add(&pod("other", "0", "nodeName: a"));
    cluster.delete("Pod", "other");
    assert_eq!(cluster.settle(), "");
    cluster.add(&(pod("filler", "1", "nodeName: a") + &follower("db1") + &follower("db2")));
    assert_eq!(cluster.settle(), "db1 -> b\ndb2 -> b\nweb -> b\n", "the first of a self-affine group goes anywhere");
}

#[test]
fn a_pod_is_tried_again_when_it_gains_a_toleration() {
    let mut cluster = cluster("", &[nodes("a"), pod("p", "0", "")]);
    cluster.edit("Node", "a", |node| node["spec"]["taints"] = json!([{"key": "k", "effect": "NoSchedule"}]));
    assert!(cluster.settle().contains("untolerated taint"));
    cluster.edit("Pod", "p", |pod| pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]));
    assert_eq!(cluster.settle(), "p -> a\n");
}

#[test]
fn room_is_kept_for_the_preemptor_also_across_a_change_of_leader() {
    let low = |name| pod(name, "1", "nodeName: a");
    let mut cluster = cluster("", &[nodes("a"), low("low1"), low("low2"), pod("high", "2", "priority: 9")]);
    assert_eq!(cluster.settle(), "high preempts low1,low2 on a\n");
    cluster.delete("Pod", "low1");
    cluster.add(&pod("small", "1", ""));
    assert_eq!(cluster.change_leader(), []);
    expect![[r#"
        high: 0/1 nodes are available: 1 Insufficient cpu. preemption: not eligible due to a terminating pod on the nominated node.
        small: 0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
    "#]].assert_eq(&cluster.settle());
    cluster.delete("Pod", "low2");
    assert!(cluster.settle().starts_with("high -> a\nsmall: 0/1 nodes"));
}

#[test]
fn a_higher_pod_takes_over_a_nomination_and_a_deleted_nominee_frees_its_room() {
    let mut cluster = cluster("", &[nodes("a"), pod("low", "2", "nodeName: a"), pod("middle", "2", "priority: 5")]);
    assert_eq!(cluster.settle(), "middle preempts low on a\n");
    cluster.add(&pod("high", "2", "priority: 9"));
    cluster.settle();
    let nominated = |cluster: &Cluster, uid| cluster.state().snapshot.nomination(uid).is_some();
    assert_eq!((nominated(&cluster, "high"), nominated(&cluster, "middle")), (true, false));
    cluster.delete("Pod", "high");
    cluster.settle();
    assert!(nominated(&cluster, "middle"));
}

#[test]
fn a_burst_of_preemptors_spends_a_budget_once() {
    let budget = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: db}, \
        spec: {selector: {matchLabels: {app: db}}}, status: {disruptionsAllowed: 1}}\n---\n";
    let placed = pod("db1", "2", "nodeName: a") + &pod("db2", "2", "nodeName: b, priority: 1");
    let placed = placed + &pod("batch", "2", "nodeName: c, priority: 2");
    let high = |name| pod(name, "2", "priority: 9");
    let mut cluster =
        cluster("", &[nodes("a b c"), budget.to_owned(), placed, high("high1"), high("high2"), high("high3")]);
    // A budget is broken only when nothing else is left.
    assert_eq!(cluster.settle(), "high1 preempts db1 on a\nhigh2 preempts batch on c\nhigh3 preempts db2 on b\n");
}

#[test]
fn a_victim_that_could_not_be_deleted_is_chosen_again_or_spared_by_the_next_leader() {
    let mut cluster = cluster("", &[nodes("a"), pod("low", "2", "nodeName: a"), pod("high", "2", "priority: 9")]);
    for _ in 0..2 {
        assert_eq!(describe(&cluster.cycle().unwrap().1), " preempts low on a");
        assert!(cluster.cycle().is_none());
        cluster.state().preemption_failed("low", "a", cluster.now());
    }
    let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"});
    cluster.edit("Pod", "low", |pod| pod["status"]["conditions"] = json!([condition]));
    assert_eq!(cluster.change_leader(), [Key::new("default", "low")]);
}

#[test]
fn room_stays_taken_while_a_failed_binding_may_still_take_effect() {
    let mut cluster = cluster("", &[nodes("a"), pod("first", "2", ""), pod("second", "2", "")]);
    let next = |cluster: &mut Cluster| cluster.cycle().map(|(pod, verdict)| (pod, matches!(verdict, Verdict::Bind(_))));
    assert_eq!(next(&mut cluster), Some(("first".to_owned(), true)));
    assert_eq!(next(&mut cluster), Some(("second".to_owned(), false)));
    for error in [BindingError::Uncertain, BindingError::Refused] {
        cluster.state().binding_failed("first", error, cluster.now());
        assert_eq!(next(&mut cluster), Some(("first".to_owned(), true)));
        assert_eq!(next(&mut cluster), None);
    }
    cluster.state().binding_failed("first", BindingError::Settled, cluster.now());
    assert_eq!(cluster.state().snapshot.assumed_on("first"), Some("a"));
    cluster.pass(WRITE_TIMEOUT);
    cluster.state().binding_failed("first", BindingError::Refused, cluster.now());
    assert_eq!(next(&mut cluster), Some(("second".to_owned(), true)));
}

#[test]
fn a_pod_that_shrinks_keeps_its_room_until_the_node_has_resized_it() {
    let mut cluster = cluster("", &[nodes("a"), pod("old", "500m", "nodeName: a"), pod("new", "1", "")]);
    let allocate = |cluster: &mut Cluster, cpu: &str| {
        let status = json!([{"name": "c", "allocatedResources": {"cpu": cpu}}]);
        cluster.edit("Pod", "old", |pod| pod["status"]["containerStatuses"] = status);
    };
    allocate(&mut cluster, "2");
    assert!(cluster.settle().contains("Insufficient cpu"));
    allocate(&mut cluster, "500m");
    assert_eq!(cluster.settle(), "new -> a\n");
}

#[test]
fn so_does_a_pod_whose_pod_level_requests_shrink() {
    let old = pod("old", "100m", "nodeName: a, resources: {requests: {cpu: 500m}}");
    let mut cluster = cluster("", &[nodes("a"), old, pod("new", "1", "")]);
    cluster.edit("Pod", "old", |pod| pod["status"]["resources"] = json!({"requests": {"cpu": "2"}}));
    assert!(cluster.settle().contains("Insufficient cpu"));
    cluster.edit("Pod", "old", |pod| pod["status"]["resources"] = json!({"requests": {"cpu": "500m"}}));
    assert_eq!(cluster.settle(), "new -> a\n");
}

#[test]
fn profiles_choose_plugins_by_scheduler_name() {
    let config = "profiles:
- schedulerName: default-scheduler
- schedulerName: packer
  pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}]
- schedulerName: shaped
  plugins: {score: {disabled: [{name: '*'}], enabled: [{name: NodeResourcesFit, weight: 3}]}}
  pluginConfig:
  - name: NodeResourcesFit
    args:
      scoringStrategy:
        type: RequestedToCapacityRatio
        resources: [{name: cpu}]
        requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 50, score: 10}]}
- schedulerName: confined
  plugins: {postFilter: {disabled: [{name: DefaultPreemption}]}}
  pluginConfig:
  - name: NodeAffinity
    args:
      addedAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [a]}]}]
";
    let with = |name: &str, cpu| pod(name, cpu, &format!("priority: 1, schedulerName: {name}"));
    let pods = [with("packer", "100m"), with("shaped", "100m"), with("confined", "2"), with("foreign", "0")].concat();
    let mut cluster = cluster(config, &[nodes("a b"), pod("old", "1", "nodeName: a"), pods, pod("plain", "100m", "")]);
    assert_eq!(cluster.ranking("shaped").into_values().collect::<Vec<_>>(), [300, 30]);
    expect![[r#"
        packer -> a
        shaped -> a
        confined: 0/2 nodes are available: 1 Insufficient cpu, 1 node(s) didn't match scheduler-enforced node affinity.
        plain -> b
    "#]]
    .assert_eq(&cluster.settle());
}

#[test]
fn default_constraints_and_ignored_resources_apply() {
    let config = format!(
        "profiles:
- pluginConfig:
  - {{name: NodeResourcesFit, args: {{ignoredResourceGroups: [example.com]}}}}
  - name: PodTopologySpread
    args: {{defaultingType: List, defaultConstraints: [{{maxSkew: 1, topologyKey: {HOST}, whenUnsatisfiable: DoNotSchedule}}]}}"
    );
    let service = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}}}\n---\n";
    let pods = pod("web1", "0", "nodeName: a") + &pod("web2", "1", "").replace("cpu", "example.com/licence");
    let cluster = cluster(&config, &[nodes("a b"), service.to_owned(), pods]);
    assert!(cluster.ranking("web2").keys().eq(["b"]));
}

#[test]
fn a_large_cluster_scores_a_sample_of_its_nodes_and_still_keeps_replicas_apart() {
    let term = json!({"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "web"}}});
    let preferred =
        json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]});
    for (config, sample) in [("", 420), ("percentageOfNodesToScore: 15", 150)] {
        let mut cluster = Cluster::new(config);
        for index in 0..1000 {
            let metadata = json!({"name": format!("n{index}"), "labels": {HOST: format!("n{index}")}});
            let status = json!({"allocatable": {"pods": "110"}});
            cluster.apply(json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}));
        }
        let mut used = BTreeSet::new();
        for index in 0..100 {
            let metadata = json!({"name": format!("p{index}"), "labels": {"app": "web"}});
            let spec = json!({"affinity": {"podAntiAffinity": preferred}});
            cluster.apply(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
            let Some((_, Verdict::Bind(decision))) = cluster.cycle() else { panic!("p{index} was not placed") };
            assert_eq!(decision.feasible, sample);
            assert!(used.insert(decision.node));
        }
    }
}

fn only_score(plugin: &str) -> String {
    format!("profiles: [{{plugins: {{score: {{disabled: [{{name: '*'}}], enabled: [{{name: {plugin}}}]}}}}}}]")
}

#[test]
fn the_balance_score_is_that_of_the_change_which_the_pod_makes() {
    let memory = pod("memory", "2Gi", "nodeName: a").replace("cpu", "memory");
    let given = [nodes("a b c"), memory, pod("busy", "1", "nodeName: c"), pod("p", "1", "")];
    let cluster = cluster(&only_score("NodeResourcesBalancedAllocation"), &given);
    assert_eq!(Vec::from_iter(cluster.ranking("p").into_values()), [87, 62, 62]);
}

#[test]
fn an_image_volume_draws_its_pod_to_the_node_that_has_the_image() {
    let user = pod("p", "0", "volumes: [{name: v, image: {reference: 'model:1'}}]");
    let mut cluster = cluster(&only_score("ImageLocality"), &[nodes("a b"), user]);
    let images = json!([{"names": ["model:1"], "sizeBytes": 2000 << 20}]);
    cluster.edit("Node", "b", |node| node["status"]["images"] = images);
    assert_eq!(Vec::from_iter(cluster.ranking("p").into_values()), [0, 49]);
}

#[test]
fn a_preemptor_is_told_where_it_is_to_run() {
    let mut cluster = cluster("", &[nodes("a"), pod("low", "2", "nodeName: a"), pod("high", "1", "priority: 1")]);
    let Some((_, Verdict::Wait(waiting))) = cluster.cycle() else { panic!("the pod does not wait") };
    let found = "1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 1 victims";
    assert!(waiting.message.ends_with(found), "{}", waiting.message);
}
