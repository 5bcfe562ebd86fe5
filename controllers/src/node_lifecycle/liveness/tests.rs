//! What the silence of node `n0` leads to, depending on what its observers report.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, advance};

use crate::framework::Context;
use crate::framework::caches::{Caches, Renewals};
use crate::node_lifecycle::CONTROLLER;
use crate::testing::{NOW, caches, configure, parse_item, see};

const NOTHING: &str = "nothing";
const SUSPECTED: &str = "suspected";
const UNKNOWN: &str = "unknown";
const PUBLISHED: &str = "published";
const EVICTED: &str = "evicted";

struct Cluster {
    caches: Caches,
    began: Instant,
    grace: Duration,
}

impl Cluster {
    /// One letter for each other node: it has `h`eard `n0`, has `m`issed it, `o`bserves only others, or missed it and then `d`ied.
    fn new(reports: &'static str) -> Self {
        let mut caches = caches("");
        let is_live = move |node: &str| (1..).zip(reports.chars()).any(|(n, it)| node == format!("n{n}") && it != 'd');
        let renewals = Renewals::new(move |node, stored| if is_live(node) { Instant::now() } else { stored });
        configure(&mut caches, |options| {
            options.renewals = Some(renewals);
            options.unobserved_node_grace = Some(Duration::from_secs(20));
        });

        let cluster = Self { caches, began: Instant::now(), grace: Duration::from_secs(10) };
        cluster.node("True", json!([]), json!({}));
        cluster.report(0, 'o', "10");
        (1..).zip(reports.chars()).for_each(|(number, report)| cluster.report(number, report, "10"));
        cluster
    }

    fn report(&self, number: u8, report: char, revision: &str) {
        let heard = if report == 'h' { "n0" } else { "other" };
        let missed = if matches!(report, 'm' | 'd') { "n0" } else { "" };
        let annotations = json!({"kontiki.io/heard-nodes": heard, "kontiki.io/missed-nodes": missed});
        let metadata = json!({"name": format!("n{number}"), "namespace": "kube-node-lease", "annotations": annotations,
            "resourceVersion": revision});
        let spec = json!({"renewTime": "2020-01-01T00:00:00.000000Z"});
        see(&self.caches, json!({"kind": "Lease", "metadata": metadata, "spec": spec}));
    }

    fn node(&self, ready: &str, taints: Value, annotations: Value) {
        let kinds = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
        let status = |kind: &str| if kind == "Ready" || ready == "Unknown" { ready } else { "False" };
        let conditions = kinds.map(|kind| json!({"type": kind, "status": status(kind)}));
        let revision = if ready == "True" { "10" } else { "11" };
        let mut metadata = json!({"name": "n0", "labels": {"disk": "n0"}, "resourceVersion": revision});
        metadata["annotations"] = annotations;
        let mut node = json!({"kind": "Node", "metadata": metadata, "status": {"conditions": conditions}});
        node["spec"]["taints"] = taints;
        see(&self.caches, node);
    }

    /// Makes `n0` a node that got its NoExecute taint so many seconds ago.
    fn tainted(self, seconds: i64, is_published: bool) -> Self {
        let added = NOW.parse::<jiff::Timestamp>().unwrap() - jiff::SignedDuration::from_secs(seconds);
        let taint = |effect| json!({"key": "node.kubernetes.io/unreachable", "effect": effect, "timeAdded": added});
        let annotations = if is_published { json!({"kontiki.io/lost": "true"}) } else { json!({}) };
        self.node("Unknown", json!([taint("NoSchedule"), taint("NoExecute")]), annotations);
        self
    }

    fn add(self, yaml: &str) -> Self {
        for line in yaml.lines() {
            see(&self.caches, serde_saphyr::from_str(line.trim()).unwrap());
        }
        self
    }

    async fn plan_after(&self, seconds: u64) -> String {
        advance(Duration::from_secs(seconds)).await;
        let mut caches = self.caches.clone();
        configure(&mut caches, |options| options.node_grace = self.grace);

        let context = Context {
            caches: &caches,
            env: &apimachinery::env::Env::real(),
            now: NOW.parse().unwrap(),
            instant: Instant::now(),
            watching_since: self.began,
            seed: 7,
            last_failures: crate::framework::Failures::default(),
        };
        (CONTROLLER.reconcile)(&context, &parse_item("nodes n0")).unwrap_or_default().to_string()
    }

    /// The next move, so many seconds after the last one.
    async fn after(&self, seconds: u64) -> &'static str {
        let plan = self.plan_after(seconds).await;
        assert!(!plan.contains("grace=0s"), "no silence is evidence: {plan}");
        let moves = [
            ("patch nodes/status", UNKNOWN),
            (r#""kontiki.io/lost":"true""#, PUBLISHED),
            (r#""kontiki.io/lost":null"#, "withdrawn"),
            (r#""effect":"NoSchedule","key":"node.kubernetes.io/unreachable""#, SUSPECTED),
            ("delete pods", EVICTED),
        ];
        moves.into_iter().find(|(sign, _)| plan.contains(sign)).map_or(NOTHING, |(_, name)| name)
    }
}

#[tokio::test(start_paused = true)]
async fn a_verdict_needs_a_lapsed_lease_and_most_observers_or_else_takes_kubernetes_time() {
    for (reports, seconds) in [
        ("m", 10),
        ("mm", 10),
        ("mmh", 10),
        ("moo", 10),
        ("mmd", 10),
        ("hh", 55),
        ("mh", 55),
        ("hhd", 55),
        // Most nodes look lost.
        ("md", 55),
        ("mmddd", 55),
        // Nobody observes it, so the option decides.
        ("", 20),
        ("od", 20),
    ] {
        let cluster = Cluster::new(reports);
        assert_eq!(cluster.after(9).await, NOTHING, "{reports}");
        if seconds > 10 {
            assert_eq!(cluster.after(1).await, SUSPECTED, "{reports}");
            assert_eq!(cluster.after(seconds - 11).await, SUSPECTED, "{reports}");
        }
        assert_eq!(cluster.after(1).await, UNKNOWN, "{reports}");
    }
}

#[tokio::test(start_paused = true)]
async fn observers_must_have_missed_the_node_for_a_longer_grace_period_too() {
    let cluster = Cluster { grace: Duration::from_secs(30), ..Cluster::new("h") };
    assert_eq!(cluster.after(25).await, NOTHING);
    cluster.report(1, 'm', "11");
    assert_eq!(cluster.after(10).await, SUSPECTED);
    // A renewal that is stored does not start the time again.
    cluster.report(1, 'm', "12");
    assert_eq!(cluster.after(9).await, SUSPECTED);
    assert_eq!(cluster.after(1).await, UNKNOWN);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_lapses_just_before_the_observers_time_does_not_put_off_their_verdict() {
    let cluster = Cluster { grace: Duration::from_secs(60), ..Cluster::new("h").tainted(0, false) };
    assert_eq!(cluster.after(12).await, NOTHING);
    cluster.report(1, 'm', "11");
    assert_eq!(cluster.plan_after(48).await, "wake after 2s\n");
    assert_eq!(cluster.after(2).await, PUBLISHED);
}

#[tokio::test(start_paused = true)]
async fn only_a_confirmed_verdict_reaches_the_agents() {
    assert_eq!(Cluster::new("mm").tainted(0, false).after(10).await, PUBLISHED);
    assert_eq!(Cluster::new("hh").tainted(0, false).after(60).await, NOTHING);
    assert_eq!(Cluster::new("hh").tainted(0, true).after(60).await, "withdrawn");
    assert_eq!(Cluster::new("hh").tainted(0, true).after(5).await, NOTHING, "a new leader keeps it");
}

#[tokio::test(start_paused = true)]
async fn the_administrators_taint_ends_the_wait() {
    let cluster = Cluster::new("hh");
    let taints = json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoSchedule"}]);
    cluster.node("False", taints, json!({}));
    assert_eq!(cluster.after(10).await, UNKNOWN);
}

const OWNED: &str = "ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web, uid: r, controller: true}]";
const CLAIMED: &str = "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]";

fn pod(metadata: &str, spec: &str) -> String {
    format!("{{kind: Pod, metadata: {{name: p, namespace: a, uid: p, {metadata}}}, spec: {{nodeName: n0, {spec}}}}}\n")
}

fn claim(mode: &str, disks: &str) -> String {
    let term = format!("{{matchExpressions: [{{key: disk, operator: In, values: [{disks}]}}]}}");
    format!(
        "{{kind: PersistentVolumeClaim, metadata: {{name: data, namespace: a}}, spec: {{accessModes: [{mode}], volumeName: v}}}}
        {{kind: PersistentVolume, metadata: {{name: v}}, spec: {{nodeAffinity: {{required: {{nodeSelectorTerms: [{term}]}}}}}}}}"
    )
}

fn deployment(strategy: &str, template: &str) -> String {
    let owner = "ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: d, controller: true}]";
    format!(
        "{{kind: ReplicaSet, metadata: {{name: web, namespace: a, {owner}}}, spec: {{template: {{spec: {{{template}}}}}}}}}
        {{kind: Deployment, metadata: {{name: web, namespace: a}}, spec: {{strategy: {{type: {strategy}}}}}}}"
    )
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_evicted_early_only_if_that_helps_and_never_if_it_cannot_move() {
    let of_set = OWNED.replace("ReplicaSet", "StatefulSet");
    let own_time = "tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 20}]";
    for (what, reports, objects, seconds) in [
        ("a replica", "mm", pod(OWNED, "") + &deployment("RollingUpdate", ""), Some(30)),
        ("a replica whose node is heard", "hh", pod(OWNED, ""), Some(300)),
        ("a replica without a grace period", "mm", pod(OWNED, "terminationGracePeriodSeconds: 0"), Some(30)),
        ("a toleration of its own", "hh", pod(&of_set, own_time), Some(20)),
        ("a shared volume", "mm", pod(OWNED, CLAIMED) + &claim("ReadWriteOnce", "n0, n1"), Some(30)),
        ("a volume for one pod", "mm", pod(OWNED, CLAIMED) + &claim("ReadWriteOncePod", "n0, n1"), Some(300)),
        ("a StatefulSet", "mm", pod(&of_set, ""), Some(300)),
        ("the strategy Recreate", "mm", pod(OWNED, "") + &deployment("Recreate", ""), Some(300)),
        ("a local volume", "mm", pod(OWNED, CLAIMED) + &claim("ReadWriteOnce", "n0"), None),
        ("a selector", "mm", pod(OWNED, "nodeSelector: {disk: n0}"), None),
        ("a template with a node", "mm", pod(OWNED, "") + &deployment("RollingUpdate", "nodeName: n0"), None),
        ("no controller", "mm", pod("", ""), None),
        ("Terminating", "mm", pod("deletionTimestamp: '2020-01-01T00:00:00Z'", ""), None),
    ] {
        let after = async |tainted_for: i64| {
            let cluster = Cluster::new(reports).tainted(tainted_for, reports == "mm");
            cluster.add("{kind: Node, metadata: {name: n1, labels: {disk: n1}}}").add(&objects).after(60).await
        };
        assert_eq!(after(seconds.unwrap_or(86_400) - 1).await, NOTHING, "{what}");
        if let Some(seconds) = seconds {
            assert_eq!(after(seconds).await, EVICTED, "{what}");
        }
    }
}
