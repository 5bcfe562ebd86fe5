//! API aggregation: the proxy, discovery and availability, and the controllers that use aggregated APIs.

use std::sync::Arc;
use std::time::Duration;

use apiserver::{MASTERS, UserInfo};
use axum::body::{Body, to_bytes};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::StreamExt;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use testing::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tower::ServiceExt;

use crate::fixture::{Fixture, NODE_GRACE_LONG};

mod server;

use server::Server;

const SOON: Duration = Duration::from_secs(60);
const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const NAME: &str = "v1.wardle.example.com";
const WARDLE: &str = "/apis/wardle.example.com/v1";
const AGGREGATED: (&str, &str) = ("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList");

/// A cluster with an available APIService of this name.
async fn start(name: &str, nodes: &[&str]) -> (Fixture, Server) {
    let cluster = Fixture::start(NODE_GRACE_LONG, nodes).await;
    let server = Server::start(&cluster.server).await;
    expose(&cluster).await;
    let (version, group) = name.split_once('.').unwrap();
    let spec = json!({ "group": group, "version": version, "groupPriorityMinimum": 2000, "versionPriority": 10 });
    cluster.post(API_SERVICES, &json!({ "metadata": { "name": name }, "spec": spec })).await;
    register(&cluster, &server, name).await;
    (cluster, server)
}

async fn expose(cluster: &Fixture) {
    let spec = json!({ "type": "ExternalName", "externalName": "localhost" });
    cluster.post(SERVICES, &json!({ "metadata": { "name": "wardle" }, "spec": spec })).await;
}

/// Points a local APIService to the server.
async fn register(cluster: &Fixture, server: &Server, name: &str) {
    let service = json!({ "namespace": "default", "name": "wardle", "port": server.port });
    let patch = json!({ "spec": { "service": service, "caBundle": STANDARD.encode(&server.ca) } });
    cluster.patch(&format!("{API_SERVICES}/{name}"), &patch).await;
    reports(cluster, name, "Passed").await;
}

/// Waits for the condition Available to have this reason, and returns its message.
async fn reports(cluster: &Fixture, name: &str, reason: &str) -> String {
    let path = format!("{API_SERVICES}/{name}");
    shows(cluster, &path, &format!(r#""reason":"{reason}""#)).await["status"]["conditions"][0]["message"].to_string()
}

/// Waits for a response to contain a text.
async fn shows(cluster: &Fixture, path: &str, text: &str) -> Value {
    eventually(SOON, async || {
        let (_, value) = get(cluster, admin(), path, &[]).await;
        if value.to_string().contains(text) { Ok(value) } else { Err(format!("no {text} in {path}")) }
    })
    .await
}

async fn await_unavailable_metric(cluster: &Fixture, name: &str, expected: Option<&str>) {
    let series = format!("aggregator_unavailable_apiservice{{name={name:?}}} ");
    eventually(SOON, async || {
        let body = to_bytes(open(cluster, admin(), "/metrics", &[]).await.into_body(), usize::MAX).await.unwrap();
        let value = str::from_utf8(&body).unwrap().lines().find_map(|line| line.strip_prefix(&series));
        if value == expected { Ok(()) } else { Err(format!("{series}is {value:?}")) }
    })
    .await;
}

fn admin() -> Arc<UserInfo> {
    UserInfo::new("admin", [MASTERS])
}

async fn open(cluster: &Fixture, user: Arc<UserInfo>, path: &str, headers: &[(&str, &str)]) -> Response<Body> {
    let request = headers.iter().fold(Request::get(path), |request, (name, value)| request.header(*name, *value));
    cluster.server.router().oneshot(request.extension(user).body(Body::empty()).unwrap()).await.unwrap()
}

async fn get(cluster: &Fixture, user: Arc<UserInfo>, path: &str, headers: &[(&str, &str)]) -> (u16, Value) {
    let (parts, body) = open(cluster, user, path, headers).await.into_parts();
    (parts.status.as_u16(), serde_json::from_slice(&to_bytes(body, usize::MAX).await.unwrap()).unwrap_or_default())
}

async fn create_flunder(cluster: &Fixture, namespace: &str, metadata: Value) -> Value {
    let flunder = json!({ "apiVersion": "wardle.example.com/v1", "kind": "Flunder", "metadata": metadata });
    cluster.post(&format!("{WARDLE}/namespaces/{namespace}/flunders"), &flunder).await
}

/// The version's item in aggregated discovery.
async fn discovered(cluster: &Fixture) -> Value {
    let (_, list) = get(cluster, admin(), "/apis", &[AGGREGATED]).await;
    let found =
        list["items"].as_array().unwrap().iter().find(|group| group["metadata"]["name"] == "wardle.example.com");
    found.map(|group| group["versions"][0].clone()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn authorized_requests_are_proxied_with_the_users_identity_alone() {
    let (cluster, _server) = start(NAME, &[]).await;
    let published = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let data = &shows(&cluster, published, "requestheader-client-ca-file").await["data"];
    assert_eq!(data["requestheader-allowed-names"], r#"["front-proxy-client"]"#);

    let sent = [
        ("x-remote-user", "root"),
        ("x-remote-group", "forged"),
        ("x_remote_extra-a", "forged"),
        ("authorization", "Bearer secret"),
        ("connection", "x-remote-user"),
        ("impersonate-user", "jane"),
        ("impersonate-uid", "7"),
        ("impersonate-group", MASTERS),
        ("impersonate-extra-example.com%2fteam", "blue"),
        ("x-other", "kept"),
    ];
    let (_, seen) = get(&cluster, admin(), &format!("{WARDLE}/headers"), &sent).await;
    let mut seen = Vec::from_iter(seen.as_array().unwrap().iter().filter_map(Value::as_str));
    seen.retain(|line| !line.starts_with("host: wardle.default.svc:"));
    seen.sort_unstable();
    let expected = [
        "x-other: kept",
        "x-remote-extra-example.com%2fteam: blue",
        "x-remote-group: system:authenticated",
        "x-remote-group: system:masters",
        "x-remote-uid: 7",
        "x-remote-user: jane",
    ];
    assert_eq!(seen, expected);
    for (user, path, code) in [
        (UserInfo::new("guest", ["guests"]), "flunders", 403),
        (admin(), "redirect", 502),
        (admin(), "namespaces/a/flunders/x/../../../b/flunders", 400),
        (admin(), "namespaces/a/flunders/x%2Fstatus", 400),
    ] {
        assert_eq!(get(&cluster, user, &format!("{WARDLE}/{path}"), &[]).await.0, code, "{path}");
    }

    let (mut near, far) = tokio::io::duplex(1 << 16);
    let router = cluster.server.router();
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(admin());
        router.clone().oneshot(request.map(Body::new))
    });
    tokio::spawn(
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(far), service).with_upgrades(),
    );
    let head =
        format!("GET {WARDLE}/flunders/x/console HTTP/1.1\r\nHost: k\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n");
    let mut received = Vec::new();
    for (sent, end) in [(head.as_str(), "\r\n\r\n"), ("ping", "ping")] {
        near.write_all(sent.as_bytes()).await.unwrap();
        while !received.ends_with(end.as_bytes()) {
            received.push(timeout(SOON, near.read_u8()).await.unwrap().unwrap());
        }
        assert!(received.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&received));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_openapi_and_watches_follow_the_servers_availability() {
    let (cluster, _server) = start(NAME, &[]).await;
    let group = cluster.get("/apis/wardle.example.com").await;
    assert_eq!(group["preferredVersion"]["groupVersion"], "wardle.example.com/v1");
    assert_eq!(cluster.get(WARDLE).await["resources"][0]["name"], "flunders");
    let version = discovered(&cluster).await;
    assert_eq!((&version["freshness"], &version["resources"][0]["scope"]), (&json!("Current"), &json!("Namespaced")));
    let index = shows(&cluster, "/openapi/v3", "wardle.example.com").await;
    let url = index["paths"]["apis/wardle.example.com/v1"]["serverRelativeURL"].as_str().unwrap();
    assert_eq!(cluster.get(url).await["info"]["title"], "Wardle");
    assert_eq!(get(&cluster, admin(), "/openapi/v2", &[]).await.1["definitions"]["Flunder"]["type"], "object");

    let watch = open(&cluster, admin(), &format!("{WARDLE}/flunders?watch=true"), &[]).await;
    let mut events = watch.into_body().into_data_stream();
    create_flunder(&cluster, "default", json!({ "name": "one" })).await;
    let event = timeout(SOON, events.next()).await.unwrap().unwrap().unwrap();
    assert!(String::from_utf8_lossy(&event).contains(r#""name":"one""#));

    cluster
        .patch(
            &format!("{SERVICES}/wardle"),
            &json!({ "spec": { "type": "ClusterIP", "externalName": null, "ports": [{ "port": 1 }] } }),
        )
        .await;
    assert!(reports(&cluster, NAME, "ServicePortError").await.contains("is not listening on port"));
    assert!(timeout(SOON, events.next()).await.unwrap().is_none(), "the watch ends");
    assert_eq!(get(&cluster, admin(), WARDLE, &[]).await.0, 503);
    let version = discovered(&cluster).await;
    assert_eq!((&version["freshness"], &version["resources"][0]["resource"]), (&json!("Stale"), &json!("flunders")));

    let local = json!({ "spec": { "service": null, "caBundle": null } });
    cluster.patch(&format!("{API_SERVICES}/{NAME}"), &local).await;
    reports(&cluster, NAME, "Local").await;
    cluster.gone("/apis/wardle.example.com").await;
    assert_eq!(discovered(&cluster).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_the_ca_bundle_does_not_vouch_for_is_unavailable() {
    let (cluster, _server) = start(NAME, &[]).await;
    let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap().cert.pem();
    let patch = json!({ "spec": { "caBundle": STANDARD.encode(other) } });
    cluster.patch(&format!("{API_SERVICES}/{NAME}"), &patch).await;
    let message = reports(&cluster, NAME, "FailedDiscoveryCheck").await;
    assert!(message.contains("certificate signed by unknown authority"), "{message}");
    let patch = json!({ "spec": { "caBundle": null, "insecureSkipTLSVerify": true } });
    cluster.patch(&format!("{API_SERVICES}/{NAME}"), &patch).await;
    reports(&cluster, NAME, "Passed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unavailable_api_blocks_only_the_namespaces_that_it_has_objects_in() {
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    let (cluster, server) = start(NAME, &[]).await;
    for name in ["used", "unused"] {
        cluster.post("/api/v1/namespaces", &json!({ "metadata": { "name": name } })).await;
    }
    create_flunder(&cluster, "used", json!({ "name": "kept" })).await;
    let owned = |name: &str, api_version: &str, kind: &str, uid: &Value| {
        let owner = json!({ "apiVersion": api_version, "kind": kind, "name": "owner", "uid": uid });
        json!({ "name": name, "ownerReferences": [owner] })
    };
    // Once this one is collected, the cache has seen the earlier one.
    create_flunder(&cluster, "default", owned("orphan", "v1", "ConfigMap", &json!("gone"))).await;
    cluster.gone(&format!("{WARDLE}/namespaces/default/flunders/orphan")).await;
    let owner = create_flunder(&cluster, "default", json!({ "name": "owner" })).await;
    let metadata = owned("of-flunder", "wardle.example.com/v1", "Flunder", &owner["metadata"]["uid"]);
    cluster.post(MAPS, &json!({ "metadata": metadata })).await;

    await_unavailable_metric(&cluster, NAME, Some("0")).await;
    cluster.delete(&format!("{SERVICES}/wardle")).await;
    reports(&cluster, NAME, "ServiceNotFound").await;
    await_unavailable_metric(&cluster, NAME, Some("1")).await;
    let metrics = to_bytes(open(&cluster, admin(), "/metrics", &[]).await.into_body(), usize::MAX).await.unwrap();
    let outage = format!("aggregator_unavailable_apiservice_total{{name={NAME:?},reason=");
    assert!(str::from_utf8(&metrics).unwrap().contains(&outage));
    cluster.delete("/api/v1/namespaces/used").await;
    cluster.delete("/api/v1/namespaces/unused").await;
    cluster.post(MAPS, &json!({ "metadata": owned("orphan", "v1", "ConfigMap", &json!("gone")) })).await;
    cluster.gone("/api/v1/namespaces/unused").await;
    cluster.gone(&format!("{MAPS}/orphan")).await;
    shows(&cluster, "/api/v1/namespaces/used", "APIService v1.wardle.example.com is unavailable").await;
    assert!(!cluster.get(&format!("{MAPS}/of-flunder")).await.is_null());

    expose(&cluster).await;
    cluster.gone("/api/v1/namespaces/used").await;
    assert_eq!(server.flunders(), ["owner"]);
    cluster.delete(&format!("{WARDLE}/namespaces/default/flunders/owner")).await;
    cluster.gone(&format!("{MAPS}/of-flunder")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_autoscaler_scales_to_zero_and_back_but_leaves_a_users_zero() {
    const AUTOSCALERS: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
    let (cluster, _server) = start("v1beta1.external.metrics.k8s.io", &["n1"]).await;
    cluster.deploy("web", 1, "image:1").await;
    let metrics = |name: &str| {
        let external =
            json!({ "metric": { "name": name }, "target": { "type": "AverageValue", "averageValue": "10" } });
        json!([{ "type": "External", "external": external }])
    };
    let spec = json!({
        "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" }, "minReplicas": 0, "maxReplicas": 9,
        "metrics": metrics("idle"), "behavior": { "scaleDown": { "stabilizationWindowSeconds": 0 } },
    });
    cluster.post(AUTOSCALERS, &json!({ "metadata": { "name": "web" }, "spec": spec })).await;
    let autoscaler = format!("{AUTOSCALERS}/web");
    shows(&cluster, &autoscaler, r#""reason":"ScaledToZero""#).await;
    cluster.none_left("/api/v1/namespaces/default/pods").await;

    cluster.patch(&autoscaler, &json!({ "spec": { "metrics": metrics("queue") } })).await;
    cluster.rolled_out("web", 3, "image:1").await;
    shows(&cluster, &autoscaler, "NotScaledToZero").await;

    cluster.scale("web", 0).await;
    shows(&cluster, &autoscaler, "ScalingDisabled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adapters_feed_the_autoscaler_and_replace_the_built_in_metrics() {
    let (cluster, server) = start("v1beta1.external.metrics.k8s.io", &["n1"]).await;
    cluster.deploy("web", 1, "image:1").await;
    cluster.rolled_out("web", 1, "image:1").await;
    let external = json!({ "metric": { "name": "queue" }, "target": { "type": "AverageValue", "averageValue": "10" } });
    let spec = json!({
        "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" }, "maxReplicas": 9,
        "metrics": [{ "type": "External", "external": external }],
    });
    let autoscalers = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
    cluster.post(autoscalers, &json!({ "metadata": { "name": "web" }, "spec": spec })).await;
    cluster.rolled_out("web", 3, "image:1").await;

    let name = "v1beta1.metrics.k8s.io";
    cluster.exists(&format!("{API_SERVICES}/{name}")).await;
    register(&cluster, &server, name).await;
    assert_eq!(cluster.get("/apis/metrics.k8s.io/v1beta1/nodes").await["items"][0]["metadata"]["name"], "theirs");
    assert_eq!(cluster.get("/apis/metrics.k8s.io").await["versions"].as_array().unwrap().len(), 1);
    assert_eq!(get(&cluster, admin(), "/apis/metrics.k8s.io/v1/nodes", &[]).await.0, 404);
    cluster.delete(&format!("{API_SERVICES}/{name}")).await;
    shows(&cluster, "/apis/metrics.k8s.io/v1beta1/nodes", "NodeMetricsList").await;
    await_unavailable_metric(&cluster, name, None).await;
}
