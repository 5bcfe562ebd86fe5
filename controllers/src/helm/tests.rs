//! What the controller does when a write is refused. A chart's life is tested on a real API server, in `kontiki/master/tests/cluster`.

use super::*;
use crate::framework::Verb;
use crate::testing::{caches, configure, plan_failed, plan_for, see, see_served};

/// The controller takes any item for a chart that is not a CRD.
const CHART: &str = "jobs a/web";

fn with_chart(finalizers: &[&str]) -> Caches {
    let mut caches = caches("");
    configure(&mut caches, |options| options.helm = Some(Options::default()));

    let annotations = json!({MANAGED_BY: MANAGER, RELEASE: "a/secret"});
    let metadata = json!({"namespace": "a", "name": "web", "finalizers": finalizers, "annotations": annotations});
    let spec = json!({"chart": "stable/web", "valuesContent": "a: 1"});
    see_served(&caches, &CHARTS, [json!({"metadata": metadata, "spec": spec})]);
    see_served(&caches, &CLUSTER_ROLE_BINDINGS, []);
    caches
}

#[test]
fn a_chart_is_not_called_installing_while_anything_that_its_job_needs_is_refused() {
    for (finalizers, verb, resource, request) in [
        (&[][..], Verb::Update, CHARTS, "patch helmcharts.helm.cattle.io a/web"),
        (&[FINALIZER], Verb::Create, SECRETS, "create secrets"),
        (&[FINALIZER], Verb::Create, SERVICE_ACCOUNTS, "create serviceaccounts"),
        (&[FINALIZER], Verb::Create, JOBS, "create jobs"),
    ] {
        let caches = with_chart(finalizers);
        let first = plan_for(&caches, &CONTROLLER, CHART);
        assert!(first.events.is_empty() && !first.despite(request).contains("/status"), "{first}");

        let accepted = plan_failed(&caches, &CONTROLLER, CHART, (verb, resource, "exceeded quota")).despite(request);
        assert!(accepted.contains("FailedCreate") && accepted.contains("exceeded quota"), "{accepted}");
    }
}

#[test]
fn a_refused_deletion_holds_up_neither_the_others_nor_the_next_attempt() {
    let caches = with_chart(&[FINALIZER]);
    for request in plan_for(&caches, &CONTROLLER, CHART).into_requests() {
        let Action::Create { mut body, .. } = request.action else { continue };
        body["status"] = json!({"conditions": [{"type": "Failed", "status": "True"}]});
        see(&caches, body);
    }

    let accepted = plan_for(&caches, &CONTROLLER, CHART).despite("delete rolebindings");
    for expected in ["delete secrets", retries::ANNOTATION, status::HELM_FAILED] {
        assert!(accepted.contains(expected), "{accepted}");
    }
}

#[test]
fn a_refused_definition_does_not_hold_up_the_other() {
    let plan = definitions::create_missing(&caches(""));
    assert!(plan.despite("helmchartconfigs").contains("helmcharts.helm.cattle.io"));
}
