//! Classes with a proxy of their own, classes that share one, and the nodes that get the keys.

use ::ingress::SEPARATE_CONTROLLER;
use ::ingress::route_table::parts::{self, Data};

use super::*;

const SHARED: &str = "kontiki.io/ingress-controller";

fn class(name: &str, controller: &str, annotations: &str) -> String {
    let metadata = format!("name: {name}, uid: of-{name}, annotations: {{{annotations}}}");
    format!("{{kind: IngressClass, metadata: {{{metadata}}}, spec: {{controller: {controller}}}}}\n---\n")
}

/// An Ingress with the name of its class.
fn site(namespace: &str, class: &str, host: &str) -> String {
    let rules = format!("[{{host: {host}, http: {{paths: [{{path: /, pathType: Prefix, backend: {{}}}}]}}}}]");
    let spec = format!("ingressClassName: {class}, rules: {rules}");
    format!("{{kind: Ingress, metadata: {{namespace: {namespace}, name: {class}}}, spec: {{{spec}}}}}\n---\n")
}

fn served(given: &str) -> Caches {
    let caches = caches(given);
    carry_out(&caches, plan_for(&caches, &CONTROLLER, TABLE));
    caches
}

fn object(caches: &Caches, resource: &client::Resource, name: &str) -> Value {
    caches.typed_as(resource, &Key::new(NAMESPACE, name)).unwrap_or_default()
}

fn routes(caches: &Caches, proxy: &str) -> String {
    let data: Data =
        serde_json::from_value(object(caches, &SECRETS, &format!("{proxy}-routes-0"))["data"].take()).unwrap();
    parts::join::<Value>(&[data]).unwrap().to_string()
}

#[test]
fn a_separate_class_has_its_own_table_and_no_node_ports() {
    let classes = own_class(DEFAULT) + &class("lan", SEPARATE_CONTROLLER, "");
    let sites = site("a", "kontiki", "www.test") + &site("a", "lan", "admin.test") + &site("b", "lan", "www.test");
    let mut caches = served(&(classes.clone() + &sites));
    let [public, internal] = [PROXY, "kontiki-ingress-lan"].map(|proxy| routes(&caches, proxy));
    assert!(public.contains("Ingress/a/kontiki") && !public.contains("/lan"), "{public}");
    assert!(internal.contains("Ingress/a/lan") && !internal.contains("Ingress/a/kontiki"), "{internal}");
    assert!(!internal.contains("Ingress/b/lan"), "a host has one holder for all classes");
    let service = object(&caches, &SERVICES, "kontiki-ingress-lan");
    assert_eq!(service["spec"]["allocateLoadBalancerNodePorts"], false);
    assert_eq!(service["metadata"]["ownerReferences"][0]["uid"], "of-lan");
    assert!(plan_for(&caches, &CONTROLLER, TABLE).steps.is_empty());

    crate::testing::configure(&mut caches, |options| options.disabled = Component::Ingress.into());
    let plan = plan_for(&caches, &CONTROLLER, TABLE).to_string();
    assert!(plan.contains("delete deployments.apps kube-system/kontiki-ingress-lan\n"), "{plan}");

    let unused = served(&classes);
    assert!(object(&unused, &SERVICES, "kontiki-ingress-lan").is_object());
    assert!(object(&unused, &SERVICES, PROXY).is_null());
}

#[test]
fn a_separate_class_that_cannot_have_its_proxy_is_served_by_none() {
    let caches = caches(&(own_class(DEFAULT) + &class("l.an", SEPARATE_CONTROLLER, "") + &site("a", "l.an", "a.test")));
    assert!(plan_for(&caches, &CONTROLLER, TABLE).steps.is_empty());
    let plan = plan_for(&caches, &CONTROLLER, "ingresses a/l.an").to_string();
    assert!(plan.contains("NotServed") && plan.contains("no dot"), "{plan}");

    let undecided = served(&(own_class(DEFAULT) + &class("lan", SEPARATE_CONTROLLER, DEFAULT) + &ingress("", "", "")));
    assert!(object(&undecided, &SERVICES, PROXY).is_null(), "the default classes have different proxies");
}

#[test]
fn a_further_class_is_served_by_the_shared_proxy_only_with_its_mark() {
    let given = |annotations: &str| {
        let classes = own_class(DEFAULT) + &class("lan", SHARED, annotations);
        served(&(classes + &site("a", "lan", "a.test") + &site("a", "kontiki", "www.test")))
    };

    let unmarked = given("");
    assert!(!routes(&unmarked, PROXY).contains("a.test"));
    let plan = plan_for(&unmarked, &CONTROLLER, "ingresses a/lan").to_string();
    assert!(plan.contains("NotServed") && plan.contains("kontiki.io/shared-address=true"), "{plan}");

    let marked = given("kontiki.io/shared-address: 'true'");
    assert!(routes(&marked, PROXY).contains("Ingress/a/lan"));
}

#[test]
fn a_proxy_is_created_for_the_nodes_that_its_class_names() {
    let on = |name: &str| format!("kontiki.io/proxy-nodes: node-restriction.kubernetes.io/{name}=true");
    let separate = class("lan", SEPARATE_CONTROLLER, &on("inner")) + &class("other", SEPARATE_CONTROLLER, "");
    let caches = served(&(own_class(&on("edge")) + &separate + &site("a", "kontiki", "a.test")));
    for (proxy, name) in [(PROXY, "edge"), ("kontiki-ingress-lan", "inner"), ("kontiki-ingress-other", "edge")] {
        let pod = object(&caches, &DEPLOYMENTS, proxy)["spec"]["template"]["spec"].take();
        assert_eq!(pod["nodeSelector"], json!({format!("node-restriction.kubernetes.io/{name}"): "true"}), "{proxy}");
    }
}

#[test]
fn a_refused_proxy_holds_up_no_other() {
    let given = own_class(DEFAULT) + &class("lan", SEPARATE_CONTROLLER, "") + &site("a", "kontiki", "a.test");
    let plan = plan_for(&caches(&given), &CONTROLLER, TABLE);
    assert!(plan.despite("services kube-system/kontiki-ingress ").contains("kontiki-ingress-lan-routes-0"));
}
