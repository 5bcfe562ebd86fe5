//! Admission webhooks that are broken or hard to reach. The protocol is compared with kube-apiserver in `beside_kubernetes`.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use crate::guards::RESERVED;
use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map};

mod conversion;
pub(crate) mod server;

use server::{Certificate, Server, configuration, scripted};

pub(crate) const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
pub(crate) const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
const DRY_RUN: &str = "/api/v1/namespaces/default/configmaps?dryRun=All";

/// Replaces the validating webhooks, and waits until they are in force.
async fn validate_with(api: &Fixture, webhooks: &[(&str, Value)], config: &dyn Fn(&str) -> Value) {
    let configuration = configuration("Validating", webhooks, config);
    let path = format!("{VALIDATING}/hooks?fieldManager=test");
    let response = api.send(http::Method::PATCH, &path, "application/apply-patch+yaml", configuration).await;
    assert!(response.code.is_success(), "{}", response.text());
}

/// Waits until creating a ConfigMap fails with a message that contains `part`.
async fn fails_with(api: &Fixture, scripts: &Value, part: &str) {
    testing::eventually(SOON, async || {
        let response = api.post(DRY_RUN, &scripted("a", scripts)).await;
        if !response.code.is_success() && response.text().contains(part) { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

async fn is_called(api: &Fixture) {
    fails_with(api, &json!({ "check": { "response": { "allowed": false } } }), "without explanation").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_webhook_is_called_once_and_can_be_deleted() {
    let (api, server) = (Fixture::start().await, Server::start(&Certificate::new(false)).await);
    let config = |path: &str| server.config(path);
    validate_with(&api, &[("check", json!({})), ("lax", json!({ "failurePolicy": "Ignore" }))], &config).await;
    is_called(&api).await;
    for (script, part) in [
        (json!({ "flood": true }), "the response is larger than the limit"),
        (json!({ "body": "<html>" }), "json parse error"),
        (json!({ "body": "[".repeat(100_000) }), "failed to call webhook"),
        (json!({ "response": { "allowed": "yes" } }), "invalid type"),
    ] {
        server.take();
        let message = api.post(CONFIG_MAPS, &scripted("a", &json!({ "check": script }))).await.refusal(500);
        assert!(
            message.contains("failed calling webhook \"check.example.com\"") && message.contains(part),
            "{message}"
        );
        assert_eq!(server.take().iter().filter(|(path, _)| path == "check").count(), 1, "{part}");
        api.post(DRY_RUN, &scripted("a", &json!({ "lax": script }))).await.expect(201);
    }

    validate_with(&api, &[("check", json!({ "timeoutSeconds": 1 }))], &config).await;
    fails_with(&api, &json!({ "check": { "hang": true } }), "/check?timeout=1s\\\": context deadline exceeded").await;
    let metrics = api.get("/metrics").await.text();
    let ignored = r#"apiserver_admission_webhook_request_total{name="lax.example.com",type="validating",operation="CREATE",rejected="false",code="503"} 4"#;
    assert!(metrics.contains(ignored), "{metrics}");

    let everything = json!({ "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"], "operations": ["*"] });
    validate_with(&api, &[("deny", json!({ "objectSelector": {}, "rules": [everything] }))], &config).await;
    fails_with(&api, &json!({}), "denied the request: never").await;
    for subresource in ["exec?command=ls", "attach", "portforward?ports=80", "proxy/"] {
        let message = api.get(&format!("/api/v1/namespaces/default/pods/any/{subresource}")).await.refusal(400);
        assert_eq!(message, "admission webhook \"deny.example.com\" denied the request: never");
    }
    server.stop().await;
    fails_with(&api, &json!({}), "connect: connection refused").await;
    api.delete(&format!("{VALIDATING}/hooks")).await.expect(200);
    testing::eventually(SOON, async || {
        let response = api.post(DRY_RUN, &config_map("a", "1")).await;
        if response.code.is_success() { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhooks_redirect_is_not_followed() {
    let (api, server) = (Fixture::start().await, Server::start(&Certificate::new(false)).await);
    validate_with(&api, &[("check", json!({}))], &|path| server.config(path)).await;
    fails_with(&api, &json!({ "check": { "http": 307 } }), "failed calling webhook").await;
    assert!(server.take().iter().all(|(path, _)| path == "check"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_sees_a_node_as_it_was_before_the_update() {
    let (api, server) = (Fixture::start().await, Server::start(&Certificate::new(false)).await);
    let node = |value: &str| json!({ "metadata": { "name": "one", "labels": { "hooked": value } } });
    api.post("/api/v1/nodes", &node("old")).await.expect(201);
    let rule =
        json!({ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["*", "nodes/status"], "operations": ["*"] });
    validate_with(&api, &[("check", json!({ "rules": [rule] }))], &|path| server.config(path)).await;
    is_called(&api).await;
    for (path, before, after) in [("/api/v1/nodes/one", "old", "new"), ("/api/v1/nodes/one/status", "new", "newer")] {
        let mut patch = node(after);
        patch["status"] = json!({ "nodeInfo": { "bootID": after } });
        api.merge(path, &patch).await.expect(200);
        let (_, review) = server.take().pop().unwrap();
        let old = &review["request"]["oldObject"];
        assert_eq!(old["metadata"]["labels"]["hooked"], before);
        assert_ne!(old["status"]["nodeInfo"]["bootID"], after);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_is_verified() {
    let (api, server) = (Fixture::start().await, Server::start(&Certificate::new(true)).await);
    let with = |field: &'static str, value: Value| {
        let mut config = server.config("check");
        config[field] = value;
        move |_: &str| config.clone()
    };
    let check = [("check", json!({}))];
    for (config, part) in [
        (with("caBundle", Certificate::new(false).bundle.into()), "tls: failed to verify certificate"),
        (with("caBundle", "Cg==".into()), "unable to parse bytes as PEM block"),
        (with("caBundle", "".into()), "tls: failed to verify certificate"),
        (with("url", format!("https://localhost:{}/check", server.port).into()), "not valid for name"),
    ] {
        validate_with(&api, &check, &config).await;
        fails_with(&api, &json!({}), part).await;
    }
    assert!(server.take().is_empty());
    validate_with(&api, &check, &|path| server.config(path)).await;
    is_called(&api).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_endpoints_of_a_service_are_passed_over() {
    let (api, certificate) = (Fixture::start().await, Certificate::new(false));
    let config = |path: &str| {
        let service = json!({ "namespace": "default", "name": "hook", "path": format!("/{path}") });
        json!({ "service": service, "caBundle": certificate.bundle })
    };
    validate_with(&api, &[("check", json!({}))], &config).await;
    fails_with(&api, &json!({}), "https://hook.default.svc:443/check?timeout=30s\\\": service \\\"hook\\\" not found")
        .await;
    let service = json!({ "metadata": { "name": "hook" }, "spec": { "ports": [{ "port": 443 }] } });
    api.post("/api/v1/namespaces/default/services", &service).await.expect(201);
    fails_with(&api, &json!({}), "no endpoints available for service").await;

    let mut servers = Vec::new();
    for index in 0..3 {
        let server = Server::start(&certificate).await;
        add_endpoint(&api, index, server.port).await;
        servers.push(server);
    }
    let write = async |count: usize| {
        for _ in 0..count {
            api.post(DRY_RUN, &scripted("a", &json!({}))).await.expect(201);
        }
    };
    let connections = |servers: &[Server]| -> Vec<usize> {
        servers.iter().map(|server| server.state.connections.load(Ordering::Relaxed)).collect()
    };
    testing::eventually(SOON, async || {
        write(1).await;
        if connections(&servers).contains(&0) { Err("an endpoint got no request") } else { Ok(()) }
    })
    .await;
    write(60).await;
    assert!(connections(&servers).iter().sum::<usize>() < 30, "connections are reused: {:?}", connections(&servers));

    // Both stay ready in their EndpointSlices.
    drop(servers.pop());
    servers[1].state.frozen.store(true, Ordering::Relaxed);
    servers[0].take();
    write(9).await;
    assert!(servers[0].take().len() >= 7);
}

/// A slice of type IPv4 may not hold a loopback address.
async fn add_endpoint(api: &Fixture, index: usize, port: u16) {
    let slice = json!({
        "metadata": { "name": format!("hook-{index}"), "labels": { "kubernetes.io/service-name": "hook" } },
        "addressType": "FQDN", "ports": [{ "name": "", "port": port }], "endpoints": [{ "addresses": ["127.0.0.1"] }],
    });
    api.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhooks_patch_may_hold_the_reserved_key() {
    let api = Fixture::start().await;
    let server = Server::start(&Certificate::new(false)).await;
    let webhooks = configuration("Mutating", &[("mutate", json!({}))], &|path| server.config(path));
    api.post(MUTATING, &webhooks).await.expect(201);
    let patch = json!([
        { "op": "add", "path": "/unknown", "value": { RESERVED: "1" } },
        { "op": "remove", "path": "/unknown" },
        { "op": "add", "path": "/data/b", "value": "2" },
    ]);
    let sent = scripted("a", &json!({ "mutate": { "patch": patch } }));

    testing::eventually(SOON, async || {
        let created = api.post(DRY_RUN, &sent).await.expect(201);
        if created["data"]["b"] == "2" { Ok(()) } else { Err("the webhook is not in force") }
    })
    .await;
}
