//! Carries the protocol of [`kontiki_api::image_sharing`]: this node's requests, and its routes for the others.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use client::Masters;
use client::masters::{Health, SERVER_NAME};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http::{Request, StatusCode, header};
use kontiki_api::image_sharing::{self, Answer, Claim, Findings, Peer, Question, Reader, Survey, Want};
use node_agent_runtime::image::Images;
use node_agent_runtime::image::peers::{Content, Peers};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::base::config::Config;
use crate::server::Identity;

/// The name in every node's serving certificate. The common name tells nodes apart.
const NODE_SERVER_NAME: &str = "node.kontiki.invalid";
/// A master needs at most 4 s.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
/// With the TLS handshake. A node that takes longer is reached at its other address, or through a master.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(1500);
const MASTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a master's word that a node may read a repository is trusted.
const ACCESS_LIFE: Duration = Duration::from_secs(60);

/// The way to the other nodes, unless sharing is turned off.
pub(crate) fn other_nodes(config: &Config) -> Option<Arc<dyn Peers>> {
    let options = &config.options;
    let masters = options.service.masters.clone().filter(|_| !options.images.disable_image_sharing)?;
    Some(Arc::new(Link { kube: config.client.clone(), masters }))
}

struct Link {
    kube: kube::Client,
    masters: Masters,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Link").field(&self.masters).finish()
    }
}

impl Peers for Link {
    fn survey<'a>(&'a self, survey: &'a Survey) -> BoxFuture<'a, Result<Findings, String>> {
        self.ask_master(survey).map(|result| result.map_err(|error| error.to_string())).boxed()
    }

    fn fetch<'a>(&'a self, peer: &'a mut Peer, want: &'a Want) -> BoxFuture<'a, Result<Content, String>> {
        self.ask_node(peer, want).map(|result| result.map_err(|error| error.to_string())).boxed()
    }
}

impl Link {
    async fn ask_master(&self, survey: &Survey) -> io::Result<Findings> {
        if self.masters.list().iter().all(|(_, health)| *health == Health::Dead) {
            return Err(io::Error::other("no master responds"));
        }
        let request = json_request(image_sharing::SURVEY_PATH, survey)?;
        timeout(SURVEY_TIMEOUT, self.kube.request::<Findings>(request)).await?.map_err(io::Error::other)
    }

    /// A relay has a connection of its own, so that no layer holds up the node's heartbeats.
    async fn ask_node(&self, peer: &mut Peer, want: &Want) -> io::Result<Content> {
        while let Some(address) = peer.address {
            let connected = timeout(DIRECT_TIMEOUT, self.connect_to_node(&peer.name, address)).await;
            match connected.map_err(io::Error::from).flatten() {
                Ok(stream) => return exchange(stream, image_sharing::CONTENT_PATH, want).await,
                Err(error) => tracing::debug!(node = peer.name, %address, %error, "cannot reach a node for images"),
            }
            peer.address = peer.alternative.take();
        }
        let master = self.masters.pick(Instant::now() + MASTER_TIMEOUT).await.map_err(io::Error::other)?;
        let stream = self.connect(master.address, SERVER_NAME).await?;
        let path = format!("{}{}", image_sharing::RELAY_PATH, apimachinery::percent::encode(&peer.name));
        exchange(stream, &path, want).await
    }

    async fn connect_to_node(&self, node: &str, address: IpAddr) -> io::Result<TlsStream<TcpStream>> {
        let stream = self.connect((address, image_sharing::NODE_PORT).into(), NODE_SERVER_NAME).await?;
        let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let identity = leaf.and_then(|leaf| Identity::of_certificate(leaf));
        if identity.as_ref().and_then(Identity::node) != Some(node) {
            return Err(io::Error::other("another node has the address"));
        }
        Ok(stream)
    }

    /// With this node's client certificate.
    async fn connect(&self, address: SocketAddr, name: &'static str) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        TlsConnector::from(self.masters.tls()).connect(name, tcp).await
    }
}

fn json_request(path: &str, body: &impl serde::Serialize) -> io::Result<Request<Vec<u8>>> {
    let request = Request::post(path).header(header::CONTENT_TYPE, "application/json");
    request.body(serde_json::to_vec(body)?).map_err(io::Error::other)
}

async fn exchange(stream: TlsStream<TcpStream>, path: &str, want: &Want) -> io::Result<Content> {
    let request =
        Request::post(path).header(header::HOST, SERVER_NAME).header(header::CONTENT_TYPE, "application/json");
    let request = request.body(serde_json::to_string(want)?).map_err(io::Error::other)?;
    let (mut sender, _) = client_base::http1::handshake(stream).await.map_err(io::Error::other)?;
    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    match response.status() {
        StatusCode::OK => {
            let pieces = Body::new(response.into_body()).into_data_stream();
            Ok(Content::Pieces(pieces.map_err(io::Error::other).boxed()))
        }
        StatusCode::ACCEPTED => {
            Ok(Content::Later { is_slow: response.headers().contains_key(image_sharing::SLOW_HEADER) })
        }
        StatusCode::NOT_FOUND => Ok(Content::Absent),
        status => Err(io::Error::other(format!("the response is {status}"))),
    }
}

/// Decides which nodes get which repositories.
struct Access {
    kube: kube::Client,
    /// With the time at which a master has allowed each.
    allowed: Mutex<HashMap<Reader, Instant>>,
}

impl Access {
    async fn allows(&self, reader: Reader) -> io::Result<bool> {
        if self.allowed.lock().get(&reader).is_some_and(|since| since.elapsed() < ACCESS_LIFE) {
            return Ok(true);
        }

        let request = json_request(image_sharing::ACCESS_PATH, &reader)?;
        let is_allowed = match timeout(SURVEY_TIMEOUT, self.kube.request::<bool>(request)).await? {
            Ok(is_allowed) => is_allowed,
            // A master up to 0.5.0 lacks the route, and itself relays every image to every node.
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => true,
            Err(error) => return Err(io::Error::other(error)),
        };

        if is_allowed {
            let mut allowed = self.allowed.lock();
            allowed.retain(|_, since| since.elapsed() < ACCESS_LIFE);
            allowed.insert(reader, Instant::now());
        }
        Ok(is_allowed)
    }
}

/// The routes of the kubelet API for images. A node that shares none has none.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(images: Images, kube: kube::Client) -> Router<S> {
    if !images.is_shared() {
        return Router::new();
    }
    Router::new()
        .route(image_sharing::QUESTION_PATH, post(answer))
        .route(image_sharing::CLAIM_PATH, post(claim))
        .route(image_sharing::CONTENT_PATH, post(content))
        .layer(Extension(Arc::new(Access { kube, allowed: Mutex::default() })))
        .layer(DefaultBodyLimit::max(image_sharing::MESSAGE_BYTES_MAX))
        .with_state(images)
}

async fn answer(State(images): State<Images>, Json(question): Json<Question>) -> Json<Answer> {
    Json(images.answer(question).await)
}

async fn claim(State(images): State<Images>, Json(claim): Json<Claim>) -> Json<Vec<String>> {
    Json(images.claim(claim))
}

/// A caller that is no node is a master, which has checked the node that it relays to, or an administrator.
async fn content(
    State(images): State<Images>,
    Extension(access): Extension<Arc<Access>>,
    Extension(caller): Extension<Identity>,
    Json(want): Json<Want>,
) -> Response {
    if let Some(node) = caller.node() {
        match access.allows(Reader { node: node.to_owned(), repository: want.repository.clone() }).await {
            Ok(true) => {}
            Ok(false) => return (StatusCode::FORBIDDEN, "no pod of the node names this repository").into_response(),
            Err(error) => {
                tracing::debug!(node, %error, "no master says whether a node may read an image");
                return StatusCode::SERVICE_UNAVAILABLE.into_response();
            }
        }
    }

    match images.content(&want).await {
        Content::Pieces(pieces) => Body::from_stream(pieces).into_response(),
        Content::Later { is_slow: true } => {
            (StatusCode::ACCEPTED, [(image_sharing::SLOW_HEADER, "true")]).into_response()
        }
        Content::Later { is_slow: false } => StatusCode::ACCEPTED.into_response(),
        Content::Absent => StatusCode::NOT_FOUND.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::image_sharing::Kind;
    use node_agent_runtime::image;

    use super::*;

    /// The response to node n2's request for a part that nobody has, where masters respond like this.
    async fn status_with_master(images: &Images, code: u16, body: &'static str) -> StatusCode {
        let master = tower::service_fn(move |_: Request<kube::client::Body>| async move {
            http::Response::builder().status(code).body(kube::client::Body::from(body.as_bytes().to_vec()))
        });
        let access = Arc::new(Access { kube: kube::Client::new(master, "default"), allowed: Mutex::default() });
        let caller = Identity { user: "system:node:n2".to_owned(), groups: vec!["system:nodes".to_owned()] };
        let want = Want { kind: Kind::Blob, digest: String::new(), image: String::new(), repository: "r/a".to_owned() };
        content(State(images.clone()), Extension(access), Extension(caller), Json(want)).await.status()
    }

    #[tokio::test]
    async fn another_node_is_served_only_with_a_masters_consent() {
        let dir = tempfile::tempdir().unwrap();
        let config = image::Config::new(dir.path().into());
        let images = Images::open(config).await.unwrap();

        for (code, body, expected) in [
            (200, "true", StatusCode::NOT_FOUND),
            (200, "false", StatusCode::FORBIDDEN),
            (500, "", StatusCode::SERVICE_UNAVAILABLE),
            (401, "", StatusCode::SERVICE_UNAVAILABLE),
        ] {
            assert_eq!(status_with_master(&images, code, body).await, expected, "{code} {body}");
        }
    }
}
