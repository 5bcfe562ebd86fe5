//! Single plans: what goes on when a write is refused, and the limits of names and annotations.

use apimachinery::env::Env;
use apimachinery::names::dns1123_subdomain;
use client::{Key, Resource};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::deployment::CONTROLLER;
use crate::framework::caches::resources::{DEPLOYMENTS, REPLICA_SETS};
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Failure, Failures, Item, Occurrence, Verb, Waker};
use crate::testing::{NOW, caches, see, text};

const REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
const CREATION: Option<(Verb, Resource)> = Some((Verb::Create, REPLICA_SETS));
const UPDATE: Option<(Verb, Resource)> = Some((Verb::Update, REPLICA_SETS));

fn spec(replicas: i32, image: &str) -> Value {
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": image}]}});
    json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template})
}

/// It asks for the image `new`, in a generation that has not been observed.
fn deployment(replicas: i32) -> Value {
    let metadata = json!({"namespace": "a", "name": "web", "uid": "web", "generation": 2});
    let mut spec = spec(replicas, "new");
    spec["progressDeadlineSeconds"] = 60.into();
    let status = json!({"observedGeneration": 1});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec, "status": status})
}

/// It is named after its image, and all of its pods are available.
fn replica_set(image: &str, revision: i32, replicas: i32) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "web", "controller": true});
    let metadata = json!({
        "namespace": "a", "name": image, "uid": image, "labels": {"app": "web"},
        "annotations": {REVISION: revision.to_string()}, "ownerReferences": [owner],
    });
    let status = json!({"replicas": replicas, "availableReplicas": replicas});
    let spec = spec(replicas, image);
    json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata, "spec": spec, "status": status})
}

/// The plan for the first object, after a plan of which `refused` was forbidden.
fn plan(objects: &[&Value], refused: Option<(Verb, Resource)>) -> Plan {
    let caches = caches("");
    objects.iter().for_each(|object| see(&caches, (*object).clone()));
    let mut last_failures = Failures::default();
    if refused.is_some() {
        last_failures.add(refused, Failure { reason: "Forbidden".to_owned(), message: "no".to_owned() });
    }

    let context = Context {
        caches: &caches,
        env: &Env::real(),
        now: NOW.parse().unwrap(),
        instant: Instant::now(),
        watching_since: Instant::now(),
        seed: 7,
        last_failures,
    };
    let item = Item::new(DEPLOYMENTS, Key::new("a", text(&objects[0]["metadata"]["name"])));
    (CONTROLLER.reconcile)(&context, &item).unwrap()
}

fn progressing(status: &str, reason: &str) -> Value {
    json!([{"type": "Progressing", "status": status, "reason": reason, "lastUpdateTime": "2026-01-01T00:00:00Z"}])
}

/// `…` separates the parts that the text must have.
#[track_caller]
fn check(text: &str, present: &str, absent: &[&str]) {
    assert!(present.split('…').all(|part| text.contains(part)), "{text}");
    assert!(!absent.iter().any(|part| text.contains(part)), "{text}");
}

#[test]
fn a_refused_replica_set_is_reported_until_it_is_created() {
    let mut deployment = deployment(1);
    assert_eq!(plan(&[&deployment], None).despite("create"), "");

    let retry = plan(&[&deployment], CREATION);
    let error = r#"Failed to create new replica set…: no","reason":"ReplicaSetCreateError","status":"False""#;
    check(&retry.despite("create replicasets"), error, &["NewReplicaSetCreated", "observedGeneration", REVISION]);
    check(retry.to_string().lines().last().unwrap(), "NewReplicaSetCreated…observedGeneration…/revision", &[]);

    // A new leader knows of no failure.
    deployment["status"]["conditions"] = progressing("False", "ReplicaSetCreateError");
    assert_eq!(plan(&[&deployment], None).despite("create replicasets"), "");
}

#[test]
fn a_rollout_whose_scaling_is_refused_reaches_its_deadline() {
    let mut deployment = deployment(2);
    deployment["status"]["conditions"] = progressing("True", "NewReplicaSetCreated");
    let accepted = plan(&[&deployment, &replica_set("new", 1, 0)], UPDATE).despite("patch replicasets");
    check(&accepted, "ProgressDeadlineExceeded", &["observedGeneration"]);
}

#[test]
fn a_new_revision_is_not_taken_for_the_completed_one() {
    let mut deployment = deployment(1);
    deployment["status"]["conditions"] = progressing("True", "NewReplicaSetAvailable");
    let mut without_pods = replica_set("new", 2, 1);
    without_pods["status"] = json!({"replicas": 0});

    deployment["metadata"]["annotations"] = json!({REVISION: "1"});
    check(&plan(&[&deployment, &without_pods], None).to_string(), "FoundNewReplicaSet", &["NewReplicaSetAvailable"]);

    deployment["metadata"]["annotations"] = json!({REVISION: "2"});
    check(&plan(&[&deployment, &without_pods], None).to_string(), "NewReplicaSetAvailable", &["FoundNewReplicaSet"]);
}

#[test]
fn a_refused_release_or_clean_up_stops_nothing() {
    let mut deployment = deployment(2);
    deployment["spec"]["revisionHistoryLimit"] = 0.into();
    let mut stray = replica_set("stray", 1, 1);
    stray["metadata"]["labels"]["app"] = "other".into();
    let releasing = plan(&[&deployment, &stray, &replica_set("new", 2, 1)], None);
    check(&releasing.despite("a/stray"), r#""spec":{"replicas":2}…observedGeneration"#, &[]);

    let sets = [replica_set("new", 3, 2), replica_set("old", 2, 0), replica_set("older", 1, 0)];
    let cleaning = plan(&[&deployment, &sets[0], &sets[1], &sets[2]], None);
    check(&cleaning.despite("a/older"), "delete replicasets.apps a/old…NewReplicaSetAvailable", &[]);
}

#[test]
fn a_refused_adoption_stops_the_rollout_but_not_the_counts() {
    let mut orphan = replica_set("new", 2, 1);
    orphan["metadata"]["ownerReferences"] = json!([]);
    let accepted = plan(&[&deployment(1), &orphan, &replica_set("old", 1, 1)], UPDATE).despite("a/new");
    check(&accepted, r#""availableReplicas":1"#, &["create", "observedGeneration"]);
}

#[test]
fn a_paused_one_does_not_delete_the_replica_set_that_it_scales_up() {
    let mut deployment = deployment(2);
    deployment["spec"]["paused"] = true.into();
    deployment["spec"]["revisionHistoryLimit"] = 0.into();
    let plan = plan(&[&deployment, &replica_set("old", 1, 0)], None);
    check(&plan.to_string(), "Scaled up replica set old", &["delete"]);
}

#[test]
fn a_replica_set_of_the_right_size_is_left_alone() {
    for (field, value) in [("paused", json!(true)), ("strategy", json!({"type": "Recreate"}))] {
        for replicas in [0, 2] {
            let mut deployment = deployment(replicas);
            deployment["spec"][field] = value.clone();
            let plan = plan(&[&deployment, &replica_set("new", 1, replicas)], None);
            check(&plan.to_string(), "observedGeneration", &["patch replicasets"]);
        }
    }
}

#[test]
fn a_selector_with_the_hash_gets_no_replica_set_and_keeps_its_pods() {
    let mut deployment = deployment(1);
    deployment["spec"]["strategy"] = json!({"type": "Recreate"});
    deployment["spec"]["selector"]["matchLabels"]["pod-template-hash"] = "x".into();
    deployment["spec"]["template"]["metadata"]["labels"]["pod-template-hash"] = "x".into();
    let mut old = replica_set("old", 1, 1);
    old["metadata"]["labels"]["pod-template-hash"] = "x".into();

    let error = r#""reason":"ReplicaSetCreateError","status":"False"…say Warning ReplicaSetCreateError"#;
    check(&plan(&[&deployment], None).to_string(), error, &["replicasets"]);
    check(&plan(&[&deployment, &old], None).to_string(), error, &["replicasets"]);
}

#[test]
fn a_long_name_is_shortened() {
    // One of the last two has a dot where it is cut.
    for name in ["a".repeat(253), "a.".repeat(126) + "a", "a".to_owned() + &"a.".repeat(125) + "a"] {
        let mut deployment = deployment(1);
        deployment["metadata"]["name"] = name.as_str().into();
        let plan = plan(&[&deployment], None);
        let Action::Create { body, .. } = &plan.requests().next().unwrap().action else { panic!("{plan}") };

        let chosen = text(&body["metadata"]["name"]);
        assert!(dns1123_subdomain(chosen).is_empty() && chosen.len() >= 252, "{chosen}");
        assert!(chosen.ends_with(text(&body["metadata"]["labels"]["pod-template-hash"])));
    }
}

#[test]
fn the_oldest_revisions_leave_a_long_history() {
    let mut revived = replica_set("new", 7, 0);
    revived["metadata"]["annotations"][REVISION_HISTORY] = format!("1{}", ",2".repeat(999)).into();
    let plan = plan(&[&deployment(1), &revived, &replica_set("old", 8, 1)], None);
    check(&plan.to_string(), &format!(r#""{REVISION_HISTORY}":"{}7""#, "2,".repeat(999)), &[]);
}

#[test]
fn the_deletion_of_an_orphan_wakes_the_deployments_that_may_wait_for_its_name() {
    let caches = caches("");
    for (kind, name) in [("Deployment", "web"), ("ReplicaSet", "web-1")] {
        see(&caches, json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "a"}}));
    }
    let key = Key::new("a", "web-1");
    let orphan = caches.get(&REPLICA_SETS, &key);
    let deletion =
        Occurrence { caches: &caches, resource: &REPLICA_SETS, key: &key, before: orphan.as_ref(), after: None };

    let mut woken = Vec::new();
    crate::deployment::of_replica_set(&deletion, &mut Waker(&mut |item| woken.push(item)));
    assert_eq!(woken, [Item::new(DEPLOYMENTS, Key::new("a", "web"))]);
}
