use std::time::Duration;

use client::SourceEvent;
use expect_test::expect;
use serde_json::json;
use tokio::time::{Instant, advance};

use super::{CONTROLLER, LEASES, NODES, Verb};
use crate::framework::caches::Renewals;
use crate::testing::{NOW, caches, check, check_after, plan_for, plan_refused, plan_since, see};

const LEASE: &str = "
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: n1, namespace: kube-node-lease},
 spec: {renewTime: '2020-01-01T00:00:00.000000Z'}}";

fn node(ready: &str, taints: &str) -> String {
    let conditions: Vec<String> =
        [("Ready", ready), ("MemoryPressure", if ready == "Unknown" { "Unknown" } else { "False" })]
            .into_iter()
            .chain(
                ["DiskPressure", "PIDPressure"]
                    .map(|kind| (kind, if ready == "Unknown" { "Unknown" } else { "False" })),
            )
            .map(|(kind, status)| format!("{{type: {kind}, status: '{status}'}}"))
            .collect();
    let status = format!("status: {{conditions: [{}]}}", conditions.join(", "));
    format!("{{apiVersion: v1, kind: Node, metadata: {{name: n1}}, spec: {{taints: [{taints}]}}, {status}}}{LEASE}")
}

fn pod(name: &str, metadata: &str, spec: &str) -> String {
    let status = "status: {phase: Running, conditions: [{type: Ready, status: 'False'}]}";
    format!(
        "\n---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: a, uid: {name}{metadata}}}, spec: {{nodeName: n1{spec}}}, {status}}}"
    )
}

/// Since when the node is unreachable; tests happen at 00:10:00.
fn unreachable(since: &str) -> String {
    let taint =
        |effect| format!("{{key: node.kubernetes.io/unreachable, effect: {effect}, timeAdded: '2026-01-01T{since}Z'}}");
    format!("{}, {}", taint("NoSchedule"), taint("NoExecute"))
}

#[test]
fn a_node_that_renews_its_lease_is_left_alone_whatever_its_clock_says() {
    check(
        &CONTROLLER,
        "nodes n1",
        &node("True", ""),
        expect![[r#"
            wake after 10s
        "#]],
    );
    check_after(
        4,
        &CONTROLLER,
        "nodes n1",
        &node("True", ""),
        expect![[r#"
            wake after 6s
        "#]],
    );
}

#[test]
fn a_silent_node_becomes_unknown_then_tainted() {
    check_after(
        10,
        &CONTROLLER,
        "nodes n1",
        &node("True", ""),
        expect![[r#"
        patch nodes/status n1 {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Kubelet stopped posting node status.","reason":"NodeStatusUnknown","status":"Unknown","type":"Ready"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Kubelet stopped posting node status.","reason":"NodeStatusUnknown","status":"Unknown","type":"MemoryPressure"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Kubelet stopped posting node status.","reason":"NodeStatusUnknown","status":"Unknown","type":"DiskPressure"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Kubelet stopped posting node status.","reason":"NodeStatusUnknown","status":"Unknown","type":"PIDPressure"}]}}
          say Normal NodeNotReady on n1: Node n1 status is now: NodeNotReady
    "#]],
    );
    check_after(
        10,
        &CONTROLLER,
        "nodes n1",
        &node("Unknown", ""),
        expect![[r#"
        patch nodes n1 {"metadata":{"resourceVersion":"10"},"spec":{"taints":[{"effect":"NoSchedule","key":"node.kubernetes.io/unreachable","timeAdded":"2026-01-01T00:10:00Z"}]}}
    "#]],
    );
}

#[test]
fn a_node_that_is_back_loses_its_taint_but_not_those_of_others() {
    let taints = format!("{}, {{key: example.com/x, effect: NoSchedule}}", unreachable("00:00:00"));
    check(
        &CONTROLLER,
        "nodes n1",
        &node("True", &taints),
        expect![[r#"
        patch nodes n1 {"metadata":{"resourceVersion":"10"},"spec":{"taints":[{"effect":"NoSchedule","key":"example.com/x"}]}}
        wake after 10s
    "#]],
    );
}

#[test]
fn pods_of_an_unobserved_node_leave_when_they_tolerate_it_no_longer() {
    let toleration = |seconds: &str| {
        format!(
            ", tolerations: [{{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute{seconds}}}]"
        )
    };
    let owner = ", ownerReferences: [{apiVersion: batch/v1, kind: Job, name: j, uid: j, controller: true}]";
    let pods = pod("default", owner, "")
        + &pod("patient", owner, &toleration(", tolerationSeconds: 600"))
        + &pod("forever", owner, &toleration(""))
        + &pod("impatient", owner, &toleration(", tolerationSeconds: 0"));
    let lost = |since: &str| node("Unknown", &unreachable(since)) + &pods;
    check_after(
        10,
        &CONTROLLER,
        "nodes n1",
        &lost("00:05:20"),
        expect![[r#"
            patch pods/status a/impatient {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"status":"False","type":"Ready"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Taint manager: deleting due to NoExecute taint","reason":"DeletionByTaintManager","status":"True","type":"DisruptionTarget"}]}}
            delete pods a/impatient
              say Normal TaintManagerEviction on impatient: Marking for deletion Pod a/impatient
            wake after 20s
        "#]],
    );
    check_after(
        10,
        &CONTROLLER,
        "nodes n1",
        &lost("00:05:00"),
        expect![[r#"
            patch pods/status a/default {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"status":"False","type":"Ready"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Taint manager: deleting due to NoExecute taint","reason":"DeletionByTaintManager","status":"True","type":"DisruptionTarget"}]}}
            delete pods a/default
              say Normal TaintManagerEviction on default: Marking for deletion Pod a/default
            patch pods/status a/impatient {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"status":"False","type":"Ready"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Taint manager: deleting due to NoExecute taint","reason":"DeletionByTaintManager","status":"True","type":"DisruptionTarget"}]}}
            delete pods a/impatient
              say Normal TaintManagerEviction on impatient: Marking for deletion Pod a/impatient
            wake after 300s
        "#]],
    );
}

#[test]
fn a_ready_pod_of_a_lost_node_is_ready_no_more() {
    let pod = pod("p", "", "").replace("status: 'False'", "status: 'True'");
    check_after(
        10,
        &CONTROLLER,
        "nodes n1",
        &(node("Unknown", &unreachable("00:09:59")) + &pod),
        expect![[r#"
            patch pods/status a/p {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","reason":"NodeNotReady","status":"False","type":"Ready"}]}}
              say Warning NodeNotReady on p: Node is not ready
            wake after 299s
        "#]],
    );
}

#[test]
fn the_pods_become_unready_in_the_same_plan_as_their_node() {
    let given = node("True", "") + &pod("p", "", "").replace("status: 'False'", "status: 'True'");
    let plan = crate::testing::plan_after(10, &caches(&given), &CONTROLLER, "nodes n1");
    let requests = Vec::from_iter(plan.requests().map(|request| request.action.to_string()));
    assert!(requests[0].starts_with("patch nodes/status n1") && requests[1].starts_with("patch pods/status a/p"));
}

#[test]
fn a_new_leader_or_a_returning_quorum_gives_a_tainted_node_a_fresh_grace_period() {
    let leaving = pod("leaving", ", deletionTimestamp: '2026-01-01T00:00:00Z'", "");
    let lost = node("Unknown", &unreachable("00:00:00")) + &pod("overdue", "", "") + &leaving;
    let waits = expect![[r#"
        wake after 1s
    "#]];
    check_after(9, &CONTROLLER, "nodes n1", &lost, waits);
}

#[test]
fn the_last_node_to_fall_silent_ends_all_evictions() {
    let untaints = expect![[r#"
        patch nodes n1 {"metadata":{"resourceVersion":"10"},"spec":{"taints":[{"effect":"NoSchedule","key":"node.kubernetes.io/unreachable","timeAdded":"2026-01-01T00:09:59Z"}]}}
    "#]];
    check_after(10, &CONTROLLER, "nodes ", &node("Unknown", &unreachable("00:09:59")), untaints);
}

#[test]
fn pressure_keeps_new_pods_away_while_it_lasts() {
    for (condition, key) in [("MemoryPressure", "memory"), ("DiskPressure", "disk"), ("PIDPressure", "pid")] {
        let key = format!("node.kubernetes.io/{key}-pressure");
        let patch = |given: &str| plan_for(&caches(given), &CONTROLLER, "nodes n1").to_string();
        let pressed =
            node("True", "").replace(&format!("{condition}, status: 'False'"), &format!("{condition}, status: 'True'"));
        let taint = format!(r#""taints":[{{"effect":"NoSchedule","key":"{key}","timeAdded":"{NOW}"}}]"#);
        assert!(patch(&pressed).contains(&taint), "{}", patch(&pressed));
        let relieved = node("True", &format!("{{key: {key}, effect: NoSchedule}}, {{key: {key}, effect: NoExecute}}"));
        let users = format!(r#""taints":[{{"effect":"NoExecute","key":"{key}"}}]"#);
        assert!(patch(&relieved).contains(&users), "{}", patch(&relieved));
    }
}

#[test]
fn a_pod_that_is_marked_for_eviction_is_not_marked_again() {
    let mark = "{type: DisruptionTarget, status: 'True', reason: DeletionByTaintManager}, {type: Ready";
    let marked = pod("p", "", "").replace("{type: Ready", mark);
    check(
        &CONTROLLER,
        "nodes n1",
        &(node("True", "{key: k, effect: NoExecute}") + &marked),
        expect![[r#"
        delete pods a/p
          say Normal TaintManagerEviction on p: Marking for deletion Pod a/p
        wake after 10s
    "#]],
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_missing_since_the_masters_started_says_so() {
    for (heard_after, created, expected) in [(0, "00:00:00", true), (11, "00:00:00", false), (0, "00:09:50", false)] {
        let start = Instant::now();
        advance(Duration::from_secs(heard_after)).await;
        let metadata = format!("{{name: n1, creationTimestamp: '2026-01-01T{created}Z'}}");
        let caches = caches(&node("True", "").replace("{name: n1}", &metadata));
        caches.set_first_quorum(start);
        let plan = crate::testing::plan_after(10, &caches, &CONTROLLER, "nodes n1").to_string();
        assert!(plan.contains(super::STOPPED), "{plan}");
        assert_eq!(plan.contains(super::disruption::NOT_BACK), expected, "{plan}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_lease_is_deleted_or_emptied_gets_one_grace_period() {
    let emptied =
        json!({"kind": "Lease", "metadata": {"name": "n1", "namespace": "kube-node-lease", "resourceVersion": "11"}});
    for is_deleted in [true, false] {
        let (caches, start) = (caches(&node("True", "")), Instant::now());
        advance(Duration::from_secs(60)).await;
        if is_deleted {
            caches.of(&LEASES).apply(SourceEvent::Reset(Vec::new(), 11));
        } else {
            see(&caches, emptied.clone());
        }
        assert_eq!(plan_since(&caches, &CONTROLLER, "nodes n1", start).to_string(), "wake after 10s\n");
        advance(Duration::from_secs(10)).await;
        assert!(plan_since(&caches, &CONTROLLER, "nodes n1", start).to_string().contains("say Normal NodeNotReady"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_reports_again_without_renewing_its_lease_gets_one_grace_period() {
    let ready = |revision: &str| {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        json!({"kind": "Node", "metadata": {"name": "n1", "resourceVersion": revision}, "status": status})
    };
    let (caches, start) = (caches(&node("Unknown", "")), Instant::now());
    advance(Duration::from_secs(60)).await;
    see(&caches, ready("11"));
    assert_eq!(plan_since(&caches, &CONTROLLER, "nodes n1", start).to_string(), "wake after 10s\n");
    advance(Duration::from_secs(10)).await;
    // Anybody may have made this change.
    see(&caches, ready("12"));
    assert!(plan_since(&caches, &CONTROLLER, "nodes n1", start).to_string().contains("say Normal NodeNotReady"));
}

#[test]
fn a_node_that_cannot_start_pods_gets_one_taint_that_evicts_nothing() {
    for (ready, evicts) in [("True", false), ("False", true)] {
        let conditions = json!([{"type": "Ready", "status": ready}, {"type": "PodStartFailing", "status": "True"}]);
        let mut node: super::Node = serde_json::from_value(json!({"status": {"conditions": conditions}})).unwrap();
        let taints = super::taints::wanted(&node, &super::NodeLiveness::Renewing, jiff::Timestamp::UNIX_EPOCH).unwrap();
        let names: Vec<String> = taints.iter().map(|taint| format!("{}:{}", taint.key, taint.effect)).collect();
        assert_eq!(names, ["node.kubernetes.io/not-ready:NoSchedule"]);
        node.spec.get_or_insert_default().taints = Some(taints);
        assert_eq!(crate::node_health::is_disrupted(&node), evicts);
    }
}

#[test]
fn taints_from_a_clock_that_was_ahead_get_a_new_date() {
    check_after(
        10,
        &CONTROLLER,
        "nodes n1",
        &node("Unknown", &unreachable("02:10:00")),
        expect![[r#"
        patch nodes n1 {"metadata":{"resourceVersion":"10"},"spec":{"taints":[{"effect":"NoSchedule","key":"node.kubernetes.io/unreachable","timeAdded":"2026-01-01T00:10:00Z"},{"effect":"NoExecute","key":"node.kubernetes.io/unreachable","timeAdded":"2026-01-01T00:10:00Z"}]}}
    "#]],
    );
}

fn tolerating(name: &str, created: &str, tolerations: &str) -> String {
    pod(name, &format!(", creationTimestamp: '2026-01-01T{created}Z'"), &format!(", tolerations: [{tolerations}]"))
}

/// The pods that the plan for the node deletes.
fn evicted(plan: &super::Plan) -> Vec<String> {
    let text = plan.to_string();
    text.lines().filter_map(|line| Some(line.strip_prefix("delete pods a/")?.split(' ').next()?.to_owned())).collect()
}

#[tokio::test(start_paused = true)]
async fn a_toleration_runs_from_when_the_taint_appears_whatever_time_the_taint_has() {
    for time_added in [None, Some("2020-01-01T00:00:00Z"), Some("2030-01-01T00:00:00Z")] {
        let guest = tolerating("guest", "00:00:00", "{operator: Exists, tolerationSeconds: 5}");
        let caches = caches(&(node("True", "") + &guest));
        let tainted = |revision: &str| {
            let taint = json!({"key": "maintenance", "effect": "NoExecute", "timeAdded": time_added});
            let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let metadata = json!({"name": "n1", "resourceVersion": revision});
            json!({"kind": "Node", "metadata": metadata, "spec": {"taints": [taint]}, "status": status})
        };
        advance(Duration::from_secs(60)).await;
        see(&caches, tainted("11"));

        // Another change of the Node does not restart the time.
        advance(Duration::from_secs(4)).await;
        see(&caches, tainted("12"));
        assert_eq!(plan_for(&caches, &CONTROLLER, "nodes n1").to_string(), "wake after 1s\n", "{time_added:?}");
        advance(Duration::from_secs(1)).await;
        assert_eq!(evicted(&plan_for(&caches, &CONTROLLER, "nodes n1")), ["guest"], "{time_added:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_comes_to_a_tainted_node_gets_the_whole_time_of_its_first_toleration() {
    let minute = "{operator: Exists, tolerationSeconds: 60}";
    let scheduled = "{type: PodScheduled, status: 'True', lastTransitionTime: '2026-01-01T00:09:30Z'}, {type: Ready";
    let pods = tolerating("overdue", "00:09:00", minute)
        + &tolerating("new", "00:09:01", minute)
        + &tolerating("scheduled-late", "00:00:00", minute).replace("{type: Ready", scheduled)
        + &tolerating("unlimited", "00:00:00", &format!("{{operator: Exists}}, {minute}"))
        + &tolerating("longest", "00:00:00", &format!("{{operator: Exists, tolerationSeconds: {}}}", i64::MAX));
    let caches = caches(&(node("True", "{key: maintenance, effect: NoExecute}") + &pods));
    advance(Duration::from_hours(2)).await;
    assert_eq!(evicted(&plan_for(&caches, &CONTROLLER, "nodes n1")), ["overdue"]);
}

const MAINTENANCE: &str = "{key: maintenance, effect: NoExecute}";

#[test]
fn a_pod_whose_status_is_refused_stays_and_holds_up_no_other() {
    let given = node("True", MAINTENANCE) + &pod("refused", "", "") + &pod("other", "", "");
    let done = plan_for(&caches(&given), &CONTROLLER, "nodes n1").despite("pods/status a/refused");
    assert!(done.contains("delete pods a/other") && !done.contains("a/refused"), "{done}");
}

#[test]
fn pods_are_evicted_although_the_nodes_own_taints_are_refused() {
    let given = node("False", MAINTENANCE) + &pod("p", "", "");
    let done = plan_for(&caches(&given), &CONTROLLER, "nodes n1").despite("patch nodes n1");
    assert!(done.contains("delete pods a/p"), "{done}");
}

#[test]
fn a_taint_that_is_about_to_be_removed_evicts_nothing() {
    let taints = unreachable("00:00:00").replace("unreachable", "not-ready");
    let owner = ", ownerReferences: [{apiVersion: batch/v1, kind: Job, name: j, uid: j, controller: true}]";
    for (ready, count) in [("False", 1), ("True", 0)] {
        let given = node(ready, &taints) + &pod("p", owner, "");
        assert_eq!(evicted(&plan_for(&caches(&given), &CONTROLLER, "nodes n1")).len(), count, "{ready}");
    }
}

#[test]
fn a_lost_node_whose_status_is_refused_is_treated_as_suspected() {
    let guest = pod("guest", "", "");
    let ready = pod("ready", "", ", tolerations: [{operator: Exists}]").replace("status: 'False'", "status: 'True'");
    let caches = caches(&(node("True", MAINTENANCE) + &guest + &ready));

    let plan = plan_refused(10, &caches, &CONTROLLER, "nodes n1", (Verb::UpdateStatus, NODES));
    let done = plan.despite("nodes/status");
    assert!(done.contains("node.kubernetes.io/unreachable") && done.contains("delete pods a/guest"), "{done}");
    assert!(!done.contains("a/ready") && plan.events.is_empty(), "{plan}");
}

#[test]
fn a_node_whose_taint_is_refused_does_not_hold_up_its_zone() {
    let waiting = node("False", "{key: node.kubernetes.io/not-ready, effect: NoSchedule}");
    let healthy = node("True", "").replace("n1", "n3");
    let mut caches = caches(&[waiting.clone(), waiting.replace("n1", "n2"), healthy].join("\n---\n"));
    let renewals = Renewals::new(|_, stored| stored + Duration::from_secs(10));
    crate::testing::configure(&mut caches, |options| options.renewals = Some(renewals));

    let first = crate::testing::plan_after(10, &caches, &CONTROLLER, "nodes ").to_string();
    let second = plan_refused(10, &caches, &CONTROLLER, "nodes ", (Verb::Update, NODES)).to_string();
    assert!(first.starts_with("patch nodes n1") && second.starts_with("patch nodes n2"), "{first}{second}");
}

#[test]
fn a_finished_pod_goes_for_an_administrators_taint_but_not_for_a_lost_node() {
    let owner = ", ownerReferences: [{apiVersion: batch/v1, kind: Job, name: j, uid: j, controller: true}]";
    let finished = pod("p", owner, "").replace("Running", "Succeeded");
    for (node, count) in [(node("True", MAINTENANCE), 1), (node("Unknown", &unreachable("00:00:00")), 0)] {
        let plan = crate::testing::plan_after(10, &caches(&(node + &finished)), &CONTROLLER, "nodes n1");
        assert_eq!(evicted(&plan).len(), count, "{plan}");
    }
}
