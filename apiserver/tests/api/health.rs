//! The health and metrics endpoints.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use apimachinery::env::Env;
use axum::body::Body as HttpBody;
use http::{Method, Request, header};
use jiff::SignedDuration;
use proto::raftpb::{HashCheck, command::Body};
use serde_json::{Value, json};
use store::Proposal;
use testing::eventually;

use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map};

#[tokio::test(flavor = "multi_thread")]
async fn checks_are_told_together_and_one_by_one() {
    let api = Fixture::start().await;
    for endpoint in ["healthz", "livez", "readyz"] {
        let whole = api.get(&format!("/{endpoint}")).await;
        assert_eq!((whole.code.as_u16(), &*whole.text()), (200, "ok"), "{endpoint}");
        let verbose = api.get(&format!("/{endpoint}?verbose")).await.text();
        assert!(verbose.starts_with("[+]ping ok\n"), "{verbose}");
        assert!(verbose.ends_with(&format!("{endpoint} check passed\n")), "{verbose}");
        for name in verbose.lines().filter_map(|line| line.strip_prefix("[+]")?.strip_suffix(" ok")) {
            let one = api.get(&format!("/{endpoint}/{name}")).await;
            assert_eq!((one.code.as_u16(), &*one.text()), (200, "ok"), "{endpoint}/{name}");
        }
    }
    let excluded = api.get("/readyz?verbose&exclude=etcd&exclude=nothing").await.text();
    assert!(excluded.contains("[+]etcd excluded: ok\n"), "{excluded}");
    assert!(
        excluded.contains("warn: some health checks cannot be excluded: no matches for \"nothing\"\n"),
        "{excluded}"
    );
    assert_eq!(api.get("/readyz/nothing").await.text(), "404 page not found\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_ends_before_anything_else_does() {
    let api = Fixture::start().await;
    let mut events = api.watch(&format!("{CONFIG_MAPS}?watch=true")).await;
    api.server.announce_shutdown();
    let failing = api.send_as(None, Method::GET, "/readyz", "", "").await;
    assert_eq!(failing.code, 500);
    assert!(failing.text().contains("[-]shutdown failed: reason withheld\n"), "{}", failing.text());
    assert!(failing.text().ends_with("readyz check failed\n"));
    let one = api.get("/readyz/shutdown").await;
    assert_eq!((one.code.as_u16(), &*one.text()), (500, "internal server error: process is shutting down\n"));
    for path in ["/livez", "/healthz", "/readyz?exclude=shutdown"] {
        assert_eq!(api.get(path).await.text(), "ok", "{path}");
    }
    api.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    assert_eq!(events.summary().await, "ADDED x 1");
    api.server.begin_shutdown();
    assert_eq!(events.next().await, None);
    api.get("/api/v1/namespaces").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_have_the_names_that_dashboards_ask_for() {
    let api = Fixture::start().await;
    api.get("/api/v1/namespaces").await.expect(200);
    let _watch = api.watch("/api/v1/namespaces?watch=1").await;
    let answer = api.get("/metrics").await;
    assert_eq!(answer.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let text = answer.text();
    for (name, labels) in [
        ("apiserver_request_total", &["verb=\"LIST\"", "resource=\"namespaces\"", "code=\"200\"", "dry_run=\"\""][..]),
        ("apiserver_request_duration_seconds_bucket", &["verb=\"LIST\"", "scope=\"cluster\"", "le=\"0.05\""]),
        ("apiserver_request_sli_duration_seconds_bucket", &["verb=\"LIST\"", "scope=\"cluster\"", "le=\"30.0\""]),
        ("apiserver_client_certificate_expiration_seconds_bucket", &["le=\"604800.0\""]),
        ("apiserver_longrunning_requests", &["verb=\"WATCH\"", "component=\"apiserver\""]),
        ("apiserver_current_inflight_requests", &["request_kind=\"readOnly\""]),
        ("process_resident_memory_bytes", &[]),
        ("process_start_time_seconds", &[]),
        ("kubernetes_build_info", &["git_version=\"v1.37.0+kontiki."]),
        ("apiserver_storage_objects", &["resource=\"clusterroles.rbac.authorization.k8s.io\""]),
        ("etcd_disk_wal_fsync_duration_seconds_bucket", &["le=\"0.128\""]),
        ("etcd_server_is_leader", &[]),
    ] {
        let found = text.lines().any(|line| line.starts_with(name) && labels.iter().all(|label| line.contains(label)));
        assert!(found, "{name} {labels:?} in\n{text}");
    }
    assert!(text.contains("# TYPE apiserver_request_total counter\n"), "{text}");
    let open = api.get_with("/metrics", &[("Accept", "application/openmetrics-text")]).await;
    assert!(
        open.header("content-type").starts_with("application/openmetrics-text") && open.text().ends_with("# EOF\n")
    );
    let indicators = api.get("/metrics/slis").await.text();
    assert!(indicators.contains("kubernetes_healthcheck{name=\"etcd\",type=\"readyz\"} 1\n"), "{indicators}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_paths_and_version_are_told() {
    let api = Fixture::start().await;
    let keys: Value = api.get("/openid/v1/jwks").await.expect(200);
    assert_eq!(keys["keys"][0]["crv"], "P-256");
    let issuer = api.get("/.well-known/openid-configuration").await.expect(200);
    assert_eq!(issuer["issuer"], "https://kubernetes.default.svc");
    assert!(issuer["jwks_uri"].as_str().unwrap().ends_with("/openid/v1/jwks"));
    let root = api.get("/").await.expect(200);
    let paths: Vec<&str> = root["paths"].as_array().unwrap().iter().map(|path| path.as_str().unwrap()).collect();
    assert!(paths.is_sorted(), "{paths:?}");
    for path in paths {
        assert_eq!(api.get(path).await.code, 200, "{path}");
    }
    let version = api.get("/version").await.expect(200);
    assert_eq!((&version["major"], &version["minor"]), (&"1".into(), &"37".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_differs_from_the_leaders_is_shown_to_nobody() {
    let api = Fixture::start().await;
    let local = format!("{CONFIG_MAPS}?resourceVersion=0");
    let check = async |index| {
        let check = HashCheck { index, ..HashCheck::default() };
        api.store.propose(Body::HashCheck(check), Proposal::default()).await.unwrap();
    };
    let answers = async |expected: [u16; 3]| {
        let codes = [api.get(&local).await.code, api.get("/readyz").await.code, api.get("/livez").await.code];
        if codes == expected { Ok(()) } else { Err(format!("{codes:?}")) }
    };
    // The second check names another hash than was noted at the first. A member alone is a majority, and soon finds itself right.
    eventually(SOON, async || {
        check(0).await;
        check(api.store.status().applied_index).await;
        answers([503, 500, 200]).await
    })
    .await;
    eventually(SOON, async || answers([200; 3]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_with_a_wrong_clock_sends_clients_elsewhere_until_it_is_set() {
    let hours = Arc::new(AtomicI64::new(0));
    let clock = Env::real();
    let chance = Env::real();
    let ahead = hours.clone();
    let now = move || clock.now() + SignedDuration::from_hours(ahead.load(Ordering::SeqCst));
    let masters = Fixture::three(Env::new(now, move || chance.random())).await;
    let (healthy, sick) = (&masters[0], &masters[2]);
    let becomes = async |is_in_service: bool| {
        eventually(SOON, async || {
            let slices = healthy.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices").await.text();
            let seen = [sick.server.is_ready(), slices.contains(&format!("\"port\":{}", sick.port))];
            if seen == [is_in_service; 2] { Ok(()) } else { Err(format!("ready, listed: {seen:?}")) }
        })
        .await;
    };
    becomes(true).await;
    let (accounts, watch) = ("/api/v1/namespaces/default/serviceaccounts", format!("{CONFIG_MAPS}?watch=true"));
    sick.post(accounts, &json!({ "metadata": { "name": "bot" } })).await.expect(201);
    let issue = async || sick.post(&format!("{accounts}/bot/token"), &json!({ "spec": {} })).await;
    let bearer = format!("Bearer {}", issue().await.expect(201)["status"]["token"].as_str().unwrap());
    let as_bot = || Request::get("/version").header(header::AUTHORIZATION, &bearer).body(HttpBody::empty()).unwrap();
    let mut events = sick.watch(&watch).await;

    hours.store(2, Ordering::SeqCst);
    becomes(false).await;
    assert_eq!(events.next().await, None);
    for refused in [issue().await, sick.call(as_bot()).await, sick.get(&watch).await] {
        assert!(refused.refusal(429).contains("clock differs"));
        assert_eq!(refused.header("retry-after"), "1");
    }
    assert!(sick.get("/readyz/etcd").await.text().contains("clock differs"));
    for path in ["/livez", "/metrics", CONFIG_MAPS] {
        assert_eq!(sick.get(path).await.code, 200, "{path}");
    }

    hours.store(0, Ordering::SeqCst);
    becomes(true).await;
    sick.call(as_bot()).await.expect(200);
    let mut events = sick.watch(&watch).await;
    sick.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    assert_eq!(events.summary().await, "ADDED x 1");
}
