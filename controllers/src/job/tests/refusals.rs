//! Tests of what a Job still does when writes are refused or altered.

use super::{CONTROLLER, DELETED, STARTED, TRACKED, exit, job, pod};
use crate::framework::Verb;
use crate::framework::caches::resources::JOBS;
use crate::framework::plan::Plan;
use crate::testing::{caches, plan_failed, plan_for};

fn plan(given: &str) -> Plan {
    plan_for(&caches(given), &CONTROLLER, "jobs a/sum")
}

fn of_index(index: u32) -> String {
    format!("annotations: {{batch.kubernetes.io/job-completion-index: '{index}'}}")
}

#[test]
fn a_finalizer_that_stays_stops_no_replacement_and_no_abort() {
    let failed = pod("stuck", "Failed", TRACKED, &exit(1, "09:10")) + &pod("other", "Running", TRACKED, "");
    for (limit, expected) in [(6, "create pods"), (0, "delete pods a/other")] {
        let spec = format!("completions: 2, parallelism: 2, backoffLimit: {limit}");
        let done = plan(&(job(&spec, STARTED) + &failed)).despite("patch pods a/stuck");
        assert!(done.contains(expected), "{done}");
    }
}

#[test]
fn each_surplus_pod_is_deleted_after_its_own_finalizer() {
    let given = job("suspend: true", STARTED) + &pod("p", "Running", TRACKED, "") + &pod("q", "Running", TRACKED, "");
    let done = plan(&given).despite("patch pods a/p");
    assert!(done.contains("delete pods a/q") && !done.contains("delete pods a/p"), "{done}");
}

#[test]
fn a_pod_that_cannot_be_deleted_stops_no_other_index() {
    let given = job("completions: 3, parallelism: 3, completionMode: Indexed", STARTED)
        + &pod("p", "Running", &of_index(7), "");
    let done = plan(&given).despite("delete pods a/p");
    assert_eq!(done.matches("create pods").count(), 2, "{done}");
    assert!(!done.contains("patch pods"), "it has no finalizer: {done}");
}

#[test]
fn a_refused_status_keeps_the_finalizers_but_stops_no_creation() {
    let given = job("completions: 2", STARTED) + &pod("p", "Succeeded", TRACKED, &exit(0, "09:30"));
    assert_eq!(plan(&given).despite("jobs.batch/status"), "", "the first failure may be a conflict");

    let refusal = (Verb::UpdateStatus, JOBS, "denied");
    let done = plan_failed(&caches(&given), &CONTROLLER, "jobs a/sum", refusal).despite("jobs.batch/status");
    assert!(done.starts_with("create pods") && done.lines().count() == 1, "{done}");
}

#[test]
fn a_terminating_namespace_gets_no_replacement_and_waits_for_none() {
    let given = job("completions: 1, completionMode: Indexed, backoffLimitPerIndex: 2", STARTED)
        + &pod("p", "Failed", &format!("{TRACKED}, {DELETED}, {}", of_index(0)), &exit(1, "09:10"))
        + &format!("\n---\n{{apiVersion: v1, kind: Namespace, metadata: {{name: a, {DELETED}}}}}");
    let plan = plan(&given).to_string();
    assert!(plan.contains(r#""failed":["p"]"#) && plan.contains("patch pods a/p"), "{plan}");
    assert!(!plan.contains("create"), "{plan}");
}

#[test]
fn pods_whose_success_is_never_counted_are_not_made_without_end() {
    for (mode, counted, pods, is_stopped) in [
        ("NonIndexed", 0, 99, false),
        ("NonIndexed", 0, 100, true),
        ("NonIndexed", 100, 100, false),
        ("Indexed", 0, 99, false),
        ("Indexed", 0, 100, true),
    ] {
        let job =
            job(&format!("completions: 200, completionMode: {mode}"), &format!("succeeded: {counted}, {STARTED}"));
        let pods: String = (0..pods).map(|number| pod(&format!("p{number}"), "Succeeded", &of_index(0), "")).collect();
        let plan = plan(&(job + &pods)).to_string();
        assert_eq!(plan.contains("Warning UntrackedPods"), is_stopped, "{plan}");
        assert_eq!(plan.contains("create pods"), !is_stopped, "{plan}");
    }
}
