//! Lets restic reach a repository: a server on loopback passes its requests to the masters, with the node's identity.
//!
//! restic also saves a snapshot when it could not read every file. So the relay can hold a new snapshot back until restic has
//! ended well, and with it the removal of restic's lock. A snapshot that reaches the repository is therefore complete.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, Method, StatusCode, header};
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::link::{FILE_BYTES_MAX, Failure, Link, Range, is_pack};
use super::locks::OwnLocks;
use super::parts::Parts;
use crate::volumes::plugin::sha256;
use crate::volumes::{VolumeError, unmet};

const LIST_TYPE: &str = "application/vnd.x.restic.rest.v2";

/// It stops when it is dropped.
pub(super) struct Relay {
    /// The value of `RESTIC_REPOSITORY`. Other processes of the node cannot guess its path.
    pub(super) url: String,
    shared: Arc<Shared>,
    _stop: DropGuard,
}

struct Shared {
    link: Link,
    own_locks: OwnLocks,
    secret_path: String,
    parts: Option<Arc<Parts>>,
    seen: Mutex<Seen>,
    stopped: CancellationToken,
}

/// What has happened during one run of restic.
#[derive(Default)]
pub(super) struct Seen {
    holds_snapshot: bool,
    /// Why a request has failed for good. restic does not repeat what the masters say.
    pub(super) failure: Option<String>,
    /// A pack that the repository lacks. restic would ask for it again and again.
    pub(super) missing: Option<String>,
    /// The snapshot that was held back: its ID and its file.
    pub(super) snapshot: Option<(String, Bytes)>,
    /// The paths of the locks that restic has removed after that.
    pub(super) locks: Vec<String>,
}

impl Relay {
    pub(super) async fn start(link: Link, own_locks: OwnLocks, parts: Option<Arc<Parts>>) -> Result<Self, VolumeError> {
        let failed = |error: std::io::Error| unmet(format!("cannot listen on 127.0.0.1: {error}"));
        let random = ring::rand::generate::<[u8; 32]>(&SystemRandom::new()).map_err(|_| unmet("no randomness"))?;
        let secret_path = format!("/{}/", sha256(&format!("{:?}", random.expose())));
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
        let url = format!("rest:http://{}{secret_path}", listener.local_addr().map_err(failed)?);
        let stopped = CancellationToken::new();
        let shared =
            Arc::new(Shared { link, own_locks, secret_path, parts, seen: Mutex::default(), stopped: stopped.clone() });
        let router = Router::new().fallback(serve).with_state(shared.clone());
        tokio::spawn(stopped.clone().run_until_cancelled_owned(axum::serve(listener, router).into_future()).boxed());
        Ok(Self { url, shared, _stop: stopped.drop_guard() })
    }

    /// Call this before a run of restic.
    pub(super) fn begin(&self, holds_snapshot: bool) {
        *self.shared.seen.lock() = Seen { holds_snapshot, ..Seen::default() };
    }

    /// Whether restic would wait in vain.
    pub(super) fn is_hopeless(&self) -> bool {
        let seen = self.shared.seen.lock();
        seen.failure.is_some() || seen.missing.is_some()
    }

    /// Call this after the run.
    pub(super) fn end(&self) -> Seen {
        std::mem::take(&mut self.shared.seen.lock())
    }
}

async fn serve(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let whole = parts.uri.path_and_query().map_or("", |it| it.as_str());
    let Some(path) = whole.strip_prefix(&shared.secret_path) else { return StatusCode::FORBIDDEN.into_response() };
    let Ok(body) = to_bytes(body, FILE_BYTES_MAX).await else { return StatusCode::BAD_REQUEST.into_response() };
    match shared.stopped.run_until_cancelled(shared.pass(parts.method, path, &parts.headers, body)).await {
        Some(Ok(Some(response))) => return response,
        Some(Ok(None)) => return StatusCode::NOT_FOUND.into_response(),
        Some(Err(failure)) => shared.seen.lock().failure = Some(failure.message),
        None => {}
    }
    StatusCode::SERVICE_UNAVAILABLE.into_response()
}

fn range_in(headers: &HeaderMap) -> Option<Range> {
    let (first, last) = headers.get(header::RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some((first.parse().ok()?, last.parse().ok())).filter(|range| *range != (0, None))
}

impl Shared {
    async fn pass(
        &self,
        method: Method,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Option<Response>, Failure> {
        let done = || Some(StatusCode::OK.into_response());
        if self.holds_back(&method, path, &body) {
            return Ok(done());
        }
        if let (&Method::POST, Some(id)) = (&method, path.strip_prefix("locks/")) {
            let (own_locks, id) = (self.own_locks.clone(), id.to_owned());
            tokio::task::spawn_blocking(move || own_locks.record(&id)).await.ok();
        }
        Ok(match method {
            Method::HEAD => {
                self.link.size(path).await?.map(|size| [(header::CONTENT_LENGTH, size.to_string())].into_response())
            }
            Method::POST => self.link.put(path, body).await.map(|()| done())?,
            Method::DELETE => self.link.delete(path).await.map(|()| done())?,
            Method::GET if path.ends_with('/') => {
                let listed = self.link.fetch(method, path, None).await?;
                listed.map(|listed| ([(header::CONTENT_TYPE, LIST_TYPE)], listed).into_response())
            }
            Method::GET => {
                let range = range_in(headers);
                let status = if range.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
                self.download(path, range).await?.map(|content| (status, content).into_response())
            }
            _ => Some(StatusCode::METHOD_NOT_ALLOWED.into_response()),
        })
    }

    fn holds_back(&self, method: &Method, path: &str, body: &Bytes) -> bool {
        let mut seen = self.seen.lock();
        match (method, path.split_once('/')) {
            (&Method::POST, Some(("snapshots", id))) if seen.holds_snapshot => {
                seen.snapshot = Some((id.to_owned(), body.clone()));
            }
            (&Method::DELETE, Some(("locks", _))) if seen.snapshot.is_some() => seen.locks.push(path.to_owned()),
            _ => return false,
        }
        true
    }

    async fn download(&self, path: &str, range: Option<Range>) -> Result<Option<Bytes>, Failure> {
        let parts = self.parts.clone().filter(|_| is_pack(path));
        if let Some((parts, path)) = parts.clone().zip(Some(path.to_owned()))
            && let Ok(Some(kept)) = tokio::task::spawn_blocking(move || parts.get(&path, range)).await
        {
            return Ok(Some(kept));
        }
        let began = Instant::now();
        let content = self.link.fetch(Method::GET, path, range).await?;
        match (content.clone(), parts) {
            (None, _) if is_pack(path) => self.seen.lock().missing = Some(path.to_owned()),
            (Some(content), Some(parts)) => {
                let (path, took) = (path.to_owned(), began.elapsed());
                tokio::task::spawn_blocking(move || parts.keep(&path, range, &content, took)).await.ok();
            }
            _ => {}
        }
        Ok(content)
    }
}
