//! One tenant floods a real master while a node renews its lease and another tenant works.

#![allow(clippy::unwrap_used, reason = "what fails in a helper fails its test")]

use std::time::{Duration, Instant};

use chaos_tests::bench::{api::Endpoint, masters::Masters};
use futures_util::future::join_all;
use http::{Request, request::Builder};
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::sleep};

use crate::program;

const OBJECTS: usize = 15_000;
const FLOOD: Duration = Duration::from_secs(20);
const FLOODED: &str = "/api/v1/namespaces/flooder/configmaps";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n";
/// The forms in which the flood asks for its lists, and their queries.
const FORMS: [(&str, &str); 4] = [
    ("application/json", ""),
    ("application/json", "?labelSelector=!a"),
    ("application/vnd.kubernetes.protobuf", ""),
    ("application/json;as=Table;v=v1;g=meta.k8s.io", ""),
];

async fn send(endpoint: &Endpoint, request: Builder, body: Value) -> Value {
    let (status, body) = endpoint.connect().await.unwrap().send(request, body.to_string().into()).await.unwrap();
    assert!(status.is_success(), "{status}: {body:?}");
    serde_json::from_slice(&body).unwrap()
}

/// Makes a namespace with a service account that may do everything in it. Returns its `Authorization` header.
async fn tenant(admin: &Endpoint, name: &str) -> String {
    let post = |path: &str, body| send(admin, Request::post(path.replace('#', name)), body);
    post("/api/v1/namespaces", json!({ "metadata": { "name": name } })).await;
    post("/api/v1/namespaces/#/serviceaccounts", json!({ "metadata": { "name": "a" } })).await;
    let binding = json!({
        "metadata": { "name": "a" }, "roleRef": { "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "kind": "ServiceAccount", "name": "a", "namespace": name }],
    });
    post("/apis/rbac.authorization.k8s.io/v1/namespaces/#/rolebindings", binding).await;
    let token = post("/api/v1/namespaces/#/serviceaccounts/a/token", json!({ "spec": {} })).await;
    format!("Bearer {}", token["status"]["token"].as_str().unwrap())
}

/// The same server, without a client certificate.
async fn without_certificate(admin: &Endpoint) -> Endpoint {
    let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let published = send(admin, Request::get(path), Value::Null).await;
    let ca = published["data"]["client-ca-file"].as_str().unwrap();
    Endpoint { address: admin.address, tls: client::tls::client_config(ca.as_bytes(), None).unwrap().into() }
}

async fn fill(admin: &Endpoint) {
    let object = json!({ "metadata": { "generateName": "a-" }, "data": { "a": "x".repeat(100) } }).to_string();
    let writer = async |_| {
        let mut connection = admin.connect().await.unwrap();
        for _ in 0..OBJECTS / 30 {
            assert_eq!(connection.send(Request::post(FLOODED), object.clone().into()).await.unwrap().0, 201);
        }
    };
    join_all((0..30).map(writer)).await;
}

/// Opens 2,000 requests and leaves them open: bodies that never come, and watches that are never read.
async fn hold(endpoint: &Endpoint, token: &str) -> Vec<impl Sized + use<>> {
    let mut held = Vec::new();
    for number in 0..2000 {
        let tcp = TcpStream::connect(endpoint.address).await.unwrap();
        let mut stream = endpoint.tls.connect("kubernetes".try_into().unwrap(), tcp).await.unwrap();
        let (request, length) = match number % 2 {
            0 => ("POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews", 2),
            _ => ("GET /api/v1/namespaces/flooder/secrets?watch=1", 0),
        };
        let head = format!("{request} HTTP/1.1\r\nauthorization: {token}\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        held.push(stream);
    }
    held
}

/// Lists until `end`; how many lists were served.
async fn flood(endpoint: Endpoint, token: String, (accept, query): (&str, &str), end: Instant) -> usize {
    let (mut connection, mut served) = (endpoint.connect().await.unwrap(), 0);
    while Instant::now() < end {
        let request =
            Request::get(format!("{FLOODED}{query}")).header("authorization", &token).header("accept", accept);
        let (status, _) = connection.send(request, Vec::new().into()).await.unwrap();
        assert!(status == 200 || status == 429, "{status}");
        served += usize::from(status == 200);
    }
    served
}

/// Sends a request every 50 ms until `end`. Each must succeed. Returns their latencies, sorted.
async fn probe(endpoint: &Endpoint, end: Instant, request: impl Fn(usize) -> (Builder, Value)) -> Vec<Duration> {
    let (mut connection, mut latencies) = (endpoint.connect().await.unwrap(), Vec::new());
    while Instant::now() < end {
        let ((request, body), start) = (request(latencies.len()), Instant::now());
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, body) = connection.send(request, body.into()).await.unwrap();
        assert!(status.is_success(), "{status}: {body:?}");
        latencies.push(start.elapsed());
        sleep(Duration::from_millis(50)).await;
    }
    latencies.sort();
    latencies
}

#[test]
fn leases_are_renewed_and_another_tenant_is_served_during_a_flood() {
    let (_, most) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).unwrap();
    nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE, most, most).unwrap();
    // The probes run on this thread and the flood on another, so that they do not wait for each other here.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let masters = Masters::start(program(), 1).await.unwrap();
        let admin = &masters.endpoints()[0];
        let (endpoint, flooder, other) = (without_certificate(admin).await, tenant(admin, "flooder").await, tenant(admin, "other").await);
        fill(admin).await;
        let _held = hold(&endpoint, &flooder).await;
        let end = Instant::now() + FLOOD;
        let flooding = |number: usize| runtime.spawn(flood(endpoint.clone(), flooder.clone(), FORMS[number % 4], end));
        let floods: Vec<_> = (0..60).map(flooding).collect();

        let renew = |number: usize| {
            let request = Request::patch(format!("{LEASE}?fieldManager=n")).header("content-type", "application/apply-patch+yaml").header("impersonate-user", "system:node:n").header("impersonate-group", "system:nodes");
            (request, json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": "n" }, "spec": { "leaseTransitions": number } }))
        };
        let work = |number: usize| {
            let request = Request::builder().uri("/api/v1/namespaces/other/configmaps").header("authorization", &other);
            match number % 2 {
                0 => (request.method("POST"), json!({ "metadata": { "generateName": "a-" } })),
                _ => (request, Value::Null),
            }
        };
        let live = |_| (Request::get("/livez"), Value::Null);
        let probed = tokio::join!(probe(admin, end, renew), probe(&endpoint, end, work), probe(&endpoint, end, live));
        let lists: usize = join_all(floods).await.into_iter().map(Result::unwrap).sum();
        eprintln!("{lists} lists of {OBJECTS} objects were served");
        let figures = [("lease", probed.0), ("other tenant", probed.1), ("/livez", probed.2)].map(|(name, latencies)| {
            let percentile = |percent: usize| latencies[(latencies.len() - 1) * percent / 100];
            eprintln!("{name}: {} requests, p50 {:?}, p99 {:?}, max {:?}", latencies.len(), percentile(50), percentile(99), percentile(100));
            (percentile(99), percentile(100))
        });
        assert!(lists > 0, "the flood is served too");
        assert!(figures[0].1 < Duration::from_secs(3), "a renewal is late");
        assert!(figures.iter().all(|(p99, _)| *p99 < Duration::from_secs(1)));
    });
}
