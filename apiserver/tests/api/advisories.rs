//! Guards against what went wrong in kube-apiserver, and those of the proxies' classes. docs/reference/advisories.md lists them.

use axum::body::Body;
use http::{Request, header};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use crate::harness::{Fixture, SOON};
use crate::streaming::with_pods;

const CORE: &str = "/api/v1/namespaces/default";
const UPGRADE: [(&str, &str); 2] = [("connection", "Upgrade"), ("upgrade", "SPDY/3.1")];

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_upgrade_leaves_the_connection_with_the_api_server() {
    let api = with_pods().await;
    let io = TokioIo::new(api.connect(Some(Fixture::admin())));
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    let exec = format!("{CORE}/pods/single/exec?command=refuse&stdout=true");
    for (path, code, is_from_agent) in [(exec.as_str(), 400, true), ("/marker", 404, false)] {
        let request = UPGRADE.iter().fold(Request::get(path), |request, (name, value)| request.header(*name, *value));
        sender.ready().await.unwrap();
        let response = sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), code);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body.starts_with(b"one "), is_from_agent, "{body:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nodes_redirect_is_neither_followed_nor_passed_on() {
    let api = with_pods().await;
    for (path, headers) in [
        (format!("{CORE}/pods/single/exec?command=redirect&stdout=true"), &UPGRADE[..]),
        (format!("{CORE}/pods/single/portforward?ports=redirect"), &UPGRADE),
        ("/api/v1/nodes/one/proxy/redirect".to_owned(), &[]),
    ] {
        let answer = api.get_with(&path, headers).await;
        assert!(answer.refusal(502).contains("attempted to redirect"), "{path}");
        assert!(!answer.headers.contains_key(header::LOCATION));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nodes_address_does_not_lead_to_the_masters_loopback() {
    let api = with_pods().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap();
    let status = json!({ "status": { "addresses": [{ "type": "InternalIP", "address": own.ip() }] } });
    api.merge("/api/v1/nodes/one/status", &status).await.expect(200);
    let path = format!("/api/v1/nodes/one:{}/proxy/marker", own.port());
    tokio::select! {
        answer = api.get(&path) => assert!(answer.refusal(400).starts_with("address not allowed")),
        _ = listener.accept() => panic!("the master has connected to itself"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_lists_its_secrets_keeps_every_container_to_them() {
    let api = Fixture::start().await;
    let metadata = json!({ "name": "default", "annotations": { "kubernetes.io/enforce-mountable-secrets": "true" } });
    let account =
        json!({ "metadata": metadata, "secrets": [{ "name": "own" }], "imagePullSecrets": [{ "name": "pull" }] });
    api.post(&format!("{CORE}/serviceaccounts"), &account).await.expect(201);
    let whole = |name: &str, secret: &str| json!([{ "name": name, "image": "i", "envFrom": [{ "secretRef": { "name": secret } }] }]);
    let variable = json!({ "name": "A", "valueFrom": { "secretKeyRef": { "name": "marker", "key": "a" } } });
    let (pods, pod) =
        (format!("{CORE}/pods"), json!({ "metadata": { "name": "p" }, "spec": { "containers": whole("c", "own") } }));
    for (field, value) in [
        ("containers", whole("c", "marker")),
        ("initContainers", whole("i", "marker")),
        ("containers", json!([{ "name": "c", "image": "i", "env": [variable] }])),
        ("volumes", json!([{ "name": "v", "secret": { "secretName": "marker" } }])),
        ("volumes", json!([{ "name": "v", "projected": { "sources": [{ "secret": { "name": "marker" } }] } }])),
        ("imagePullSecrets", json!([{ "name": "marker" }])),
    ] {
        let mut pod = pod.clone();
        pod["spec"][field] = value;
        assert!(api.post(&pods, &pod).await.refusal(403).contains("does not list the secret \"marker\""), "{pod}");
    }
    api.post(&pods, &pod).await.expect(201);
    for (secret, code) in [("marker", 403), ("own", 200)] {
        let patch = json!({ "spec": { "ephemeralContainers": whole("e", secret) } });
        api.merge(&format!("{pods}/p/ephemeralcontainers"), &patch).await.expect(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_resource_is_reached_only_by_its_own_scope_and_name() {
    const GROUP: &str = "/apis/example.com/v1";
    let api = Fixture::start().await;
    for (plural, kind, scope) in [("others", "Other", "Cluster"), ("owns", "Own", "Namespaced")] {
        let schema = json!({ "openAPIV3Schema": { "type": "object" } });
        let versions = json!([{ "name": "v1", "served": true, "storage": true, "schema": schema }]);
        let names = json!({ "plural": plural, "kind": kind });
        let spec = json!({ "group": "example.com", "scope": scope, "names": names, "versions": versions });
        let definition = json!({ "metadata": { "name": format!("{plural}.example.com") }, "spec": spec });
        api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await.expect(201);
        testing::eventually(SOON, async || {
            let answer = api.get(&format!("{GROUP}/{plural}")).await;
            if answer.code.is_success() { Ok(()) } else { Err(answer.text()) }
        })
        .await;
    }
    let marker = json!({ "apiVersion": "example.com/v1", "kind": "Other", "metadata": { "name": "marker" } });
    api.post(&format!("{GROUP}/others"), &marker).await.expect(201);
    for path in ["namespaces/default/others", "namespaces/default/others/marker"] {
        assert_eq!(api.get(&format!("{GROUP}/{path}")).await.code, 404, "{path}");
    }
    for path in ["namespaces/../owns", "namespaces/..%2Fothers/owns", "namespaces/../owns/others%2Fmarker"] {
        let answer = api.get(&format!("{GROUP}/{path}")).await;
        assert!(!answer.text().contains("\"Other\""), "{path}: {}", answer.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_roles_of_tenants_write_no_endpoints() {
    let api = Fixture::start().await;
    for name in ["system:aggregate-to-edit", "system:aggregate-to-admin", "kontiki:aggregate-to-edit"] {
        let role = api.get(&format!("/apis/rbac.authorization.k8s.io/v1/clusterroles/{name}")).await.expect(200);
        for rule in role["rules"].as_array().unwrap() {
            let all = |field: &str| rule[field].as_array().unwrap().iter().filter_map(Value::as_str);
            let has_endpoints = all("resources").any(|it| it == "*" || it.starts_with("endpoint"));
            assert!(!has_endpoints || all("verbs").all(|it| ["get", "list", "watch"].contains(&it)), "{name}: {rule}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_names_only_nodes_that_cannot_name_themselves_and_hears_of_a_shared_address() {
    const EDGE: &str = "node-restriction.kubernetes.io/edge=true";
    let api = Fixture::start().await;
    let create = async |name: &str, controller: &str, annotations: Value| {
        let spec = json!({ "controller": format!("kontiki.io/{controller}") });
        let class = json!({ "metadata": { "name": name, "annotations": annotations }, "spec": spec });
        api.post("/apis/networking.k8s.io/v1/ingressclasses?dryRun=All", &class).await
    };
    let on = |label: &str| json!({ "kontiki.io/proxy-nodes": label });
    for label in ["edge=true", "kubernetes.io/hostname=w1", "node-restriction.kubernetes.io/edge", "", "k8s.io/a=b,c=d"]
    {
        assert!(create("kontiki", "ingress-controller", on(label)).await.refusal(422).contains("cannot give itself"));
    }
    assert!(
        create("nginx", "ingress-controller", on(EDGE)).await.refusal(422).contains("annotate IngressClass kontiki")
    );
    for (name, controller, annotations, is_warned) in [
        ("kontiki", "ingress-controller", on(EDGE), false),
        ("lan", "separate-ingress-controller", on(EDGE), false),
        ("lan", "ingress-controller", json!({}), true),
        ("lan", "seperate-ingress-controller", json!({}), true),
        ("nginx", "ingress-controller", json!({ "kontiki.io/shared-address": "true" }), false),
    ] {
        let answer = create(name, controller, annotations).await;
        answer.expect(201);
        assert_eq!(!answer.warnings.is_empty(), is_warned, "{name}: {:?}", answer.warnings);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_slip_takes_its_restrictions_from_a_proxy() {
    const NETWORKING: &str = "/apis/networking.k8s.io/v1";
    const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
    let api = Fixture::start().await;
    let nodes = |label: Value| json!({ "kontiki.io/proxy-nodes": label });
    for (name, controller) in [("kontiki", "ingress-controller"), ("lan", "separate-ingress-controller")] {
        let metadata = json!({ "name": name, "annotations": nodes("node-restriction.kubernetes.io/edge=true".into()) });
        let class = json!({ "metadata": metadata, "spec": { "controller": format!("kontiki.io/{controller}") } });
        api.post(&format!("{NETWORKING}/ingressclasses"), &class).await.expect(201);
    }
    let built_in = format!("{NETWORKING}/ingressclasses/kontiki");
    assert!(api.delete(&built_in).await.refusal(403).contains("remove that annotation first"));
    api.merge(&built_in, &json!({ "metadata": { "annotations": nodes(Value::Null) } })).await.expect(200);
    api.delete(&built_in).await.expect(200);

    let name = "kontiki-ingress-lan";
    let metadata = json!({ "name": name, "labels": { "kontiki.io/proxy": name } });
    api.post(SERVICES, &json!({ "metadata": metadata, "spec": { "ports": [{ "port": 80 }] } })).await.expect(201);
    assert!(api.delete(&format!("{SERVICES}/{name}")).await.refusal(403).contains("delete IngressClass lan"));
    api.delete(&format!("{NETWORKING}/ingressclasses/lan")).await.expect(200);
    api.delete(&format!("{SERVICES}/{name}")).await.expect(200);

    let ingresses = format!("{NETWORKING}/namespaces/default/ingresses");
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let spec = json!({ "ingressClassName": "kontiki", "defaultBackend": backend });
    api.post(&ingresses, &json!({ "metadata": { "name": "web" }, "spec": spec })).await.expect(201);
    let moved = json!({ "metadata": { "annotations": { "kubernetes.io/ingress.class": "lan" } } });
    let told = api.merge(&format!("{ingresses}/web"), &moved).await.warnings;
    assert!(told.iter().any(|it| it.contains("the class stays kontiki")), "{told:?}");
}
