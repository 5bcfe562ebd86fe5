//! An aggregated API server on loopback: it stores Flunders, serves metrics, and accepts only the front proxy.

use std::convert::Infallible;
use std::sync::Arc;

use apiserver::{ApiServer, FRONT_PROXY_CLIENT};
use axum::body::{Body, to_bytes};
use futures_util::stream;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

/// All watch events; the revision is their number.
type Log = Arc<watch::Sender<Vec<Value>>>;

pub(super) struct Server {
    pub(super) port: u16,
    /// The CA of its certificate, and of the front proxy's.
    pub(super) ca: String,
    log: Log,
}

impl Server {
    /// Serves as the Service `default/wardle`, and gives `api` a client certificate.
    pub(super) async fn start(api: &ApiServer) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = params.self_signed(&key).unwrap();
        let issuer = Issuer::new(params, key);
        let issue = |name: &str| {
            let (mut params, key) = (CertificateParams::new([name.to_owned()]).unwrap(), KeyPair::generate().unwrap());
            params.distinguished_name.push(DnType::CommonName, name);
            (params.signed_by(&key, &issuer).unwrap(), key)
        };
        let (client, key) = issue(FRONT_PROXY_CLIENT);
        api.set_front_proxy(&ca.pem(), &client.pem(), &key.serialize_pem()).unwrap();

        let provider = Arc::new(tls_provider::provider());
        let mut roots = RootCertStore::empty();
        roots.add(ca.der().clone()).unwrap();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().unwrap();
        let (own, key) = issue("wardle.default.svc");
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = config.with_client_cert_verifier(verifier).with_single_cert(vec![own.der().clone()], key).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, log) = (listener.local_addr().unwrap().port(), Log::default());
        tokio::spawn(accept(listener, Arc::new(config).into(), log.clone()));
        Self { port, ca: ca.pem(), log }
    }

    /// The names of all Flunders.
    pub(super) fn flunders(&self) -> Vec<Value> {
        objects(&self.log.borrow(), "").iter().map(|object| object["metadata"]["name"].clone()).collect()
    }
}

async fn accept(listener: TcpListener, tls: TlsAcceptor, log: Log) {
    while let Ok((stream, _)) = listener.accept().await {
        let (tls, log) = (tls.clone(), log.clone());
        tokio::spawn(async move {
            let Ok(stream) = tls.accept(stream).await else { return };
            let service = hyper::service::service_fn(move |request| respond(request, log.clone()));
            let builder = hyper::server::conn::http1::Builder::new();
            builder.serve_connection(TokioIo::new(stream), service).with_upgrades().await.ok();
        });
    }
}

async fn respond(request: Request<Incoming>, log: Log) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().to_owned();
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let flunder = json!({ "$ref": "#/definitions/Flunder" });
    let value = match parts.as_slice() {
        ["apis", "wardle.example.com", "v1"] => {
            let verbs = ["create", "delete", "get", "list", "watch"];
            json!({ "resources": [{ "name": "flunders", "kind": "Flunder", "namespaced": true, "verbs": verbs }] })
        }
        ["apis", _, _] => json!({ "resources": [] }),
        ["openapi", "v2"] => json!({
            "paths": { "/apis/wardle.example.com/v1/flunders": { "get": { "responses": { "200": { "schema": flunder } } } } },
            "definitions": { "Flunder": { "type": "object" } },
        }),
        ["openapi", "v3", "apis", "wardle.example.com", "v1"] => json!({ "info": { "title": "Wardle" } }),
        ["apis", "external.metrics.k8s.io", .., "queue"] => json!({ "items": [{ "value": "25" }, { "value": "5" }] }),
        ["apis", "external.metrics.k8s.io", .., "idle"] => json!({ "items": [{ "value": "0" }] }),
        ["apis", "metrics.k8s.io", _, "nodes"] => json!({ "items": [{ "metadata": { "name": "theirs" } }] }),
        [.., "headers"] => {
            let line =
                |(name, value): (&http::HeaderName, &http::HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
            request.headers().iter().map(line).collect()
        }
        [.., "redirect"] => {
            return Ok(Response::builder().status(302).header("location", "/elsewhere").body(Body::empty()).unwrap());
        }
        [.., "console"] => return Ok(echo(request)),
        [_, _, _, "flunders"] => return Ok(flunders(request, &log, "", None).await),
        [_, _, _, "namespaces", namespace, "flunders", name @ ..] => {
            return Ok(flunders(request, &log, namespace, name.first().copied()).await);
        }
        _ => return Ok(not_found("")),
    };
    Ok(ok(&value))
}

fn ok(value: &Value) -> Response<Body> {
    Response::builder().header("content-type", "application/json").body(value.to_string().into()).unwrap()
}

/// As in Kubernetes' library for API servers, the details name a missing object, and nothing for a path that is not served.
fn not_found(name: &str) -> Response<Body> {
    let mut response = ok(
        &json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 404, "details": { "name": name } }),
    );
    *response.status_mut() = http::StatusCode::NOT_FOUND;
    response
}

fn echo(request: Request<Incoming>) -> Response<Body> {
    tokio::spawn(async move {
        let (mut from, mut to) = tokio::io::split(TokioIo::new(hyper::upgrade::on(request).await.unwrap()));
        tokio::io::copy(&mut from, &mut to).await.ok();
    });
    let response = Response::builder().status(101).header("connection", "Upgrade").header("upgrade", "echo");
    response.body(Body::empty()).unwrap()
}

fn objects(log: &[Value], namespace: &str) -> Vec<Value> {
    let mut objects: Vec<Value> = Vec::new();
    for event in
        log.iter().filter(|event| namespace.is_empty() || event["object"]["metadata"]["namespace"] == namespace)
    {
        objects.retain(|object| object["metadata"]["uid"] != event["object"]["metadata"]["uid"]);
        objects.extend((event["type"] == "ADDED").then(|| event["object"].clone()));
    }
    objects
}

async fn flunders(request: Request<Incoming>, log: &Log, namespace: &str, name: Option<&str>) -> Response<Body> {
    let append = |kind: &str, mut object: Value| {
        log.send_modify(|log| {
            object["metadata"]["resourceVersion"] = (log.len() + 1).to_string().into();
            log.push(json!({ "type": kind, "object": object }));
        });
        ok(&object)
    };
    let (items, revision) = {
        let log = log.borrow();
        (objects(&log, namespace), log.len())
    };
    let found = items.iter().find(|object| object["metadata"]["name"].as_str() == name).cloned();
    let (parts, body) = request.into_parts();
    let query = parts.uri.query().unwrap_or_default();
    match (parts.method.as_str(), name) {
        ("GET", None) if query.contains("watch=") => {
            let from = query.split('&').find_map(|pair| pair.strip_prefix("resourceVersion=")?.parse().ok());
            let events = stream::unfold((log.subscribe(), from.unwrap_or(revision)), |(mut log, at)| async move {
                let line = log.wait_for(|log| log.len() > at).await.ok()?[at].to_string() + "\n";
                Some((Ok::<_, Infallible>(line), (log, at + 1)))
            });
            Response::new(Body::from_stream(events))
        }
        ("GET", None) => ok(&json!({ "metadata": { "resourceVersion": revision.to_string() }, "items": items })),
        ("GET", Some(name)) => found.map_or_else(|| not_found(name), |object| ok(&object)),
        ("DELETE", Some(name)) => found.map_or_else(|| not_found(name), |object| append("DELETED", object)),
        _ => {
            let mut object: Value = serde_json::from_slice(&to_bytes(Body::new(body), 1 << 20).await.unwrap()).unwrap();
            object["metadata"]["namespace"] = namespace.into();
            object["metadata"]["uid"] = format!("flunder-{revision}").into();
            append("ADDED", object)
        }
    }
}
