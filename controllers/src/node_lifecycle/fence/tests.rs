//! When the fenced pods of a lost node are removed, and when they are not.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::framework::caches::Renewals;
use crate::framework::plan::Plan;
use crate::node_lifecycle::CONTROLLER;
use crate::testing::{caches, plan_since, see};

const RENEWED: &str = "2020-01-01T00:00:00.000001Z";
const CONFIRM: &str = "patch leases.coordination.k8s.io kube-node-lease/lost";
const MARK: [&str; 2] = [CONFIRM, "delete pods a/db-0"];
const REMOVE: [&str; 3] = [CONFIRM, "patch pods/status a/db-0", "delete pods a/db-0 grace=0s"];
const NOTHING: [&str; 0] = [];

/// A node that is lost with a StatefulSet's pod, beside a healthy one.
struct Case {
    pod: Value,
    /// More objects for the caches.
    extra: Vec<Value>,
    lease: Value,
    other: Value,
    other_is_alive: bool,
    /// Since the last renewal.
    seconds: u64,
    /// Since this leader began, or its quorum returned.
    watching: u64,
    /// Since the last heartbeat that is not stored, if the controllers are told of those.
    heartbeat: Option<u64>,
}

impl Case {
    fn new() -> Self {
        let pod = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "db-0", "namespace": "a", "uid": "u", "annotations": {"kontiki.io/fence": "true"},
                "labels": {"statefulset.kubernetes.io/pod-name": "db-0"}},
            "spec": {"nodeName": "lost"},
            "status": {"phase": "Running", "startTime": "2026-01-01T00:00:00Z",
                "conditions": [{"type": "kontiki.io/FenceArmed", "status": "True"}]}});
        Self {
            pod,
            extra: Vec::new(),
            lease: lease("lost"),
            other: node("other", "True"),
            other_is_alive: true,
            seconds: 35,
            watching: 35,
            heartbeat: None,
        }
    }

    fn marked() -> Self {
        Self::new().with("/metadata", "deletionTimestamp", json!("2026-01-01T00:00:00Z"))
    }

    fn with(mut self, parent: &str, field: &str, value: Value) -> Self {
        let parent = self.pod.pointer_mut(parent).unwrap().as_object_mut().unwrap();
        parent.insert(field.to_owned(), value);
        parent.retain(|_, value| !value.is_null());
        self
    }

    async fn reconcile(self) -> Plan {
        let mut caches = caches("");
        for object in
            [node("lost", "Unknown"), self.other, lease("other"), self.lease, self.pod].into_iter().chain(self.extra)
        {
            see(&caches, object);
        }
        tokio::time::advance(Duration::from_secs(self.seconds)).await;
        if let Some(seconds) = self.heartbeat {
            let heard = Instant::now() - Duration::from_secs(seconds);
            let renewals = Renewals::new(move |node, stored| if node == "lost" { heard } else { stored });
            crate::testing::configure(&mut caches, |options| options.renewals = Some(renewals));
        }
        if self.other_is_alive {
            let mut renewed = lease("other");
            renewed["metadata"]["resourceVersion"] = json!("11");
            see(&caches, renewed);
        }
        plan_since(&caches, &CONTROLLER, "nodes lost", Instant::now() - Duration::from_secs(self.watching))
    }

    /// The requests of the plan without their bodies, and when it wakes.
    async fn plan(self) -> (Vec<String>, Option<Duration>) {
        let plan = self.reconcile().await;
        let requests = plan.requests().map(|request| request.action.to_string());
        (requests.map(|text| text.split(" {").next().unwrap().to_owned()).collect(), plan.wake_after)
    }

    async fn requests(self) -> Vec<String> {
        self.plan().await.0
    }
}

fn node(name: &str, ready: &str) -> Value {
    let conditions =
        ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"].map(|kind| json!({"type": kind, "status": ready}));
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": {"conditions": conditions},
        "spec": {"taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]}})
}

fn lease(name: &str) -> Value {
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "namespace": "kube-node-lease", "annotations": {"kontiki.io/fence-heartbeat-time": RENEWED}},
        "spec": {"renewTime": RENEWED, "leaseDurationSeconds": 10}})
}

#[tokio::test(start_paused = true)]
async fn a_fenced_pod_is_marked_and_then_removed_once_its_deadline_has_passed() {
    for case in [Case::new, Case::marked] {
        let early = Case { seconds: 34, watching: 34, ..case() };
        assert_eq!(early.plan().await, (Vec::new(), Some(Duration::from_secs(1))));
    }
    assert_eq!(Case::new().requests().await, MARK);
    assert_eq!(Case::marked().requests().await, REMOVE);
    let hasty = Case::new().with("/spec", "terminationGracePeriodSeconds", json!(0));
    assert_eq!(hasty.requests().await, [CONFIRM, "delete pods a/db-0 grace=1s"]);
    let never_started = Case::marked().with("", "status", json!({"phase": "Pending"}));
    assert_eq!(never_started.requests().await, REMOVE);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_may_run_without_a_fence_stays() {
    let condition = |status| json!([{"type": "kontiki.io/FenceArmed", "status": status}]);
    let mut old_agent = Case::marked();
    old_agent.lease["metadata"]["annotations"] = json!({});
    let mut downgraded = Case::marked();
    downgraded.lease["spec"]["renewTime"] = json!("2020-01-01T00:00:03.000000Z");
    for (what, case) in [
        ("an old agent", old_agent),
        ("an old agent after a new one", downgraded),
        ("an old shim", Case::marked().with("/status", "conditions", condition("False"))),
        ("annotated after the node was lost", Case::marked().with("/status", "conditions", Value::Null)),
        ("the annotation was removed", Case::marked().with("/metadata", "annotations", Value::Null)),
        ("switched off", Case::marked().with("/metadata/annotations", "kontiki.io/fence", json!("false"))),
        (
            "not of a StatefulSet",
            Case::marked().with("/metadata", "labels", Value::Null).with("/status", "conditions", Value::Null),
        ),
    ] {
        assert_eq!(Case { seconds: 600, watching: 600, ..case }.requests().await, NOTHING, "{what}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_or_a_returned_quorum_gives_the_node_a_grace_period() {
    assert_eq!(Case { seconds: 600, watching: 9, ..Case::new() }.requests().await, NOTHING);
    assert_eq!(Case { watching: 10, ..Case::new() }.requests().await, MARK);
}

#[tokio::test(start_paused = true)]
async fn pods_stay_in_a_full_disruption_and_when_they_tolerate_it_for_ever() {
    let alone = Case { other_is_alive: false, ..Case::new() };
    assert_eq!(alone.plan().await, (Vec::new(), Some(Duration::from_secs(1))));
    let mut beside_simulated = Case::new();
    beside_simulated.other["metadata"]["labels"] = json!({"kontiki.io/simulated": "true"});
    assert_eq!(beside_simulated.requests().await, NOTHING);
    let tolerating = |toleration| Case::new().with("/spec", "tolerations", json!([toleration]));
    assert_eq!(tolerating(json!({"operator": "Exists"})).requests().await, NOTHING);
    assert_eq!(tolerating(json!({"operator": "Exists", "tolerationSeconds": 300})).requests().await, MARK);
}

#[tokio::test(start_paused = true)]
async fn an_event_says_why_a_pod_that_asks_for_a_fence_stays() {
    let unarmed = Case::new().with("/status", "conditions", Value::Null);
    assert!(unarmed.reconcile().await.to_string().contains("say Warning FenceNotArmed on db-0"));
    assert!(Case::new().reconcile().await.events.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_fence_of_a_node_that_sends_heartbeats_counts_from_the_last_of_those() {
    let case = |heartbeat| Case { seconds: 600, watching: 600, heartbeat, ..Case::marked() };
    assert_eq!(case(Some(34)).plan().await, (Vec::new(), Some(Duration::from_secs(1))));
    assert_eq!(case(Some(35)).requests().await, REMOVE);
}

#[tokio::test(start_paused = true)]
async fn a_removal_needs_the_lease_and_the_pods_own_status_and_nothing_else() {
    let named = |case: Case, name: &str| case.with("/metadata", "name", json!(name)).pod;
    let mut cordoned = node("lost", "Unknown");
    cordoned["metadata"]["resourceVersion"] = json!("11");
    cordoned["spec"]["unschedulable"] = json!(true);
    let extra = vec![cordoned, named(Case::marked(), "db-1"), named(Case::new(), "db-2")];
    let plan = Case { extra, ..Case::marked() }.reconcile().await;

    let deleted = |refused: &str| {
        let done = plan.despite(refused);
        Vec::from_iter(done.lines().filter_map(|line| line.strip_prefix("delete pods a/"))).join(", ")
    };
    assert_eq!(deleted("patch nodes lost"), "db-0 grace=0s, db-1 grace=0s, db-2");
    assert_eq!(deleted("pods/status a/db-0"), "db-1 grace=0s, db-2");
    assert_eq!(deleted("delete pods a/db-0"), "db-1 grace=0s, db-2");
    assert_eq!(deleted(CONFIRM), "");
}
