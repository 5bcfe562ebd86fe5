//! The kubelet API on port 10250, over TLS: logs, pods, health, metrics, [`stats`] and [`streaming`].
//!
//! Callers are authenticated by client certificate or bearer token. Masters and cluster administrators have full access; others
//! need the permission `nodes/proxy`, or the subresource of a path, such as `nodes/metrics`. The streams of the node's tunnels
//! are served like connections to the port. Other nodes may only fetch the parts of images.

mod authorization;
mod container_logs;
pub(crate) mod diagnosis;
pub(crate) mod image_sharing;
pub(crate) mod local;
mod metrics;
pub(crate) mod stats;
pub(crate) mod streaming;
pub(crate) mod successor;
mod tls;
mod tokens;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use client::listener::{Listener, Trust};
use client::{Masters, Socket};
use futures_util::FutureExt as _;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use k8s_openapi::api::core::v1::PodStatus;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::time_provider::TimeProvider as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::base::config::{Config, ServerTls};
use crate::node::nat::tunnels;
use crate::pod::table::PodTable;
pub(crate) use authorization::Identity;
use authorization::{Authorizer, TokenAccepted};

/// A client that has not finished its TLS handshake by now is dropped.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// How long open requests may go on when the agent stops.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);
/// For the first request of a connection, and with HTTP/1.1 for the headers of each request and the pause before them.
const HEADER_LIMIT: Duration = Duration::from_secs(15);
/// For a connection with neither a certificate nor a valid token, which can only ask for `/healthz`.
const ANONYMOUS_LIMIT: Duration = Duration::from_secs(30);
/// An HTTP/2 connection is pinged after this time, and closed if no response comes in the same time.
const PING: Duration = Duration::from_secs(30);
/// How often the certificate of another node's open connection is verified again.
const VERIFY_AGAIN: Duration = Duration::from_secs(1);
const HEADER_BYTES_MAX: usize = 128 * 1024;
/// Past this, a new connection displaces one of the address with the most.
const UNTRUSTED_MAX: usize = 512;
/// Connections of masters and administrators. Each master limits the streams that it opens for its users to fewer.
const TRUSTED_MAX: usize = 16_384;

/// What the handlers see.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) config: Arc<Config>,
    pub(crate) pods: PodTable,
    pub(crate) volumes: crate::volumes::VolumeUsage,
}

/// Why the kubelet API cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Certificates or key are unusable.
    #[error("the kubelet API's certificates are unusable: {0}")]
    Tls(String),
    /// The address cannot be bound.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
}

/// An error response: its status, and plain text as in the kubelet's.
#[derive(Debug)]
struct Refusal(StatusCode, String);

impl Refusal {
    fn bad_request(text: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, text.into())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

/// A bound, not yet serving server.
pub(crate) struct Server {
    listener: TcpListener,
    acceptor: tokio_rustls::TlsAcceptor,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    masters: Option<Masters>,
}

impl Server {
    /// Binds the port, so that a wrong configuration is known before the node claims to be ready.
    pub(crate) async fn bind(
        address: SocketAddr,
        tls: &ServerTls,
        verifier: Option<Arc<dyn ClientCertVerifier>>,
    ) -> Result<Self, ServeError> {
        let config = tls::server_config(tls, verifier.clone())?;
        let listener = TcpListener::bind(address).await.map_err(|source| ServeError::Listen { address, source })?;
        Ok(Self { listener, acceptor: tokio_rustls::TlsAcceptor::from(Arc::new(config)), verifier, masters: None })
    }

    /// Serves through a tunnel too, for those of these masters that cannot reach the port.
    pub(crate) fn with_tunnels(self, masters: Option<Masters>) -> Self {
        Self { masters, ..self }
    }

    #[cfg(test)]
    fn address(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    /// Serves until `shutdown`, then lets open requests end for a moment. `further` are routes beside its own.
    pub(crate) async fn run(self, api: Api, further: Router<Api>, shutdown: CancellationToken) {
        let Self { listener, acceptor, verifier, masters } = self;
        let (node_ip, stop) = (api.config.node_ip, shutdown.clone());
        let router = router(api, further);
        let accept = move |stream: Box<dyn Socket>, trust: Trust| {
            serve(stream, trust, acceptor.clone(), verifier.clone(), router.clone(), stop.clone()).boxed()
        };
        let tunnelled = accept.clone();
        let tunnelled: Arc<client::tunnel::Accept> =
            Arc::new(move |stream: Box<dyn Socket>| tunnelled(stream, Trust::default()));
        let _tunnels = masters
            .map(|masters| AbortOnDropHandle::new(tokio::spawn(tunnels::keep(masters, node_ip, tunnelled).boxed())));
        let direct = move |stream: TcpStream, trust: Trust| accept(Box::new(stream), trust);
        let mut listener = Listener::new(listener, UNTRUSTED_MAX, TRUSTED_MAX);
        while shutdown.run_until_cancelled(listener.step(&direct)).await.is_some() {}
        listener.drain(DRAIN_LIMIT).await;
    }
}

/// The routes that the [`local`] socket has too.
fn pod_routes() -> Router<Api> {
    Router::new()
        .route("/pods", get(async |State(api): State<Api>| pods(&api, |_| true)))
        .route("/containerLogs/{namespace}/{pod}/{container}", get(container_logs::get))
}

fn router(api: Api, further: Router<Api>) -> Router {
    let running = get(async |State(api): State<Api>| pods(&api, has_running_container));
    pod_routes()
        .route("/healthz", get(|| async { "ok" }))
        .route("/runningpods", running.clone())
        .route("/runningpods/", running)
        .route("/metrics", get(metrics::kubelet))
        .route("/metrics/probes", get(metrics::probes))
        .route("/metrics/slis", get(metrics::health))
        .merge(further)
        .route_layer(axum::middleware::from_fn_with_state(
            Authorizer::new(api.config.clone()),
            authorization::authorize,
        ))
        .with_state(api)
}

async fn serve(
    stream: Box<dyn Socket>,
    trust: Trust,
    acceptor: tokio_rustls::TlsAcceptor,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    router: Router,
    shutdown: CancellationToken,
) {
    let stream = match tokio::time::timeout(HANDSHAKE_LIMIT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => return,
    };
    let certificates = stream.get_ref().1.peer_certificates();
    let identity = certificates.and_then(|chain| chain.first()).and_then(|first| Identity::of_certificate(first));
    if identity.as_ref().is_some_and(Identity::is_trusted) {
        trust.grant();
    }
    match identity {
        Some(identity) if identity.node().is_some() => {
            let chain = certificates.unwrap_or_default().to_vec();
            tokio::select! {
                () = requests(stream, router.layer(axum::Extension(identity)), shutdown) => {}
                () = until_refused(verifier, chain) => {}
            }
        }
        Some(identity) => requests(stream, router.layer(axum::Extension(identity)), shutdown).await,
        None => {
            let token = TokenAccepted::default();
            let is_anonymous = async {
                tokio::time::sleep(ANONYMOUS_LIMIT).await;
                !token.get()
            };
            tokio::select! {
                () = requests(stream, router.layer(axum::Extension(token.clone())), shutdown) => {}
                true = is_anonymous => {}
            }
        }
    }
}

/// Returns when a handshake with these certificates would fail. No master sees the certificate of a node that asks for images, so nothing
/// else would notice that it is revoked.
async fn until_refused(verifier: Option<Arc<dyn ClientCertVerifier>>, chain: Vec<CertificateDer<'static>>) {
    let (Some(verifier), Some((leaf, others))) = (verifier, chain.split_first()) else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(VERIFY_AGAIN).await;
        let now = client::tls::ProcessClock.current_time();
        if now.is_some_and(|now| verifier.verify_client_cert(leaf, others, now).is_err()) {
            return;
        }
    }
}

/// Serves the requests of one connection.
async fn requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    shutdown: CancellationToken,
) {
    let (has_asked, router) = (AtomicBool::new(false), TowerToHyperService::new(router));
    let service = service_fn(|request: http::Request<hyper::body::Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        router.call(request)
    });
    let mut builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_LIMIT).max_buf_size(HEADER_BYTES_MAX);
    builder.http2().timer(TokioTimer::new()).keep_alive_interval(PING).keep_alive_timeout(PING);
    let mut connection = std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    // hyper's own timer starts only when it knows the version of HTTP.
    let silence = async {
        tokio::time::sleep(HEADER_LIMIT).await;
        !has_asked.load(Ordering::Relaxed)
    };
    let result = tokio::select! {
        result = connection.as_mut() => result,
        true = silence => Err("timed out waiting for the first request".into()),
        () = shutdown.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection of the kubelet API broke");
    }
}

fn has_running_container(status: &PodStatus) -> bool {
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    containers.filter_map(|container| container.state.as_ref()).any(|state| state.running.is_some())
}

/// The pods of this node that have a `wanted` status, as one PodList.
fn pods(api: &Api, wanted: fn(&PodStatus) -> bool) -> axum::Json<serde_json::Value> {
    let items: Vec<serde_json::Value> = api
        .pods
        .all()
        .into_iter()
        .filter(|entry| wanted(&entry.status))
        .filter_map(|entry| {
            let mut pod = entry.pod.as_ref().clone();
            pod.status = Some(entry.status.as_ref().clone());
            serde_json::to_value(pod).ok()
        })
        .collect();
    axum::Json(serde_json::json!({ "kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items }))
}

#[cfg(test)]
mod tests;
