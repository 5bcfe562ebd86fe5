//! Lets restic reach a repository: a server on loopback passes its requests to the masters, with the node's identity.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header};
use http_body_util::BodyExt as _;
use kontiki_api::repository::{ROUTE, Repository};
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::volumes::VolumeError;
use crate::volumes::plugin::sha256;
use crate::volumes::plugins::unmet;

/// restic's packs have 16 MiB.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Longer than the masters wait for the backups' location.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// restic would repeat a request for a quarter of an hour.
const FAILING_MAX: Duration = Duration::from_secs(20);

/// It stops when it is dropped.
pub(super) struct Relay {
    /// The value of `RESTIC_REPOSITORY`. Other processes of the node cannot guess its path.
    pub(super) url: String,
    shared: Arc<Shared>,
    _server: AbortOnDropHandle<()>,
}

struct Shared {
    client: kube::Client,
    secret_path: String,
    repository_path: String,
    /// Since when requests fail, and the last reason.
    failing: Mutex<Option<(Instant, String)>>,
}

impl Relay {
    pub(super) async fn start(client: kube::Client, repository: &Repository) -> Result<Self, VolumeError> {
        let failed = |error: std::io::Error| unmet(format!("cannot listen on 127.0.0.1: {error}"));
        let random = ring::rand::generate::<[u8; 32]>(&SystemRandom::new()).map_err(|_| unmet("no randomness"))?;
        let secret_path = format!("/{}/", sha256(&format!("{:?}", random.expose())));
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
        let url = format!("rest:http://{}{secret_path}", listener.local_addr().map_err(failed)?);
        let repository_path = format!("{ROUTE}{repository}/");
        let shared = Arc::new(Shared { client, secret_path, repository_path, failing: Mutex::default() });
        let router = Router::new().fallback(serve).with_state(shared.clone());
        let server = tokio::spawn(async move { drop(axum::serve(listener, router).await) });
        Ok(Self { url, shared, _server: AbortOnDropHandle::new(server) })
    }

    /// Why the last requests have failed. restic does not repeat what the masters say.
    pub(super) fn failure(&self) -> Option<String> {
        self.shared.failing.lock().as_ref().map(|(_, why)| why.clone())
    }

    /// Fails if waiting is of no further use.
    pub(super) fn check(&self) -> Result<(), VolumeError> {
        match self.shared.failing.lock().as_ref() {
            Some((since, why)) if since.elapsed() > FAILING_MAX => Err(unmet(why)),
            _ => Ok(()),
        }
    }
}

async fn serve(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let whole = request.uri().path_and_query().map_or("", |it| it.as_str());
    let Some(path) = whole.strip_prefix(&shared.secret_path).map(|rest| [&shared.repository_path, rest].concat())
    else {
        return StatusCode::FORBIDDEN.into_response();
    };
    let is_write = request.method() == http::Method::POST;
    let passed = tokio::time::timeout(RESPONSE_TIMEOUT, pass(&shared.client, path, request)).await;
    let passed = passed.unwrap_or_else(|_| Err("the masters do not respond".to_owned()));
    let mut failing = shared.failing.lock();
    match passed {
        Ok(response) => {
            // After a failed write, restic deletes the file, which succeeds on a full disk too.
            if is_write || response.status() == StatusCode::PARTIAL_CONTENT {
                *failing = None;
            }
            response
        }
        Err(why) => {
            *failing = Some((failing.as_ref().map_or_else(Instant::now, |(since, _)| *since), why));
            StatusCode::SERVICE_UNAVAILABLE.into_response()
        }
    }
}

async fn pass(client: &kube::Client, path: String, request: Request) -> Result<Response, String> {
    let (parts, body) = request.into_parts();
    let body =
        to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| format!("cannot read restic's request: {error}"))?;
    let mut passed = http::Request::builder().method(parts.method).uri(path);
    if let Some(range) = parts.headers.get(header::RANGE) {
        passed = passed.header(header::RANGE, range);
    }
    let passed = passed.body(kube::client::Body::from(body)).map_err(|error| error.to_string())?;
    let response = client.send(passed).await.map_err(|error| format!("cannot reach the masters: {error}"))?;
    let status = response.status();
    if status.is_success() || status == StatusCode::NOT_FOUND {
        return Ok(response.map(Body::new));
    }
    let body = response.into_body().collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let said: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    Err(said["message"].as_str().map_or_else(|| format!("a master responds {status}"), str::to_owned))
}
