//! A webhook on loopback for tokens (`/token`), access (`/access`) and audit events (`/audit`). Over TLS it needs a client certificate.

use std::{
    convert::Infallible,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_rustls::TlsAcceptor;

use crate::harness::Authority;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Health {
    #[default]
    Up,
    Hangs,
    /// It responds with this code, and with a body that would let everybody in.
    Fails(u16),
    /// Its response is no review.
    Babbles,
}

#[derive(Default)]
struct State {
    health: Health,
    requests: Vec<Value>,
    authorization: String,
}

/// Dropping it closes its ports and all its connections.
pub(super) struct Hook {
    dir: TempDir,
    secure: String,
    plain: String,
    state: Arc<Mutex<State>>,
    listeners: JoinSet<()>,
}

impl Hook {
    pub(super) async fn start() -> Self {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("webhook"));
        let (certificate, key) = authority.issue("master", &[], &[]);
        for (name, text) in [("ca.crt", &*authority.pem), ("client.crt", &*certificate), ("client.key", &*key)] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        fs::write(dir.path().join("token"), "first\n").unwrap();
        let (state, mut listeners) = (Arc::<Mutex<State>>::default(), JoinSet::new());
        let (secure, plain) = (testing::free_address(), testing::free_address());
        for (address, acceptor) in [(secure, Some(acceptor(&authority))), (plain, None)] {
            listeners.spawn(listen(TcpListener::bind(address).await.unwrap(), acceptor, state.clone()));
        }
        Self { dir, secure: format!("https://{secure}"), plain: format!("http://{plain}"), state, listeners }
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A kubeconfig for a path, which names the files beside it.
    pub(super) fn config(&self, path: &str, is_secure: bool) -> PathBuf {
        let origin = if is_secure { &self.secure } else { &self.plain };
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "x",
            "clusters": [{ "name": "c", "cluster": { "server": format!("{origin}/{path}"), "certificate-authority": "ca.crt" } }],
            "users": [{ "name": "u", "user": { "client-certificate": "client.crt", "client-key": "client.key", "tokenFile": "token" } }],
            "contexts": [{ "name": "x", "context": { "cluster": "c", "user": "u" } }],
        });
        let file = self.dir().join(format!("{path}.yaml"));
        fs::write(&file, config.to_string()).unwrap();
        file
    }

    pub(super) fn set(&self, health: Health) {
        self.state.lock().health = health;
    }

    pub(super) async fn stop(&mut self) {
        self.listeners.shutdown().await;
    }

    /// The bodies of this kind since the last call; others are forgotten.
    pub(super) fn take(&self, kind: &str) -> Vec<Value> {
        self.state.lock().requests.drain(..).filter(|request| request["kind"] == kind).collect()
    }

    /// That header of the last request.
    pub(super) fn authorization(&self) -> String {
        self.state.lock().authorization.clone()
    }
}

fn acceptor(authority: &Authority) -> TlsAcceptor {
    let provider = Arc::new(tls_provider::provider());
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem.as_bytes()).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().unwrap();
    let (certificate, key) = authority.issue("server", &[], &[]);
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    Arc::new(config.with_client_cert_verifier(clients).with_single_cert(chain, key).unwrap()).into()
}

async fn listen(listener: TcpListener, acceptor: Option<TlsAcceptor>, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    while let Ok((tcp, _)) = listener.accept().await {
        let (acceptor, state) = (acceptor.clone(), state.clone());
        connections.spawn(async move {
            tcp.set_nodelay(true).ok();
            let service = service_fn(move |request| serve(state.clone(), request));
            let Some(acceptor) = acceptor else {
                http1::Builder::new().serve_connection(TokioIo::new(tcp), service).await.ok();
                return;
            };
            let Ok(stream) = acceptor.accept(tcp).await else { return };
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.ok();
        });
    }
}

async fn serve(state: Arc<Mutex<State>>, request: Request<Incoming>) -> Result<Response<String>, Infallible> {
    let (parts, body) = request.into_parts();
    let mut review: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
    let health = {
        let mut state = state.lock();
        state.requests.push(review.clone());
        state.authorization = parts.headers.get("authorization").map_or("", |it| it.to_str().unwrap()).to_owned();
        state.health
    };
    let open = json!({ "authenticated": true, "user": { "username": "jane" }, "allowed": true });
    let (code, status) = match (health, parts.uri.path()) {
        (Health::Hangs, _) => return std::future::pending().await,
        (Health::Fails(code), _) => (code, open),
        (Health::Babbles, _) => (200, review["spec"]["token"].to_string().into()),
        (Health::Up, "/token") => (200, token(&review["spec"])),
        (Health::Up, "/access") => (200, access(&review["spec"])),
        (Health::Up, _) => (200, Value::Null),
    };
    review["status"] = status;
    Ok(Response::builder().status(code).body(review.to_string()).unwrap())
}

/// `of-NAME` is the token of the user `NAME`, and `for-vault` is for that audience alone.
fn token(spec: &Value) -> Value {
    let token = spec["token"].as_str().unwrap();
    let user = |name: &str| json!({ "username": name, "uid": "7", "groups": ["dev"], "extra": { "team": ["a"] } });
    match token.strip_prefix("of-") {
        Some(name) => json!({ "authenticated": true, "user": user(name), "audiences": null }),
        None if token == "for-vault" => json!({ "authenticated": true, "user": user("jane"), "audiences": ["vault"] }),
        None => json!({ "error": "no such token", "user": {} }),
    }
}

/// Nobody may have Secrets. Jane may do some things, and `ghost` everything.
fn access(spec: &Value) -> Value {
    let resource = spec["resourceAttributes"]["resource"].as_str();
    let asked = resource.or(spec["nonResourceAttributes"]["path"].as_str()).unwrap();
    match (spec["user"].as_str().unwrap(), asked) {
        (_, "secrets") => json!({ "allowed": false, "denied": true, "reason": "not today" }),
        ("jane", "configmaps" | "roles" | "users" | "/own") | ("ghost", _) => {
            json!({ "allowed": true, "reason": "on the list" })
        }
        _ => json!({ "allowed": false }),
    }
}
