//! HTTPS clients for servers that extend the API: webhooks of all kinds, and aggregated API servers.
//!
//! A master may have no route to the pod network, so a pod is reached through the agent on its node. TLS runs from here
//! to the pod. Each [`Client`] has its own pool of HTTP/1.1 connections, which closes when the client is dropped.

use std::{net::Ipv6Addr, sync::Arc, time::Duration};

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use rustls::{pki_types::ServerName, sign::CertifiedKey};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{config::dialer::NodeDialer, registry::storage::Storage};

mod connect;
mod endpoints;
pub(crate) mod kubeconfig;
mod pool;
pub(crate) mod remote;
pub(crate) mod reviewer;
pub(crate) mod tls;
pub(crate) mod webhook;

use endpoints::Endpoint;
use pool::{Pool, Sender};

/// An endpoint that has not completed a handshake in this time gets a competitor.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A client reads at most [`LARGE_READS`] responses beyond this size at a time, which bounds what a server can make it buffer.
const LARGE_RESPONSE: usize = 128 * 1024;
const LARGE_READS: usize = 8;

/// Makes clients. Clones share everything.
#[derive(Clone)]
pub(crate) struct ServiceDialer {
    storage: Storage,
    nodes: Arc<dyn NodeDialer>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
    webhooks: Arc<webhook::Shared>,
}

/// Where a server is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// Behind a port of a Service. Its certificate must be valid for `NAME.NAMESPACE.svc`.
    Service { namespace: String, name: String, port: u16 },
    /// At a DNS name or an IP address (without brackets) that this master reaches itself.
    Host { host: String, port: u16 },
}

/// How a server is verified, and what is presented to it.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    /// The CAs in PEM. If empty, those of the operating system.
    pub ca_bundle: Vec<u8>,
    /// Accepts any certificate.
    pub skip_verify: bool,
    /// The client certificate.
    pub identity: Option<Arc<CertifiedKey>>,
}

/// Why a request got no response. The messages follow Kubernetes'.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum DialError {
    /// The Service does not exist.
    #[error("service \"{0}\" not found")]
    NoService(String),
    /// The Service does not have the port.
    #[error("no service port {1} found for service \"{0}\"")]
    NoPort(String, u16),
    /// No endpoint of the Service is ready.
    #[error("no endpoints available for service \"{0}\"")]
    NoEndpoints(String),
    /// The response's body exceeds this many bytes.
    #[error("the response is larger than the limit of {0} bytes")]
    TooLarge(usize),
    /// Connecting, TLS or HTTP failed.
    #[error("{0}")]
    Failed(String),
}

impl ServiceDialer {
    /// A dialer that finds endpoints in `storage` and reaches agents through `nodes`.
    pub(crate) fn new(
        storage: Storage,
        nodes: Arc<dyn NodeDialer>,
        tasks: TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        Self { storage, nodes, tasks, shutdown, webhooks: Arc::default() }
    }

    /// A client of one server. It connects on first use; if `tls` is unusable, every request fails with the reason.
    pub(crate) fn client(&self, target: Target, tls: &Tls) -> Client {
        let (host, port) = match &target {
            Target::Service { namespace, name, port } => (format!("{name}.{namespace}.svc"), *port),
            Target::Host { host, port } => (host.clone(), *port),
        };
        let authority = join(&host, port);
        let settings = tls::connector(tls).and_then(|connector| {
            let invalid = || DialError::Failed(format!("{host:?} is not a valid host name"));
            let name = ServerName::try_from(host.clone()).map_err(|_| invalid())?;
            let host = HeaderValue::from_str(&authority).map_err(|_| invalid())?;
            Ok(Settings { connector, name, host, is_plain: false })
        });
        let pool = Pool::new(self.tasks.clone(), self.shutdown.clone());
        Client { dialer: self.clone(), target, authority, settings, pool, large_reads: Semaphore::new(LARGE_READS) }
    }
}

/// `host:port`, with an IPv6 address in brackets.
fn join(host: &str, port: u16) -> String {
    if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

struct Settings {
    connector: TlsConnector,
    name: ServerName<'static>,
    host: HeaderValue,
    /// Without TLS, which only a webhook's kubeconfig can ask for.
    is_plain: bool,
}

/// A client of one server. It sets no deadline for a response: that is the caller's choice.
pub(crate) struct Client {
    dialer: ServiceDialer,
    target: Target,
    authority: String,
    settings: Result<Settings, DialError>,
    pool: Arc<Pool>,
    large_reads: Semaphore,
}

/// A connection that is ready for a request.
struct Lease {
    endpoint: Arc<Endpoint>,
    sender: Sender,
    reused: bool,
}

impl Client {
    /// `host:port`, for messages.
    pub(crate) fn authority(&self) -> &str {
        &self.authority
    }

    /// Checks, without connecting, that the Service has an endpoint.
    pub(crate) fn check_endpoints(&self) -> Result<(), DialError> {
        self.resolve().map(drop)
    }

    /// Sends a request whose URI is a path and query, and returns the response as it arrives; it may be an upgrade. Sets
    /// `Host`. A request that was sent is not repeated.
    pub(crate) async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, DialError> {
        request.headers_mut().insert(header::HOST, self.settings()?.host.clone());
        loop {
            let Lease { endpoint, mut sender, reused } = self.lease(true).await?;
            let waiting = self.pool.wait_for(&endpoint);
            let result = sender.try_send_request(request).await;
            waiting.done();
            match result {
                Ok(response) => {
                    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                        self.pool.put_when_ready(endpoint, sender);
                    }
                    return Ok(response);
                }
                Err(mut error) => match error.take_message() {
                    Some(unsent) if reused => request = unsent,
                    _ => return Err(connect::failed(&error.into_error())),
                },
            }
        }
    }

    /// Sends a request that is safe to repeat, and reads a response of at most `limit` bytes. If the connection turns out
    /// to be dead, and was pooled or there is another endpoint, the request is repeated once on a new one.
    pub(crate) async fn fetch(&self, mut request: Request<Bytes>, limit: usize) -> Result<Response<Bytes>, DialError> {
        request.headers_mut().insert(header::HOST, self.settings()?.host.clone());
        let lease = self.lease(true).await?;
        let (endpoint, reused) = (lease.endpoint.clone(), lease.reused);
        let replacement = tokio::select! {
            biased;
            result = self.exchange(lease, request.clone(), limit) => match result {
                Err(DialError::Failed(_)) if reused || self.pool.has_several() => None,
                other => return other,
            },
            replacement = self.replace_if_dead(&endpoint) => Some(replacement),
        };
        let lease = match replacement {
            Some(lease) => lease,
            None => Box::pin(self.lease(false)).await?,
        };
        Box::pin(self.exchange(lease, request, limit)).await
    }

    /// A dead node closes no connections. If a response is late, a handshake tells a slow endpoint from a dead one; this
    /// returns only for a dead one, with a connection to another.
    async fn replace_if_dead(&self, endpoint: &Arc<Endpoint>) -> Lease {
        sleep(TIMEOUT).await;
        let mut others = self.resolve().unwrap_or_default();
        others.retain(|other| other != endpoint);
        if !others.is_empty()
            && !matches!(timeout(TIMEOUT, Box::pin(self.connect(endpoint))).await, Ok(Ok(_)))
            && let Ok(lease) = Box::pin(self.connect_any(others)).await
        {
            return lease;
        }
        std::future::pending().await
    }

    async fn exchange(
        &self,
        lease: Lease,
        request: Request<Bytes>,
        limit: usize,
    ) -> Result<Response<Bytes>, DialError> {
        let Lease { endpoint, mut sender, .. } = lease;
        let waiting = self.pool.wait_for(&endpoint);
        let result = match sender.send_request(request.map(Body::from)).await {
            Ok(response) => read(response, limit, &self.large_reads).await,
            Err(error) => Err(connect::failed(&error)),
        };
        waiting.done();
        if result.is_ok() {
            self.pool.put_when_ready(endpoint, sender);
        }
        result
    }

    fn settings(&self) -> Result<&Settings, DialError> {
        self.settings.as_ref().map_err(Clone::clone)
    }

    /// Reads the endpoints from the local replica, and returns them in the order in which to try them.
    fn resolve(&self) -> Result<Vec<Arc<Endpoint>>, DialError> {
        match endpoints::resolve(&self.dialer.storage, &self.target) {
            Ok(endpoints) => self.pool.set_endpoints(endpoints),
            Err(error) => {
                self.pool.set_endpoints(Vec::new());
                return Err(error);
            }
        }
        Ok(self.pool.candidates())
    }

    async fn lease(&self, reuse: bool) -> Result<Lease, DialError> {
        let candidates = match self.pool.recent_candidates() {
            Some(candidates) if reuse => candidates,
            _ => self.resolve()?,
        };
        if reuse && let Some((endpoint, sender)) = self.pool.take(&candidates) {
            return Ok(Lease { endpoint, sender, reused: true });
        }
        Box::pin(self.connect_any(candidates)).await
    }

    /// Tries the endpoints in order. The next attempt starts when one fails or is slow, and the first success wins.
    async fn connect_any(&self, candidates: Vec<Arc<Endpoint>>) -> Result<Lease, DialError> {
        let mut candidates = candidates.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut first_error = None;
        loop {
            if let Some(endpoint) = candidates.next() {
                attempts.push(self.attempt(endpoint));
            }
            match timeout(TIMEOUT, attempts.next()).await {
                Ok(Some(Ok(lease))) => return Ok(lease),
                Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
                Ok(None) => return Err(first_error.unwrap_or_else(|| DialError::NoEndpoints(self.authority.clone()))),
                Err(_) => {}
            }
        }
    }

    async fn attempt(&self, endpoint: Arc<Endpoint>) -> Result<Lease, DialError> {
        let waiting = self.pool.wait_for(&endpoint);
        let result = self.connect(&endpoint).await;
        waiting.done();
        let sender = result.inspect_err(|_| self.pool.avoid(&endpoint))?;
        Ok(Lease { endpoint, sender, reused: false })
    }
}

async fn read(
    response: Response<Incoming>,
    limit: usize,
    large_reads: &Semaphore,
) -> Result<Response<Bytes>, DialError> {
    let (parts, body) = response.into_parts();
    if hyper::body::Body::size_hint(&body).lower() > limit as u64 {
        return Err(DialError::TooLarge(limit));
    }
    // Frames are copied as they come: a list of one-byte chunks would take far more memory than the limit.
    let (mut body, mut bytes) = (Limited::new(body, limit), Vec::<u8>::new());
    let mut permit = None;
    loop {
        if permit.is_none() && bytes.len() > LARGE_RESPONSE {
            permit = large_reads.acquire().await.ok();
        }
        let Some(frame) = body.frame().await else { break };
        match frame {
            Ok(frame) => bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Err(error) if error.is::<LengthLimitError>() => return Err(DialError::TooLarge(limit)),
            Err(error) => return Err(connect::failed(&*error)),
        }
    }
    Ok(Response::from_parts(parts, bytes.into()))
}
