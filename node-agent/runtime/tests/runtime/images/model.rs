//! A mock registry that behaves like Docker Hub (tokens, an index, blobs behind two redirects), records requests and
//! can inject errors.

use std::{
    collections::{HashMap, VecDeque},
    path::Path,
    sync::Arc,
};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Redirect, Response},
};
use futures_util::{StreamExt, stream};
use node_agent_runtime::image::{self, Credential, Images};
use parking_lot::Mutex;
use serde_json::json;
use tokio::{net::TcpListener, task::JoinSet};

use super::{hex, image};

/// `tester:made-up`.
const BASIC: &str = "Basic dGVzdGVyOm1hZGUtdXA=";

pub(super) struct Model {
    pub(super) host: String,
    state: Arc<Mutex<Contents>>,
    _servers: JoinSet<()>,
}

#[derive(Default)]
struct Contents {
    host: String,
    cdn: String,
    /// By tag or digest; every repository has all of them.
    files: HashMap<String, Vec<u8>>,
    requests: Vec<String>,
    /// For the next requests for a large layer.
    faults: VecDeque<Fault>,
    /// The first byte that each such request has asked for.
    starts: Vec<usize>,
}

/// What a request for a large layer gets. Most have the number of bytes after which the response ends.
pub(super) enum Fault {
    End(usize),
    /// It never ends.
    Stall(usize),
    /// It begins at the layer's first byte.
    IgnoreRange(usize),
    /// They are not the layer's.
    Rubbish(usize),
    /// A web page.
    Portal,
    /// With the seconds of `Retry-After`.
    Status(u16, u32),
}

impl Model {
    /// Repositories behave as their names say: `private`, `limited`, `stalls`, `corrupt`, `absent`.
    pub(super) async fn start() -> Self {
        let (registry, cdn) = (TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await);
        let listeners = [registry.unwrap(), cdn.unwrap()];
        let [host, cdn] = listeners.each_ref().map(|listener| listener.local_addr().unwrap().to_string());
        let state = Arc::new(Mutex::new(Contents { host: host.clone(), cdn, ..Contents::default() }));
        let mut servers = JoinSet::new();
        for listener in listeners {
            let router = axum::Router::new().fallback(respond).with_state(Arc::clone(&state));
            servers.spawn(async move { axum::serve(listener, router).await.unwrap() });
        }
        Self { host, state, _servers: servers }
    }

    /// Tags an image whose file `mark` holds `mark`; returns the digest of its index.
    pub(super) fn push(&self, tag: &str, mark: &str, os: &str) -> String {
        let files = &mut self.state.lock().files;
        let mut add = |bytes: Vec<u8>| {
            let descriptor = json!({"digest": format!("sha256:{}", hex(&bytes)), "size": bytes.len()});
            files.insert(descriptor["digest"].as_str().unwrap().to_owned(), bytes);
            descriptor
        };
        let (layers, config) = image(b"tool", mark);
        let layers: Vec<_> = layers.into_iter().map(&mut add).collect();
        let manifest = json!({"schemaVersion": 2, "config": add(config), "layers": layers});
        let mut entry = add(manifest.to_string().into_bytes());
        entry["platform"] =
            json!({"os": os, "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }});
        let index = json!({"schemaVersion": 2, "manifests": [entry]}).to_string().into_bytes();
        let digest = add(index.clone())["digest"].as_str().unwrap().to_owned();
        files.insert(tag.to_owned(), index);
        digest
    }

    /// Adds a manifest or a blob under its digest, which it returns.
    pub(super) fn put(&self, bytes: &[u8]) -> String {
        let digest = format!("sha256:{}", hex(bytes));
        self.state.lock().files.insert(digest.clone(), bytes.to_vec());
        digest
    }

    /// Says that it has this digest, and sends something else.
    pub(super) fn pretend(&self, digest: &str) {
        self.state.lock().files.insert(digest.to_owned(), b"{}".to_vec());
    }

    /// A repository on another host, which redirects to the repository `app` of this one.
    pub(super) fn vanity(&self) -> String {
        format!("{}/vanity", self.state.lock().cdn)
    }

    /// The authorized requests since the last call.
    pub(super) fn requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().requests)
    }

    pub(super) fn inject(&self, faults: Vec<Fault>) {
        self.state.lock().faults = faults.into();
    }

    /// Where the requests for large layers since the last call were to begin.
    pub(super) fn starts(&self) -> Vec<usize> {
        std::mem::take(&mut self.state.lock().starts)
    }

    pub(super) fn credential(&self, password: &str) -> Credential {
        Credential { registry: self.host.clone(), username: "tester".to_owned(), password: password.to_owned() }
    }
}

async fn respond(State(state): State<Arc<Mutex<Contents>>>, request: Request) -> Response {
    let mut state = state.lock();
    let authorization = request.headers().get(header::AUTHORIZATION).map(|value| value.to_str().unwrap());
    let path = request.uri().path();
    let name = path.rsplit('/').next().unwrap();
    if path == "/token" {
        return match authorization {
            None => json!({"token": "anonymous"}).to_string().into_response(),
            Some(BASIC) => json!({"access_token": "tester"}).to_string().into_response(),
            Some(_) => StatusCode::UNAUTHORIZED.into_response(),
        };
    }
    if let Some(rest) = path.strip_prefix("/edge/") {
        return Redirect::temporary(&format!("/cdn/{rest}")).into_response();
    }
    if path.contains("/vanity/") {
        return Redirect::temporary(&format!("http://{}{}", state.host, path.replace("vanity", "app"))).into_response();
    }
    if path.starts_with("/cdn/") {
        let mut bytes = state.files[name].clone();
        let is_layer = bytes[0] != b'{';
        return match authorization {
            Some(_) => StatusCode::BAD_REQUEST.into_response(),
            None if is_layer && path.contains("/stalls/") => {
                let start = stream::iter([Ok::<_, std::io::Error>(bytes[..100].to_vec())]);
                Body::from_stream(start.chain(stream::pending())).into_response()
            }
            None if bytes.len() > 100_000 => {
                let range = request.headers().get(header::RANGE).map_or("0", |value| value.to_str().unwrap());
                let start = range.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
                state.starts.push(start);
                large_layer(&bytes, start, state.faults.pop_front().unwrap_or(Fault::End(usize::MAX)))
            }
            None => {
                bytes[0] ^= u8::from(is_layer && path.contains("/corrupt/"));
                bytes.into_response()
            }
        };
    }
    if authorization.is_none() || (path.contains("/private/") && authorization != Some("Bearer tester")) {
        let challenge = format!(r#"Bearer realm="http://{}/token",service="model""#, state.host);
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, challenge)]).into_response();
    }
    state.requests.push(format!("{} {}", request.method(), request.uri()));
    match state.files.get(name).filter(|_| !path.contains("/absent/")) {
        _ if path.contains("/limited/") => {
            (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "60")]).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
        Some(_) if path.contains("/blobs/") => {
            Redirect::temporary(&format!("http://{}/edge{path}", state.cdn)).into_response()
        }
        Some(bytes) => ([("docker-content-digest", format!("sha256:{}", hex(bytes)))], bytes.clone()).into_response(),
    }
}

fn large_layer(bytes: &[u8], start: usize, fault: Fault) -> Response {
    let part = |start: usize, length: usize| bytes[start..start.saturating_add(length).min(bytes.len())].to_vec();
    let (start, sent, stalls) = match fault {
        Fault::End(length) => (start, part(start, length), false),
        Fault::Stall(length) => (start, part(start, length), true),
        Fault::IgnoreRange(length) => (0, part(0, length), false),
        Fault::Rubbish(length) => (start, vec![1; length], false),
        Fault::Portal => return "Accept the terms".repeat(1000).into_response(),
        Fault::Status(code, seconds) => {
            return (StatusCode::from_u16(code).unwrap(), [(header::RETRY_AFTER, seconds.to_string())]).into_response();
        }
    };
    let rest = stream::pending().take(usize::from(stalls));
    let body = Body::from_stream(stream::iter([Ok::<_, std::io::Error>(sent)]).chain(rest));
    if start == 0 {
        return body.into_response();
    }
    let range = format!("bytes {start}-{}/{}", bytes.len() - 1, bytes.len());
    (StatusCode::PARTIAL_CONTENT, [(header::CONTENT_RANGE, range)], body).into_response()
}

/// A store in `dir/images`, with archives in `dir/archives` and registries in `dir/registries.yaml`.
pub(super) async fn open(dir: &Path, change: impl FnOnce(&mut image::Config)) -> Result<Images, image::Error> {
    let mut config = image::Config {
        archives: Some(dir.join("archives")),
        registries_file: Some(dir.join("registries.yaml")),
        ..image::Config::new(dir.join("images"))
    };
    change(&mut config);
    Images::open(config).await
}

/// The content of the image's file `mark`.
pub(super) fn mark(ensured: Result<image::Ensured, image::Error>) -> String {
    std::fs::read_to_string(ensured.unwrap().image.layers[1].join("mark")).unwrap()
}

/// A directory to unpack layers in, which needs root.
pub(super) fn directory() -> tempfile::TempDir {
    testing::require_root();
    tempfile::tempdir().unwrap()
}
