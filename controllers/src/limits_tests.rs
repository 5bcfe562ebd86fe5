//! Wherever two sizes that a user chooses multiply, a plan stays small.

use serde_json::{Value, json};

use crate::framework::caches::Caches;
use crate::framework::plan::{Action, Plan};
use crate::testing::{caches, plan_for, see};
use crate::{
    daemon_set, deployment, endpoint_slice, endpoints, job, replica_set, replication_controller, resource_claim,
    stateful_set,
};

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let version = match kind {
        "Job" => "batch/v1",
        "DaemonSet" | "Deployment" | "ReplicaSet" | "StatefulSet" => "apps/v1",
        "ResourceClaimTemplate" => "resource.k8s.io/v1",
        _ => "v1",
    };
    let metadata = json!({"namespace": "a", "name": name, "uid": name, "labels": {"app": "a"}});
    json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
}

/// Asks for as many pods as possible, of this size, in the fields of every kind.
fn workload(bytes: usize) -> Value {
    let containers = json!([{"name": "c", "args": ["x".repeat(bytes)]}]);
    json!({
        "replicas": i32::MAX, "parallelism": i32::MAX, "completions": i32::MAX, "completionMode": "Indexed",
        "podManagementPolicy": "Parallel", "selector": {"matchLabels": {"app": "a"}},
        "template": {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": containers}},
    })
}

fn created<'a>(plan: &'a Plan, plural: &str) -> Vec<&'a Value> {
    let bodies = plan.requests().filter_map(|request| match &request.action {
        Action::Create { resource, body } if resource.plural == plural => Some(body),
        _ => None,
    });
    bodies.collect()
}

/// The plan for a workload once it has its revision.
fn plan_of(caches: &Caches, controller: &crate::Controller, kind: &str, spec: &Value) -> Plan {
    see(caches, object(kind, "big", spec));
    let item = format!("{}s a/big", kind.to_lowercase());
    let first = plan_for(caches, controller, &item);
    let Some(revision) = created(&first, "controllerrevisions").pop() else { return first };
    see(caches, revision.clone());
    plan_for(caches, controller, &item)
}

#[test]
fn a_plan_has_few_pods_of_a_large_template() {
    for (kind, controller) in [
        ("ReplicaSet", &replica_set::CONTROLLER),
        ("ReplicationController", &replication_controller::CONTROLLER),
        ("StatefulSet", &stateful_set::CONTROLLER),
        ("DaemonSet", &daemon_set::CONTROLLER),
        ("Job", &job::CONTROLLER),
    ] {
        let (caches, mut spec) = (caches(""), workload(1_000_000));
        if kind == "ReplicationController" {
            spec["selector"] = json!({"app": "a"});
        }
        (0..50).for_each(|number| see(&caches, object("Node", &number.to_string(), &json!({}))));
        assert_eq!(created(&plan_of(&caches, controller, kind, &spec), "pods").len(), 17, "{kind}");
    }
}

#[test]
fn a_plan_has_few_claims_and_no_pod_without_all_of_its_own() {
    let mut spec = workload(0);
    spec["volumeClaimTemplates"] =
        (0..1000).map(|number| json!({"metadata": {"name": format!("v{number}")}})).collect();
    let plan = plan_of(&caches(""), &stateful_set::CONTROLLER, "StatefulSet", &spec);
    let (claims, pods) = (created(&plan, "persistentvolumeclaims").len(), created(&plan, "pods").len());
    assert!((1000..10_000).contains(&claims) && pods == claims / 1000 && plan.wake_after.is_some(), "{claims} {pods}");

    let caches = caches("");
    see(
        &caches,
        object("ResourceClaimTemplate", "t", &json!({"metadata": {"annotations": {"a": "x".repeat(250_000)}}})),
    );
    let wanted: Value = (0..1000).map(|n| json!({"name": format!("c{n}"), "resourceClaimTemplateName": "t"})).collect();
    let plan = plan_of(&caches, &resource_claim::CONTROLLER, "Pod", &json!({"resourceClaims": wanted}));
    assert!((60..70).contains(&created(&plan, "resourceclaims").len()) && plan.wake_after.is_some());
}

#[test]
fn the_sizes_of_replica_sets_may_add_up_to_more_than_the_largest_number() {
    for desired in [1, i32::MAX] {
        let caches = caches("");
        for number in 0..3 {
            let mut set = object("ReplicaSet", &number.to_string(), &workload(number));
            set["metadata"]["annotations"] = json!({"deployment.kubernetes.io/desired-replicas": desired.to_string()});
            set["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "big", "uid": "big", "controller": true}]);
            see(&caches, set);
        }
        let plan = plan_of(&caches, &deployment::CONTROLLER, "Deployment", &workload(9)).to_string();
        assert!(plan.contains("\"unavailableReplicas\":2147483647") && !plan.contains("\":-"), "{plan}");
    }
}

#[test]
fn ten_thousand_ports_are_not_repeated_for_every_pod() {
    let caches = caches("");
    for number in 1..=200 {
        let spec = json!({"containers": [{"name": "c", "ports": [{"name": "own", "containerPort": number}]}]});
        let mut pod = object("Pod", &number.to_string(), &spec);
        pod["status"] = json!({"podIP": format!("10.0.0.{number}")});
        // Some have too many labels for the index.
        (0..number % 70).for_each(|label| pod["metadata"]["labels"][label.to_string()] = json!(""));
        see(&caches, pod);
    }
    let ports: Value = (1..=10_000).map(|port| json!({"port": port, "targetPort": "own"})).collect();
    let spec = json!({"selector": {"app": "a"}, "ports": ports});
    let plan = plan_of(&caches, &endpoint_slice::CONTROLLER, "Service", &spec);
    assert_eq!(created(&plan, "endpointslices").len(), 2);
    assert!(plan.events[0].message.starts_with("190 pods get no traffic"));
    let plan = plan_for(&caches, &endpoints::CONTROLLER, "services a/big");
    let made = created(&plan, "endpoints")[0];
    assert_eq!(made["subsets"].as_array().unwrap().len(), 2);
    assert_eq!(made["metadata"]["annotations"]["endpoints.kubernetes.io/over-capacity"], "truncated");
}

#[test]
fn a_plan_mirrors_few_subsets_with_large_annotations() {
    let (caches, mut written) = (caches(""), object("Endpoints", "big", &Value::Null));
    written["metadata"]["annotations"] = json!({"a": "x".repeat(250_000)});
    written["subsets"] =
        (1..=1000).map(|port| json!({"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": port}]})).collect();
    see(&caches, written);
    see(&caches, object("Service", "big", &json!({})));
    let plan = plan_for(&caches, &endpoint_slice::mirroring::CONTROLLER, "endpoints a/big");
    assert!((60..70).contains(&created(&plan, "endpointslices").len()));
}

#[test]
fn an_orphan_has_few_of_its_possible_owners_decoded() {
    use crate::framework::caches::resources::{PODS, REPLICA_SETS};
    let (caches, key) = (caches(""), client::Key::new("a", "orphan"));
    (0..10).for_each(|number| see(&caches, object("ReplicaSet", &number.to_string(), &workload(100_000))));
    see(&caches, object("Pod", "orphan", &json!({})));
    let pod = caches.get(&PODS, &key);
    let occurrence =
        crate::framework::Occurrence { caches: &caches, resource: &PODS, key: &key, before: None, after: pod.as_ref() };
    let mut unchecked = 0;
    crate::shared::pod_control::wake_adopters(
        &occurrence,
        &REPLICA_SETS,
        &|_| None,
        &mut crate::framework::Waker(&mut |_| unchecked += 1),
    );
    assert_eq!(unchecked, 9);
}
