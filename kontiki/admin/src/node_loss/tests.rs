use kontiki_access::store_report::{MemberReport, Role};
use serde_json::{Value, from_value, json};

use super::{Report, analysis::analyse, cluster::Cluster, placement::BUDGET};

/// Nodes `n1` and so on with 4 CPUs each. The first three are masters too.
struct Given {
    nodes: Vec<Value>,
    pods: Vec<Value>,
    volumes: Vec<Value>,
    masters: Vec<MemberReport>,
}

impl Given {
    fn nodes(count: usize) -> Self {
        let node = |n| {
            json!({"metadata": {"name": format!("n{n}"), "labels": {"host": format!("n{n}")}},
                "status": {"allocatable": {"cpu": "4", "pods": "110"}, "addresses": [{"type": "InternalIP", "address": format!("10.0.0.{n}")}]}})
        };
        let master = |n| MemberReport {
            name: format!("m{n}"),
            address: format!("10.0.0.{n}"),
            voter: true,
            role: Role::Follower,
            ..MemberReport::default()
        };
        Self {
            nodes: (1..=count).map(node).collect(),
            pods: Vec::new(),
            volumes: Vec::new(),
            masters: (1..=3).map(master).collect(),
        }
    }

    /// Adds a ready pod. Each of a ReplicaSet is of another revision of its Deployment.
    fn pod(&mut self, kind: &str, app: &str, node: &str, cpu: &str) -> &mut Value {
        let id = self.pods.len().to_string();
        let name = format!("{app}-{id}");
        let owner = json!({"kind": kind, "name": if kind == "ReplicaSet" { &name } else { app }, "controller": !kind.is_empty()});
        self.pods.push(json!({
            "metadata": {"namespace": "a", "name": name, "uid": id, "labels": {"app": app, "pod-template-hash": id}, "ownerReferences": [owner]},
            "spec": {"nodeName": node, "containers": [{"resources": {"requests": {"cpu": cpu}}}]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
        self.pods.last_mut().unwrap()
    }

    fn volume(&mut self, claim: &str, driver: &str, nodes: &[&str], backup_days: &[u8]) {
        let backups = backup_days.iter().map(|day| json!({"id": "1", "time": format!("2026-01-0{day}T00:00:00Z")}));
        let state = json!({"backups": Vec::from_iter(backups)}).to_string();
        let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": nodes}]});
        self.volumes.push(
            json!({"metadata": {"annotations": {"backup.kontiki.io/state": state}}, "status": {"phase": "Bound"},
            "spec": {"csi": {"driver": driver}, "claimRef": {"namespace": "a", "name": claim},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}),
        );
    }

    fn report(&self, chosen: &[String], budget: usize) -> Report {
        let (nodes, pods) = (from_value(json!(self.nodes)).unwrap(), from_value(json!(self.pods)).unwrap());
        let cluster = Cluster::new(nodes, pods, from_value(json!(self.volumes)).unwrap(), self.masters.clone());
        analyse(&cluster, chosen, "2026-01-09T00:00:00Z".parse().unwrap(), budget)
    }

    /// Each risk's line begins as expected.
    #[track_caller]
    fn check(&self, expected: &[&str]) {
        let text = self.report(&[], BUDGET).text();
        let risks = text.lines().filter(|line| !line.starts_with("fix") && !line.ends_with("nothing stops"));
        let risks: Vec<String> = risks.map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect();
        assert!(
            risks.len() == expected.len() && risks.iter().zip(expected).all(|(line, start)| line.starts_with(start)),
            "{text}"
        );
    }
}

#[test]
fn the_quorum_depends_on_the_masters_that_are_up() {
    let mut given = Given::nodes(2);
    given.check(&[]);
    given.masters[0].role = Role::Silent;
    given.check(&["m3 quorum 1 of 3 voting masters would be left", "n2 quorum 1 of 3"]);
    given.masters.clear();
    given.check(&["n1 unchecked the quorum", "n2 unchecked the quorum"]);
}

#[test]
fn the_machines_of_a_zone_are_lost_together() {
    let mut given = Given::nodes(3);
    for (node, cpu) in [("n1", "1"), ("n2", "1")] {
        given.pod("ReplicaSet", "web", node, cpu);
    }
    given.pod("DaemonSet", "agent", "n3", "3");
    for node in &mut given.nodes {
        node["metadata"]["labels"]["topology.kubernetes.io/zone"] = "cellar".into();
    }
    given.check(&[]);

    given.masters[2].zone = Some("attic".to_owned());
    given.check(&[
        "zone cellar quorum 1 of 3 voting masters would be left",
        "zone cellar replicas Deployment a/web has all 2 ready replicas here",
        "zone cellar room Deployment a/web cannot move 1 of its pods",
    ]);
}

#[test]
fn only_a_ready_replica_elsewhere_keeps_a_workload_up() {
    let mut given = Given::nodes(3);
    for kind in ["ReplicaSet", "ReplicaSet", "", "StatefulSet", "DaemonSet", "Job", "Node"] {
        given.pod(kind, "web", "n2", "0");
    }
    given.pod("ReplicaSet", "web", "n1", "0")["status"] = json!({});
    given.pod("ReplicaSet", "web", "n1", "0")["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let expected = [
        "n2 replicas Deployment a/web has all 2 ready replicas here",
        "n2 replicas Pod a/web-2 has no controller",
        "n2 replicas StatefulSet a/web has its only ready replica here",
    ];
    given.check(&expected);
    given.pod("ReplicaSet", "web", "n3", "0");
    given.check(&expected[1..]);
}

#[test]
fn moved_pods_share_the_room_and_each_loss_starts_afresh() {
    let mut given = Given::nodes(3);
    given.pod("Job", "low", "n1", "2");
    given.pod("Job", "high", "n1", "2")["spec"]["priority"] = json!(1);
    given.pod("DaemonSet", "agent", "n2", "2");
    given.pod("Job", "other", "n3", "2");
    given.check(&[]);
    given.nodes[2]["spec"] = json!({"unschedulable": true});
    given.check(&["n1 room Job a/low cannot move 1 of its pods: 0/3 nodes are available: 1 Insufficient cpu"]);
}

#[test]
fn affinities_and_host_ports_count() {
    let rule = |app| json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "host", "labelSelector": {"matchLabels": {"app": app}}}]});
    let mut given = Given::nodes(2);
    given.pod("Job", "near", "n1", "0")["spec"]["affinity"] = json!({"podAffinity": rule("cache")});
    given.pod("Job", "cache", "n1", "0");
    given.pod("Job", "apart", "n1", "0")["spec"]["affinity"] = json!({"podAntiAffinity": rule("agent")});
    given.pod("Job", "port", "n1", "0")["spec"]["containers"][0]["ports"] = json!([{"hostPort": 80}]);
    given.pod("DaemonSet", "agent", "n2", "0")["spec"]["containers"][0]["ports"] = json!([{"hostPort": 80}]);
    given.check(&["n1 room Job a/apart", "n1 room Job a/port"]);
}

#[test]
fn volumes_need_backups_and_hold_their_pods() {
    let mut given = Given::nodes(3);
    for (claim, days) in [("never", &[][..]), ("old", &[1]), ("fresh", &[1, 8]), ("scratch-0-v", &[])] {
        given.volume(claim, "local.kontiki.io", &["n1"], days);
    }
    given.volume("zonal", "cloud", &["n1", "n2"], &[]);
    given.volume("alone", "cloud", &["n3"], &[]);
    given.pod("Job", "scratch", "n1", "0")["spec"]["volumes"] = json!([{"name": "v", "ephemeral": {}}]);
    for claim in ["fresh", "zonal"] {
        given.pod("Job", claim, "n1", "1")["spec"]["volumes"] =
            json!([{"persistentVolumeClaim": {"claimName": claim}}]);
    }
    let expected = [
        "n1 data claim a/never has no backup",
        "n1 data claim a/old was last backed up 8",
        "n1 room Job a/fresh cannot move 1 of its pods: no other node reaches the volumes",
        "n1 room Job a/zonal",
    ];
    given.check(&expected[..3]);
    given.pod("DaemonSet", "agent", "n2", "4");
    given.check(&expected);
}

#[test]
fn work_and_output_are_bounded() {
    let mut given = Given::nodes(120);
    for _ in 0..60 {
        given.pod("", "bare", "n99", "0");
    }
    given.pod("Job", "first", "n1", "0");
    given.pod("Job", "second", "n2", "0");
    let report = given.report(&[], 120);
    let (risk, text) = (&report.machines[0].risks[0], report.text());
    assert_eq!((report.machines.len(), report.omitted, risk.messages.len(), risk.omitted), (100, 20, 50, 10));
    assert!(["and 55 more", "and 110 more", "n2    unchecked"].iter().all(|part| text.contains(part)), "{text}");
    assert_eq!(given.report(&["n2".to_owned()], 120).text(), "n2  ok         nothing stops");
}

#[test]
fn a_proxy_survives_through_the_pods_of_its_daemon_set() {
    let mut given = Given::nodes(3);
    given.pod("ReplicaSet", "proxy", "n1", "1");
    given.pod("DaemonSet", "proxy", "n2", "1");
    given.check(&["n1 replicas Deployment a/proxy has its only ready replica here"]);
    given.pods[1]["metadata"]["labels"]["kontiki.io/proxy"] = "proxy".into();
    given.check(&[]);
}
