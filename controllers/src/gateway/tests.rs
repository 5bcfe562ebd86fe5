//! Plans of the Gateway API controller. Proxies that come and go are tested on a real API server, in `kontiki/master/tests/cluster`.

use super::*;
use crate::framework::Verb;
use crate::testing::{caches, plan_failed, plan_for, see, see_served};

/// The controller takes any item for a Gateway that is not of another kind of Gateway API.
const GATEWAY: &str = "services a/gw";

#[test]
fn a_gateway_that_the_caches_lack_does_not_lose_its_proxy() {
    let metadata = "namespace: a, name: gw-kontiki, labels: {kontiki.io/proxy: gw-kontiki}";
    let without_gateways = caches(&format!("{{kind: Service, metadata: {{{metadata}}}}}"));
    let plan = plan_for(&without_gateways, &CONTROLLER, GATEWAY);
    assert!(plan.steps.is_empty() && plan.wake_after.is_none(), "{plan}");
}

/// A Gateway whose proxy has an address and a ready pod, but lacks its table.
fn without_table() -> Caches {
    let caches = caches("");
    let class = json!({"metadata": {"name": CLASS}, "spec": {"controllerName": CONTROLLER_NAME}});
    see_served(&caches, &GATEWAY_CLASSES, [class]);
    let spec = json!({"gatewayClassName": CLASS, "listeners": [{"name": "web", "port": 80, "protocol": "HTTP"}]});
    see_served(&caches, &GATEWAYS, [json!({"metadata": {"namespace": "a", "name": "gw"}, "spec": spec})]);

    for request in plan_for(&caches, &CONTROLLER, GATEWAY).into_requests() {
        let Action::Create { resource, mut body } = request.action else { continue };
        body["status"] = json!({"availableReplicas": 1, "loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
        if resource != SECRETS {
            see(&caches, body);
        }
    }
    caches
}

#[test]
fn a_gateway_is_not_programmed_while_its_table_is_refused() {
    const PROGRAMMED: &str = r#""status":"True","type":"Programmed""#;
    let caches = without_table();
    let first = plan_for(&caches, &CONTROLLER, GATEWAY);
    assert!(first.to_string().contains(PROGRAMMED), "{first}");
    assert_eq!(first.despite("create secrets"), "");

    let next = plan_failed(&caches, &CONTROLLER, GATEWAY, (Verb::Create, SECRETS, "exceeded quota"));
    let status = next.despite("create secrets");
    assert!(status.contains("cannot be deployed: exceeded quota") && !status.contains(PROGRAMMED), "{status}");
}

#[test]
fn the_statuses_of_many_routes_take_turns() {
    let caches = without_table();
    let route = |number: usize| {
        let metadata = json!({"namespace": "a", "name": format!("r{number:03}")});
        json!({"metadata": metadata, "spec": {"parentRefs": [{"name": "gw"}]}})
    };
    see_served(&caches, &Resource::new(GROUP, "v1", "httproutes"), (0..100).map(route));

    let plan = plan_for(&caches, &CONTROLLER, GATEWAY).to_string();
    assert_eq!(plan.matches("patch httproutes").count(), STATUSES_PER_PLAN);
    assert!(plan.contains(&format!("a/r{STATUSES_PER_PLAN:03}")) && plan.contains("patch gateways"), "{plan}");
}
