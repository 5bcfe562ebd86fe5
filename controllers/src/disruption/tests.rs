use std::sync::Arc;

use client::source::wire::stored_object;
use client::{Resource, SourceEvent};
use expect_test::{Expect, expect};
use serde_json::json;

use super::CONTROLLER;
use crate::framework::caches::resources::CUSTOM_RESOURCE_DEFINITIONS;
use crate::framework::caches::{Caches, Served};
use crate::testing::{self, caches, plan_for};

const ITEM: &str = "poddisruptionbudgets a/web";

/// The budget `a/web` with this limit and this status.
fn budget(limit: &str, status: &str) -> String {
    let metadata = "metadata: {name: web, namespace: a, uid: b1, generation: 1}";
    let spec = format!("spec: {{selector: {{matchLabels: {{app: web}}}}, {limit}}}");
    format!("{{apiVersion: policy/v1, kind: PodDisruptionBudget, {metadata}, {spec}, status: {{{status}}}}}")
}

/// A pod that is ready or not, with more metadata.
fn pod(name: &str, ready: &str, metadata: &str) -> String {
    let created = "creationTimestamp: '2026-01-01T00:00:00Z'";
    let metadata = format!("{{name: {name}, namespace: a, uid: {name}, labels: {{app: web}}, {created}, {metadata}}}");
    let status = format!("{{phase: Running, conditions: [{{type: Ready, status: '{ready}'}}]}}");
    format!("\n---\n{{apiVersion: v1, kind: Pod, metadata: {metadata}, status: {status}}}")
}

/// Whose a pod is.
fn owner(api_version: &str, kind: &str, name: &str) -> String {
    format!(
        "ownerReferences: [{{apiVersion: {api_version}, kind: {kind}, name: {name}, uid: {name}, controller: true}}]"
    )
}

/// Something that asks for a number of pods, and has a controller itself perhaps.
fn workload(api_version: &str, kind: &str, name: &str, replicas: u32, metadata: &str) -> String {
    let metadata = format!("{{name: {name}, namespace: a, uid: {name}, {metadata}}}");
    let spec = format!("{{replicas: {replicas}, selector: {{}}, template: {{}}}}");
    format!("\n---\n{{apiVersion: {api_version}, kind: {kind}, metadata: {metadata}, spec: {spec}}}")
}

#[track_caller]
fn check(given: &str, expect: Expect) {
    testing::check(&CONTROLLER, ITEM, given, expect);
}

/// Allowed disruptions, pods that are healthy, that must be, and that there should be; or what is said instead.
#[track_caller]
fn counts(caches: &Caches, expect: &str) {
    let plan = plan_for(caches, &CONTROLLER, ITEM);
    let text = plan.to_string();
    let patch = text.split_once(" a/web ").and_then(|(_, rest)| rest.lines().next()).unwrap();
    let status = serde_json::from_str::<serde_json::Value>(patch).unwrap()["status"].take();
    let fields = ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"];
    let numbers: Vec<String> = fields.iter().map(|field| status[*field].to_string()).collect();
    let message = status["conditions"][0]["message"].as_str().unwrap();
    assert_eq!(format!("{} {message}", numbers.join(" ")).trim_end(), expect);
}

#[test]
fn what_is_healthy_beyond_the_limit_may_go() {
    let pods = pod("web-0", "True", "") + &pod("web-1", "True", "") + &pod("web-2", "False", "");
    let other = pod("db-0", "True", "").replace("app: web", "app: db");
    check(
        &(budget("minAvailable: 1", "") + &pods + &other),
        expect![[r#"
        patch poddisruptionbudgets.policy/status a/web {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"","observedGeneration":1,"reason":"SufficientPods","status":"True","type":"DisruptionAllowed"}],"currentHealthy":2,"desiredHealthy":1,"disruptionsAllowed":1,"expectedPods":3,"observedGeneration":1}}
    "#]],
    );
    let condition = "{type: DisruptionAllowed, status: 'True', reason: SufficientPods, message: '', \
                     observedGeneration: 1, lastTransitionTime: '2026-01-01T00:05:00Z'}";
    let status = format!(
        "disruptionsAllowed: 1, currentHealthy: 2, desiredHealthy: 1, expectedPods: 3, observedGeneration: 1, \
         conditions: [{condition}]"
    );
    check(
        &(budget("minAvailable: 1", &status) + &pods),
        expect![[r#"
        nothing to do
    "#]],
    );
    check(
        &(budget("minAvailable: 2", &status) + &pods),
        expect![[r#"
        patch poddisruptionbudgets.policy/status a/web {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"","observedGeneration":1,"reason":"InsufficientPods","status":"False","type":"DisruptionAllowed"}],"desiredHealthy":2,"disruptionsAllowed":0}}
    "#]],
    );
    check(
        &budget("minAvailable: 0", &status),
        expect![[r#"
        patch poddisruptionbudgets.policy/status a/web {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"","observedGeneration":1,"reason":"InsufficientPods","status":"False","type":"DisruptionAllowed"}],"currentHealthy":0,"desiredHealthy":0,"disruptionsAllowed":0,"expectedPods":0}}
        say Normal NoPods on web: No pod is selected
    "#]],
    );
}

#[test]
fn an_evicted_pod_is_missed_until_it_goes_or_has_stayed_too_long() {
    let evicted = "disruptedPods: {gone: '2026-01-01T00:09:30Z', leaving: '2026-01-01T00:09:30Z', \
                   waiting: '2026-01-01T00:09:30Z', stayed: '2026-01-01T00:08:00Z', next: '2026-01-01T00:09:30Z'}";
    let pods = pod("leaving", "True", "deletionTimestamp: '2026-01-01T00:10:10Z'")
        + &pod("waiting", "True", "")
        + &pod("stayed", "True", "")
        + &pod("next", "True", "").replace("00:00:00Z", "00:09:40Z");
    check(
        &(budget("minAvailable: 1", evicted) + &pods),
        expect![[r#"
        patch poddisruptionbudgets.policy/status a/web {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"","observedGeneration":1,"reason":"SufficientPods","status":"True","type":"DisruptionAllowed"}],"currentHealthy":2,"desiredHealthy":1,"disruptedPods":{"gone":null,"leaving":null,"next":null,"stayed":null},"disruptionsAllowed":1,"expectedPods":4,"observedGeneration":1}}
        say Warning NotDeleted on stayed: The pod was evicted, and stayed
        wake after 90s
    "#]],
    );
}

#[test]
fn a_part_is_one_of_what_was_asked_for() {
    let ready = |api_version: &str, kind: &str, name: &str| {
        pod(&format!("{name}-pod"), "True", &owner(api_version, kind, name))
    };
    let deployment = workload("apps/v1", "Deployment", "web", 10, "")
        + &workload("apps/v1", "ReplicaSet", "old", 3, &owner("apps/v1", "Deployment", "web"))
        + &workload("apps/v1", "ReplicaSet", "new", 9, &owner("apps/v1", "Deployment", "web"))
        + &ready("apps/v1", "ReplicaSet", "old")
        + &ready("apps/v1", "ReplicaSet", "new");
    let others = workload("apps/v1", "StatefulSet", "db", 4, "")
        + &workload("v1", "ReplicationController", "past", 2, "")
        + &workload("apps/v1", "ReplicaSet", "alone", 1, "")
        + &ready("apps/v1", "StatefulSet", "db")
        + &ready("v1", "ReplicationController", "past")
        + &ready("apps/v1", "ReplicaSet", "alone");
    for (limit, pods, expect) in [
        ("maxUnavailable: 9", &deployment, "1 2 1 10"),
        ("maxUnavailable: 75%", &deployment, "0 2 2 10"),
        ("minAvailable: 11%", &deployment, "0 2 2 10"),
        ("minAvailable: 1%", &deployment, "1 2 1 10"),
        ("minAvailable: 10%", &others, "2 3 1 7"),
        ("maxUnavailable: 100", &others, "3 3 0 7"),
        ("minAvailable: 50%", &pod("free", "True", ""), "0 1 0 0"),
        ("minAvailable: 1%", &ready("apps/v1", "DaemonSet", "log"), {
            "0 null null null it is not known how many pods DaemonSet log should have"
        }),
        ("minAvailable: 1", &ready("apps/v1", "DaemonSet", "log"), "0 1 1 1"),
    ] {
        counts(&caches(&(budget(limit, "") + pods)), expect);
    }
}

#[test]
fn kinds_that_users_define_say_where_they_ask() {
    let widgets = Resource::new("example.com", "v1", "widgets");
    let caches =
        caches(&(budget("maxUnavailable: 1", "") + &pod("p", "True", &owner("example.com/v1", "Widget", "w"))));
    let served = Served { resource: widgets.clone(), kind: "Widget".to_owned(), namespaced: true, deletable: true };
    caches.set_served(vec![served]);
    let see = |resource: &Resource, object: serde_json::Value| {
        caches.of(resource).apply(SourceEvent::Applied(Arc::new(stored_object(&object.to_string()).unwrap())));
    };
    let widget = json!({"name": "w", "namespace": "a", "uid": "w", "resourceVersion": "10"});
    see(&widgets, json!({"metadata": widget, "spec": {"size": 2}}));
    counts(&caches, "0 null null null it is not known how many pods Widget w should have");
    let scale = json!({"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"});
    let versions = json!([{"name": "v2"}, {"name": "v1", "subresources": {"scale": scale}}]);
    let metadata = json!({"name": "widgets.example.com", "resourceVersion": "11"});
    see(&CUSTOM_RESOURCE_DEFINITIONS, json!({"metadata": metadata, "spec": {"versions": versions}}));
    counts(&caches, "0 1 1 2");
}

#[test]
fn who_cannot_count_allows_nothing_and_looks_again() {
    let status = "disruptionsAllowed: 3, currentHealthy: 4, desiredHealthy: 1, expectedPods: 4, observedGeneration: 1";
    let pods = pod("p", "True", &owner("apps/v1", "ReplicaSet", "unknown"));
    check(
        &(budget("maxUnavailable: 1", status) + &pods),
        expect![[r#"
        patch poddisruptionbudgets.policy/status a/web {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"it is not known how many pods ReplicaSet unknown should have","observedGeneration":1,"reason":"SyncFailed","status":"False","type":"DisruptionAllowed"}],"disruptionsAllowed":0}}
        say Warning CalculateExpectedPodCountFailed on web: The pods that should be there cannot be counted: it is not known how many pods ReplicaSet unknown should have
        wake after 10s
    "#]],
    );
}

#[test]
fn the_daemon_set_of_a_proxy_does_not_change_its_budget() {
    let given = budget("maxUnavailable: 1", "")
        + &workload("apps/v1", "ReplicaSet", "set", 1, "")
        + &pod("p1", "True", &owner("apps/v1", "ReplicaSet", "set"));
    let per_node = pod("p2", "True", &owner("apps/v1", "DaemonSet", "proxy"));
    let per_node = per_node.replace("app: web", "app: web, kontiki.io/per-node: 'true'");
    let plan = |given: &str| plan_for(&caches(given), &CONTROLLER, ITEM).to_string();
    assert_eq!(plan(&format!("{given}{per_node}")), plan(&given));
}
