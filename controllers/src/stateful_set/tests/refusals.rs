//! Tests of what goes on when a write is refused.

use expect_test::expect;

use super::SET;
use super::fixture::{Sts, pod, revision, running, unready};
use super::storage::{claim, owned_by, set};
use crate::framework::Verb;
use crate::framework::caches::resources::CONTROLLER_REVISIONS;
use crate::stateful_set::CONTROLLER;
use crate::testing::{caches, check_failed, plan_for};

fn parallel(replicas: u32, retention: &str) -> String {
    set(replicas, retention).replace("serviceName", "podManagementPolicy: Parallel, serviceName")
}

/// The verbs and names of the writes that succeed, apart from the status.
fn despite(refused: &str, given: &str) -> String {
    let accepted = plan_for(&caches(given), &CONTROLLER, SET).despite(refused);
    let writes = accepted.lines().filter(|line| !line.contains("statefulsets")).map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        format!("{} {}", words[0], words[2].trim_start_matches("a/"))
    });
    writes.collect::<Vec<_>>().join(", ")
}

#[test]
fn a_pod_needs_only_its_own_claims() {
    let given = parallel(5, "") + &claim(1, "") + &claim(3, "") + &pod(2, "v1", "status: {phase: Pending}");
    assert_eq!(despite("create persistentvolumeclaims", &given), "create web-1, create web-3");
}

#[test]
fn a_refused_pod_stops_further_claims_in_this_plan_and_the_next() {
    assert_eq!(despite("create pods", &parallel(40, "")), "create data-web-0");
    assert_eq!(despite("create pods", &(parallel(40, "") + &claim(0, ""))), "");
}

#[test]
fn a_refused_pod_does_not_stop_those_of_its_batch() {
    let claims: String = (0..4).map(|ordinal| claim(ordinal, "")).collect();
    assert_eq!(despite("pods a/web-1", &(parallel(4, "") + &claims + &running(0, "v1"))), "create web-2");
}

#[test]
fn a_refusal_does_not_stop_the_new_claims_of_its_batch() {
    let grown = parallel(4, "") + &running(0, "v1") + &claim(0, "");
    assert_eq!(despite("a/data-web-1", &grown), "create data-web-2, create web-2");
    assert_eq!(despite("pods a/web-1", &(grown + &claim(1, ""))), "create data-web-2, create web-2");
}

#[test]
fn the_pods_of_a_parallel_set_are_tended_independently() {
    let unlabelled = running(0, "v1").replace("statefulset.kubernetes.io/pod-name: web-0, ", "");
    let pods = unlabelled + &pod(1, "v1", "status: {phase: Failed}") + &running(3, "v1");
    let given = parallel(3, "") + &claim(2, "") + &pods;
    assert_eq!(despite("a/web-0", &given), "create web-2, delete web-1, delete web-3");
    assert_eq!(despite("a/web-1", &given), "create web-2, patch web-0, delete web-3");
    assert_eq!(despite("a/web-2", &given), "patch web-0, delete web-1, delete web-3");
}

#[test]
fn an_update_deletes_no_pod_while_pods_are_refused() {
    let set = Sts::new(2).image("v2").spec("podManagementPolicy: Parallel").build();
    let given = set + &revision(1, "v1") + &revision(2, "v2") + &unready(0, "v1");
    assert_eq!(despite("patch statefulsets", &given), "create web-1, delete web-0");
    assert_eq!(despite("create pods", &given), "");
}

#[test]
fn a_pod_is_deleted_only_after_its_own_claims_have_their_owner() {
    let surplus = running(0, "v1") + &claim(0, "") + &running(1, "v1") + &claim(1, "");
    let given = parallel(0, "whenScaled: Delete") + &surplus;
    assert_eq!(despite("a/data-web-1", &given), "patch data-web-0, delete web-0");

    // The set has grown again, and the pod would take its claim along.
    let failed = pod(0, "v1", "status: {phase: Failed}") + &claim(0, &owned_by("Pod", "web-0", "web-0"));
    assert_eq!(despite("a/data-web-0", &(set(1, "whenScaled: Delete") + &failed)), "");
}

#[test]
fn a_refused_release_or_revision_deletion_stops_no_pod() {
    let relabelled = running(1, "v1").replace("app: web", "app: db");
    let set = Sts::new(1).spec("revisionHistoryLimit: 0").build();
    let given = set + &revision(1, "v0") + &revision(2, "v1") + &relabelled;
    assert_eq!(despite("patch pods", &given), "delete web-v0, create web-0");
    assert_eq!(despite("delete controllerrevisions", &given), "patch web-1, create web-0");
    assert_eq!(despite("create pods", &given), "patch web-1, delete web-v0");
}

#[test]
fn a_refused_revision_is_reported_and_the_history_makes_room_for_it() {
    let set = Sts::new(1).settled().image("v3").spec("revisionHistoryLimit: 0").build();
    let given = set + &revision(1, "v1") + &revision(2, "v2") + &running(0, "v2");
    let plan = plan_for(&caches(&given), &CONTROLLER, SET);
    assert_eq!(plan.requests().next().unwrap().on_failure.as_ref().unwrap().reason, "FailedCreate");
    check_failed(
        &CONTROLLER,
        SET,
        &given,
        (Verb::Create, CONTROLLER_REVISIONS, "exceeded quota"),
        expect![[r#"
        create controllerrevisions.apps a/web-7dd4699c85 labels={"app":"web","controller.kubernetes.io/hash":"7dd4699c85"}
        delete controllerrevisions.apps a/web-v1
    "#]],
    );
}
