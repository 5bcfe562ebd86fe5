//! Scenarios that inject no fault and need no flag, one after another on one cluster with the worker `w1`.

use std::panic::{AssertUnwindSafe, catch_unwind};

use chaos_tests::Cluster;

use crate::{
    admission_policy, availability, devices, history, kept_client, kube_controller, kube_rs, manifests, monitoring,
    problems, program, python_client, smoke, up_and_down, workloads,
};

/// It must not expect an empty cluster. The pods of the namespace `default` are deleted after it.
type Scenario = fn(&Cluster);

const SCENARIOS: &[(&str, Scenario)] = &[
    ("missing image", smoke::an_image_that_cannot_be_had_says_so_in_status_and_events),
    ("odd Service", availability::an_odd_service_stops_no_other),
    ("kept client", kept_client::it_prints_what_kubectl_prints),
    ("Python client", python_client::the_python_client_is_served_like_kubectl),
    ("kube", kube_rs::kube_is_served_like_kubectl),
    ("kube controller", kube_controller::a_kind_and_its_controller_are_written_with_kube),
    ("admission policy", admission_policy::a_policy_refuses_only_what_it_names),
    ("problems", problems::a_failing_backup_is_reported_everywhere_until_it_is_mended),
    ("alert rules", monitoring::every_metric_of_the_alert_rules_is_exported),
    ("device plugin", devices::a_pod_gets_the_device_of_a_plugin),
    ("resource claim", devices::a_claim_is_allocated_and_its_pod_waits_for_the_driver),
    ("history", history::the_history_of_a_deleted_object_shows_who_changed_what),
    ("wrong token", up_and_down::a_machine_without_a_valid_token_is_told_why_and_gets_nothing),
    ("Job", workloads::a_job_runs_to_its_end),
    ("indexed Job", workloads::every_index_is_completed),
    ("CronJob", workloads::a_suspended_cron_job_can_be_run_by_hand),
    ("DaemonSet", workloads::a_daemon_set_rolls_forward_and_back),
    ("manifests", manifests::files_become_objects_and_static_pods),
];

#[test]
fn every_scenario_without_a_fault_passes() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let mut failed = Vec::new();
    for (name, scenario) in SCENARIOS {
        eprintln!("scenario: {name}");
        if catch_unwind(AssertUnwindSafe(|| scenario(&cluster))).is_err() {
            failed.push(name);
        }
        cluster.kubectl("kubectl").ok("delete pods --all --now --timeout=60s");
    }
    assert!(failed.is_empty(), "these scenarios failed: {failed:?}");
}
