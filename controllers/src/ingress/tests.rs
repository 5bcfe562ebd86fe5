//! Plans of the Ingress controller. Proxies that come and go are tested on a real API server, in `kontiki/master/tests/cluster`.

use expect_test::expect;

use super::*;
use crate::framework::Verb;
use crate::testing::{caches, check, check_after, plan_failed, plan_for, see};

mod host_claims;
mod separate;

const CLASS: &str = "ingressclasses kontiki";
const TABLE: &str = "deployments kube-system/kontiki-ingress";
const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class: 'true'";

fn own_class(annotations: &str) -> String {
    let metadata =
        format!("name: kontiki, labels: {{app.kubernetes.io/managed-by: kontiki}}, annotations: {{{annotations}}}");
    format!(
        "{{kind: IngressClass, metadata: {{{metadata}}}, spec: {{controller: kontiki.io/ingress-controller}}}}\n---\n"
    )
}

fn other_class(annotations: &str) -> String {
    format!(
        "{{kind: IngressClass, metadata: {{name: nginx, annotations: {{{annotations}}}}}, spec: {{controller: k8s.io/nginx}}}}\n---\n"
    )
}

fn ingress(metadata: &str, spec: &str, status: &str) -> String {
    let metadata = format!("name: web, namespace: a, uid: u, {metadata}");
    format!("{{kind: Ingress, metadata: {{{metadata}}}, spec: {{{spec}}}, status: {{{status}}}}}\n---\n")
}

/// The caches see what the plan creates, and the annotations that it sets.
fn carry_out(caches: &Caches, plan: Plan) {
    for request in plan.into_requests() {
        match request.action {
            Action::Create { body, .. } => see(caches, body),
            Action::Patch { resource, key, patch, .. } => {
                let mut object: Value = caches.typed_as(&resource, &key).unwrap();
                object["metadata"]["annotations"] = patch["metadata"]["annotations"].clone();
                object["metadata"]["resourceVersion"] = "11".into();
                see(caches, object);
            }
            other => panic!("{other}"),
        }
    }
}

#[test]
fn the_class_is_the_default_only_if_it_displaces_nobody() {
    let plan = |given: &str| plan_for(&caches(given), &CONTROLLER, CLASS).to_string();
    assert!(plan("").contains(r#"is-default-class":"true""#));
    assert!(plan(&other_class("")).ends_with("annotations={}\n"));
    assert!(plan(&(own_class(DEFAULT) + &other_class(DEFAULT))).contains(r#"is-default-class":null"#));
    assert!(plan(&own_class("")).contains(r#"is-default-class":"true""#));
    for settled in [
        own_class(DEFAULT) + &other_class(""),
        own_class("") + &other_class(""),
        own_class(&DEFAULT.replace("true", "false")),
    ] {
        assert_eq!(plan(&settled), "nothing to do\n");
    }
}

#[test]
fn only_an_ingress_of_the_built_in_class_gets_a_proxy() {
    let deploys = |given: String| !plan_for(&caches(&given), &CONTROLLER, TABLE).steps.is_empty();
    let annotated = |class: &str| ingress(&format!("annotations: {{kubernetes.io/ingress.class: {class}}}"), "", "");
    assert!(!deploys(own_class(DEFAULT)));
    assert!(deploys(own_class(DEFAULT) + &ingress("", "", "")));
    assert!(deploys(own_class("") + &ingress("", "ingressClassName: kontiki", "")));
    assert!(deploys(own_class("") + &annotated("kontiki")));
    assert!(!deploys(own_class("") + &ingress("", "", "")));
    assert!(!deploys(own_class(DEFAULT) + &annotated("nginx")));
    assert!(!deploys(own_class(DEFAULT) + &other_class(DEFAULT) + &ingress("", "", "")));
    assert!(!deploys(own_class(DEFAULT) + &other_class("") + &ingress("", "ingressClassName: nginx", "")));
}

#[test]
fn another_controllers_status_is_cleared_only_of_what_this_one_wrote() {
    let given = |manager: &str| {
        let fields = format!("managedFields: [{{manager: {manager}, subresource: status}}]");
        own_class(DEFAULT)
            + &other_class("")
            + &ingress(&fields, "ingressClassName: nginx", "loadBalancer: {ingress: [{ip: 192.0.2.1}]}")
    };
    check(&CONTROLLER, "ingresses a/web", &given("nginx"), expect!["nothing to do\n"]);
    let plan =
        plan_for(&caches(&given(crate::framework::IDENTITY.component)), &CONTROLLER, "ingresses a/web").to_string();
    assert!(plan.contains(r#"{"loadBalancer":{"ingress":null}}"#), "{plan}");
}

#[test]
fn an_ingress_of_a_class_that_does_not_exist_is_told_so() {
    let expected = expect![[r"
        say Warning NotServed on web: IngressClass nginx does not exist: install its controller, or set ingressClassName to kontiki
    "]];
    check(
        &CONTROLLER,
        "ingresses a/web",
        &(own_class(DEFAULT) + &ingress("", "ingressClassName: nginx", "")),
        expected,
    );
}

#[test]
fn so_is_one_that_names_it_in_the_annotation_unless_a_controller_serves_it() {
    let given =
        |status| own_class(DEFAULT) + &ingress("annotations: {kubernetes.io/ingress.class: traefik}", "", status);
    let expected = expect![[r"
        say Warning NotServed on web: IngressClass traefik does not exist: install its controller, or set the annotation kubernetes.io/ingress.class to kontiki
    "]];
    check(&CONTROLLER, "ingresses a/web", &given(""), expected);
    let served = given("loadBalancer: {ingress: [{ip: 192.0.2.1}]}");
    check(&CONTROLLER, "ingresses a/web", &served, expect!["nothing to do\n"]);
}

#[test]
fn a_warning_is_reported_once_and_a_users_object_is_never_overwritten() {
    let given = own_class(DEFAULT) + &ingress("", "defaultBackend: {service: {name: gone, port: {number: 80}}}", "");
    let settled = caches(&given);
    let plan = plan_for(&settled, &CONTROLLER, TABLE);
    assert_eq!(plan.events.len(), 1, "{plan}");
    carry_out(&settled, plan);
    let plan = plan_for(&settled, &CONTROLLER, TABLE);
    assert!(plan.events.is_empty() && plan.steps.is_empty(), "{plan}");

    let taken = given + "{kind: Service, metadata: {name: kontiki-ingress, namespace: kube-system}}";
    let plan = plan_for(&caches(&taken), &CONTROLLER, TABLE).to_string();
    let (claims, others): (Vec<&str>, Vec<&str>) = plan.lines().partition(|line| line.starts_with("create hostclaims"));
    let expected = expect![
        "say Warning ProxyFailed on web: Not served: the proxy needs the name of services kube-system/kontiki-ingress, which is not its own: rename or delete that"
    ];
    expected.assert_eq(&others.join("\n"));
    assert!(!claims.is_empty());
}

#[test]
fn the_parts_of_a_proxy_wait_only_for_what_they_need() {
    let broken = ingress("", "defaultBackend: {service: {name: gone, port: {number: 80}}}", "");
    let surplus = "{kind: Secret, metadata: {namespace: kube-system, name: kontiki-ingress-certificates-1, \
                   labels: {kontiki.io/proxy: kontiki-ingress}}}";
    let plan = plan_for(&caches(&(own_class(DEFAULT) + &broken + surplus)), &CONTROLLER, TABLE);

    let routes = "create secrets kube-system/kontiki-ingress-routes-0";
    assert!(plan.despite("delete secrets").contains(routes));
    assert!(plan.despite("create services").contains(REPORTED), "or each retry would repeat the warnings");
    let without_certificates = plan.despite("create secrets kube-system/kontiki-ingress-certificates-0");
    assert!(without_certificates.contains("create deployments") && !without_certificates.contains(routes));
}

#[test]
fn an_unused_proxy_is_removed_after_a_pause_and_a_disabled_one_at_once() {
    let mut used = caches(&(own_class(DEFAULT) + &ingress("", "", "")));
    let created = plan_for(&used, &CONTROLLER, TABLE);
    let bodies = created.requests().map(|request| match &request.action {
        Action::Create { body, .. } => format!("{body}\n---\n"),
        other => panic!("{other}"),
    });
    let unused = own_class(DEFAULT) + &bodies.collect::<String>();
    assert!(plan_for(&caches(&unused), &CONTROLLER, TABLE).to_string().starts_with("wake after"));
    let removal = || {
        expect![[r"
        delete services kube-system/kontiki-ingress
        delete deployments.apps kube-system/kontiki-ingress
        delete rolebindings.rbac.authorization.k8s.io kube-system/kontiki-ingress
        delete roles.rbac.authorization.k8s.io kube-system/kontiki-ingress
        delete serviceaccounts kube-system/kontiki-ingress
        delete secrets kube-system/kontiki-ingress-certificates-0
        delete secrets kube-system/kontiki-ingress-routes-0
    "]]
    };
    check_after(10, &CONTROLLER, TABLE, &unused, removal());

    carry_out(&used, created);
    crate::testing::configure(&mut used, |options| options.disabled = Component::Ingress.into());
    removal().assert_eq(&plan_for(&used, &CONTROLLER, TABLE).to_string());
    assert_eq!(plan_for(&used, &CONTROLLER, CLASS).to_string(), "delete ingressclasses.networking.k8s.io kontiki\n");
}

#[test]
fn an_unused_proxy_stays_if_somebody_has_edited_it() {
    let created = plan_for(&caches(&(own_class(DEFAULT) + &ingress("", "", ""))), &CONTROLLER, TABLE);
    let unused_with = |kind: &str, pointer: &str, value: Value| {
        let mut objects = own_class(DEFAULT);
        for request in created.requests() {
            let Action::Create { body, .. } = &request.action else { continue };
            let mut body = body.clone();
            body["metadata"]["managedFields"] = json!([]);
            if body["kind"] == kind {
                *body.pointer_mut(pointer).unwrap() = value.clone();
            }
            objects += &format!("{body}\n---\n");
        }
        objects
    };

    let managers = "/metadata/managedFields";
    for edited in [
        unused_with("Service", managers, json!([{"manager": "kubectl-patch"}])),
        unused_with("Service", "/spec/ports", json!([{"port": 443}])),
        unused_with("Deployment", managers, json!([{"manager": "kubectl", "subresource": "scale"}])),
    ] {
        check_after(10, &CONTROLLER, TABLE, &edited, expect!["nothing to do\n"]);
    }

    let reported = unused_with("Service", managers, json!([{"manager": "a-cloud", "subresource": "status"}]));
    assert!(plan_for(&caches(&reported), &CONTROLLER, TABLE).to_string().starts_with("wake after"));
}

#[test]
fn the_pods_carry_the_oldest_release_of_the_agents() {
    let node = |name: &str, release: &str| {
        format!("{{kind: Node, metadata: {{name: {name}, labels: {{kontiki.io/builtin-image: '{release}'}}}}}}\n---\n")
    };
    let given = own_class(DEFAULT) + &ingress("", "", "") + &node("n1", "0.10.0") + &node("n2", "0.9.1");
    let plan = plan_for(&caches(&given), &CONTROLLER, TABLE).to_string();
    assert!(plan.contains(r#"kontiki.io/release\":\"0.9.1"#), "{plan}");

    let after = |current| super::proxy::release_for(&caches(&given), Some(current));
    assert_eq!(after("0.10.0"), "0.10.0", "a rollback has not reached n1 yet");
    assert_eq!(after("0.11.0"), "0.9.1");
}
