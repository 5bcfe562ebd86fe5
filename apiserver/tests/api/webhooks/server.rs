//! An HTTPS webhook on loopback that does what the reviewed object's annotations say, and records its requests.
//!
//! The path names the annotation that holds the script: a JSON object with any of `response` (members to set), `review` (the
//! same for the envelope), `patch`, `http` and `body` (a raw response), `hang` and `flood`. `/convert` converts Widgets between
//! `v1` (`spec.address`, as `host:port`) and `v2` (`spec.host` and `spec.port`).

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use axum::body::Body;
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_rustls::TlsAcceptor;

/// A serving certificate for 127.0.0.1 and the Service `hook` in `default`.
#[derive(Clone)]
pub(crate) struct Certificate {
    /// As in `caBundle`.
    pub(crate) bundle: String,
    acceptor: TlsAcceptor,
}

impl Certificate {
    /// Signed by a new CA, or its own CA like one from `openssl req -x509`.
    pub(crate) fn new(self_signed: bool) -> Self {
        let names = || CertificateParams::new(["127.0.0.1", "hook.default.svc"].map(str::to_owned)).unwrap();
        let (mut ca, ca_key) = (names(), KeyPair::generate().unwrap());
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "webhook CA");
        let root = ca.self_signed(&ca_key).unwrap();
        let (leaf, key) = if self_signed {
            (root.der().clone(), ca_key)
        } else {
            let key = KeyPair::generate().unwrap();
            (names().signed_by(&key, &Issuer::new(ca, ca_key)).unwrap().der().clone(), key)
        };
        let config = ServerConfig::builder_with_provider(Arc::new(tls_provider::provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![leaf], PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap();
        Self { bundle: BASE64_STANDARD.encode(root.pem()), acceptor: Arc::new(config).into() }
    }
}

#[derive(Default)]
pub(crate) struct State {
    /// The path and the review of each request.
    requests: Mutex<Vec<(String, Value)>>,
    pub(crate) connections: AtomicUsize,
    /// Like a dead node: connections stay open, and nothing is sent on them.
    pub(crate) frozen: AtomicBool,
}

/// Dropping it closes its port and all its connections, a moment later. [`Server::stop`] waits for that.
pub(crate) struct Server {
    pub(crate) port: u16,
    pub(crate) state: Arc<State>,
    bundle: String,
    _listener: JoinSet<()>,
}

impl Server {
    pub(crate) async fn start(certificate: &Certificate) -> Self {
        let listener = TcpListener::bind(testing::free_address()).await.unwrap();
        let (port, state) = (listener.local_addr().unwrap().port(), Arc::<State>::default());
        let mut task = JoinSet::new();
        task.spawn(listen(listener, certificate.acceptor.clone(), state.clone()));
        Self { port, state, bundle: certificate.bundle.clone(), _listener: task }
    }

    /// Returns when no task is left that could answer a request.
    pub(crate) async fn stop(self) {
        let state = Arc::downgrade(&self.state);
        drop(self);
        testing::eventually(std::time::Duration::from_secs(30), async || match state.strong_count() {
            0 => Ok(()),
            tasks => Err(format!("{tasks} tasks of the webhook still run")),
        })
        .await;
    }

    /// The `clientConfig` for a path.
    pub(crate) fn config(&self, path: &str) -> Value {
        json!({ "url": format!("https://127.0.0.1:{}/{path}", self.port), "caBundle": self.bundle })
    }

    /// The requests since the last call.
    pub(crate) fn take(&self) -> Vec<(String, Value)> {
        std::mem::take(&mut *self.state.requests.lock())
    }
}

async fn listen(listener: TcpListener, acceptor: TlsAcceptor, state: Arc<State>) {
    let mut connections = JoinSet::new();
    while let Ok((tcp, _)) = listener.accept().await {
        state.connections.fetch_add(1, Ordering::Relaxed);
        let (acceptor, state) = (acceptor.clone(), state.clone());
        connections.spawn(async move {
            tcp.set_nodelay(true).ok();
            hang_if(state.frozen.load(Ordering::Relaxed)).await;
            let Ok(stream) = acceptor.accept(tcp).await else { return };
            let service = service_fn(move |request| serve(state.clone(), request));
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.ok();
        });
    }
}

async fn hang_if(condition: bool) {
    if condition {
        std::future::pending::<()>().await;
    }
}

async fn serve(state: Arc<State>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    hang_if(state.frozen.load(Ordering::Relaxed)).await;
    let path = request.uri().path()[1..].to_owned();
    let review = apimachinery::codec::json::to_value(&request.into_body().collect().await.unwrap().to_bytes()).unwrap();
    state.requests.lock().push((path.clone(), review.clone()));
    let request = &review["request"];
    let object =
        [&request["object"], &request["oldObject"], &request["objects"][0]].into_iter().find(|one| !one.is_null());
    let script = object.and_then(|object| object["metadata"]["annotations"][&path].as_str());
    let mut script = apimachinery::codec::json::to_value(script.unwrap_or("{}").as_bytes()).unwrap();
    if path == "deny" {
        script = json!({ "response": { "allowed": false, "status": { "message": "never" } } });
    }
    hang_if(script["hang"] == true).await;
    let mut response = json!({ "uid": request["uid"], "allowed": true });
    if path == "convert" {
        let objects = request["objects"].as_array().unwrap().iter();
        response["convertedObjects"] =
            objects.map(|one| convert(one, &request["desiredAPIVersion"], &script)).collect();
        response["result"] = json!({ "status": "Success" });
    } else if !script["patch"].is_null() {
        response["patch"] = BASE64_STANDARD.encode(script["patch"].to_string()).into();
        response["patchType"] = "JSONPatch".into();
    }
    set(&mut response, &script["response"]);
    let mut reply = json!({ "apiVersion": review["apiVersion"], "kind": review["kind"], "response": response });
    set(&mut reply, &script["review"]);
    let body = if script["flood"] == true {
        let pieces = std::iter::repeat_n(Ok::<_, Infallible>(Bytes::from(vec![b' '; 1 << 20])), 100);
        Body::from_stream(futures_util::stream::iter(pieces))
    } else {
        Body::from(script["body"].as_str().map_or_else(|| reply.to_string(), str::to_owned))
    };
    let code = u16::try_from(script["http"].as_u64().unwrap_or(200)).unwrap();
    let content_type = if code == 200 { "application/json" } else { "text/plain" };
    let response = Response::builder().status(code).header("content-type", content_type);
    let response = if code == 307 { response.header("location", "/marker") } else { response };
    Ok(response.body(body).unwrap())
}

fn set(target: &mut Value, members: &Value) {
    for (name, value) in members.as_object().into_iter().flatten() {
        target[name] = value.clone();
    }
}

/// The script's `object` and `metadata` are set in the result.
fn convert(widget: &Value, to: &Value, script: &Value) -> Value {
    let (mut converted, spec) = (widget.clone(), &widget["spec"]);
    converted["apiVersion"] = to.clone();
    converted["spec"] = match spec["address"].as_str().and_then(|address| address.split_once(':')) {
        Some((host, port)) => json!({ "host": host, "port": port, "pruned": true }),
        None => json!({ "address": format!("{}:{}", spec["host"].as_str().unwrap(), spec["port"].as_str().unwrap()) }),
    };
    set(&mut converted["metadata"], &script["metadata"]);
    set(&mut converted, &script["object"]);
    converted
}

/// A configuration whose webhooks, at these paths, see the ConfigMaps that have the label `hooked`.
pub(crate) fn configuration(kind: &str, webhooks: &[(&str, Value)], config: &dyn Fn(&str) -> Value) -> Value {
    let webhook = |(path, extra): &(&str, Value)| {
        let mut webhook = json!({
            "name": format!("{path}.example.com"), "clientConfig": config(path), "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
            "objectSelector": { "matchExpressions": [{ "key": "hooked", "operator": "Exists" }] },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"] }],
        });
        set(&mut webhook, extra);
        webhook
    };
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": format!("{kind}WebhookConfiguration"),
        "metadata": { "name": "hooks" }, "webhooks": webhooks.iter().map(webhook).collect::<Vec<_>>(),
    })
}

/// A ConfigMap that the webhooks see, with a script for each of the paths in `scripts`.
pub(crate) fn scripted(name: &str, scripts: &Value) -> Value {
    let scripts = scripts.as_object().into_iter().flatten();
    let annotations: Value = scripts.map(|(path, script)| (path.clone(), script.to_string())).collect();
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "data": { "a": "1" },
        "metadata": { "name": name, "labels": { "hooked": "yes" }, "annotations": annotations },
    })
}

/// The CRD of Widgets, stored as `v1`.
pub(crate) fn widgets(config: &Value) -> Value {
    let version = |name: &str, properties: Value, selectable: &str| {
        let status = json!({ "type": "object", "properties": { "phase": { "type": "string" } } });
        let properties = json!({ "spec": { "type": "object", "properties": properties }, "status": status });
        json!({
            "name": name, "served": true, "storage": name == "v1", "subresources": { "status": {} },
            "selectableFields": [{ "jsonPath": selectable }],
            "schema": { "openAPIV3Schema": { "type": "object", "properties": properties } },
        })
    };
    let text = json!({ "type": "string" });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "widgets.hooks.example.com" },
        "spec": {
            "group": "hooks.example.com", "scope": "Namespaced", "names": { "plural": "widgets", "kind": "Widget" },
            "versions": [
                version("v1", json!({ "address": text }), ".spec.address"),
                version("v2", json!({ "host": text, "port": text }), ".spec.host"),
            ],
            "conversion": { "strategy": "Webhook", "webhook": { "clientConfig": config, "conversionReviewVersions": ["v1"] } },
        },
    })
}

/// A Widget in `v2`.
pub(crate) fn widget(name: &str, host: &str) -> Value {
    json!({
        "apiVersion": "hooks.example.com/v2", "kind": "Widget", "metadata": { "name": name },
        "spec": { "host": host, "port": "80" },
    })
}
