//! Forwarding: the request that the backend gets, the attempts to deliver it, and the response.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use http::{
    HeaderValue, Request, Response, StatusCode, Uri, Version,
    header::{HOST, TRANSFER_ENCODING, UPGRADE},
    request::Parts,
    uri::{Authority, PathAndQuery, Scheme},
};
use hyper::{
    body::{Body as _, Incoming},
    upgrade::OnUpgrade,
};
use tokio::{net::TcpStream, time::timeout};

use super::{
    Shared,
    body::{Content, Download, RequestBody, TOO_LARGE, Timeouts},
    endpoint::{Endpoint, Lease, QUICK_CONNECT, SILENCE, Service},
    exchange::{Exchange, Refusal},
    headers,
    origin::Origin,
    request::{Asked, BAD_HOST, BAD_PATH},
    routes::{self, Backend, Forward},
};
use crate::table::Protocol;

const ATTEMPTS_MAX: u32 = 5;
/// The longest pause between two tests of an endpoint that is silent about a request.
const TEST_INTERVAL_MAX: Duration = Duration::from_secs(10);

pub(super) const INVALID_BACKEND: Refusal =
    Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the route's backend is invalid");
const NO_ENDPOINTS: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "the backend has no ready endpoints");
const CONNECT_FAILED: Refusal = Refusal(StatusCode::BAD_GATEWAY, "cannot connect to the backend");
const CONNECT_TIMED_OUT: Refusal = Refusal(StatusCode::GATEWAY_TIMEOUT, "cannot connect to the backend in time");
const HANDSHAKE_FAILED: Refusal = Refusal(StatusCode::BAD_GATEWAY, "the handshake with the backend failed");
const NO_RESPONSE: Refusal = Refusal(StatusCode::BAD_GATEWAY, "the backend sent no valid response");

pub(super) async fn forward(
    how: &Forward,
    asked: Asked,
    mut head: Parts,
    body: Incoming,
    exchange: &mut Exchange,
) -> Result<Response<Content>, Refusal> {
    if body.size_hint().lower() > how.body_bytes_max {
        return Err(TOO_LARGE);
    }
    let backend = how.backends.choose().ok_or(INVALID_BACKEND)?;
    let service = backend.service.as_deref().ok_or(INVALID_BACKEND)?;
    let upgrade = head.extensions.remove::<OnUpgrade>().filter(|_| asked.upgrade.is_some());
    let body = RequestBody::new(body, how.body_bytes_max);
    prepare(&mut head, &body, how, backend, asked, &exchange.origin)?;

    let deadline = how.request_timeout.and_then(|limit| exchange.began.checked_add(limit));
    let timeouts = Timeouts { idle: how.idle_timeout, deadline, upload: body.upload() };
    let delivery = Delivery {
        shared: &exchange.client.shared,
        connect_timeout: how.connect_timeout,
        service,
        protocol: backend.protocol,
    };
    let result = tokio::select! {
        biased;
        result = delivery.run(Request::from_parts(head, body), &mut exchange.endpoint) => result,
        refusal = timeouts.expired(exchange.began) => Err(refusal),
    };
    let (response, lease) = result.map_err(|refusal| timeouts.upload_fault().unwrap_or(refusal))?;

    let (mut head, body) = response.into_parts();
    head.version = Version::HTTP_11;
    let switched = (head.status == StatusCode::SWITCHING_PROTOCOLS).then(|| head.headers.remove(UPGRADE));
    headers::clean_response(&mut head.headers);
    backend.response_headers.apply(&mut head.headers);
    let content = match (switched, upgrade) {
        (None, _) => Content::Download(Download::new(body, lease, timeouts)),
        (Some(Some(protocol)), Some(client)) => {
            headers::set_upgrade(&mut head.headers, protocol);
            Content::Tunnel(client, head.extensions.remove::<OnUpgrade>().ok_or(NO_RESPONSE)?)
        }
        (Some(_), _) => return Err(NO_RESPONSE),
    };
    Ok(Response::from_parts(head, content))
}

/// Turns the client's head into the backend's.
fn prepare(
    head: &mut Parts,
    body: &RequestBody,
    how: &Forward,
    backend: &Backend,
    asked: Asked,
    client: &Origin,
) -> Result<(), Refusal> {
    let path = asked.path(head, how.path.is_some());
    let target = match head.uri.path_and_query() {
        Some(same) if how.path.is_none() && path == head.uri.path() && head.uri.authority().is_none() => same.clone(),
        _ => {
            let target = routes::target(how.path.as_ref(), path, head.uri.query()).ok_or(BAD_PATH)?;
            PathAndQuery::try_from(target).map_err(|_| BAD_PATH)?
        }
    };
    headers::set_forwarded(&mut head.headers, client, asked.authority);
    if let Some(host) = &how.host {
        head.headers.insert(HOST, host.clone());
    }
    how.request_headers.apply(&mut head.headers);
    backend.request_headers.apply(&mut head.headers);
    if matches!(backend.protocol, Protocol::Http1 | Protocol::Http1Tls) {
        if let Some(protocol) = asked.upgrade {
            headers::set_upgrade(&mut head.headers, protocol);
        }
        // Without it, hyper would drop the body of a GET.
        if body.size_hint().exact().is_none() {
            head.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
    }
    address(head, backend.protocol, target)
}

/// Puts the target and the `Host` header where the protocol has them.
pub(super) fn address(head: &mut Parts, protocol: Protocol, target: PathAndQuery) -> Result<(), Refusal> {
    if matches!(protocol, Protocol::Http1 | Protocol::Http1Tls) {
        (head.version, head.uri) = (Version::HTTP_11, target.into());
    } else {
        let host = head.headers.remove(HOST).ok_or(BAD_HOST)?;
        let authority = Authority::try_from(host.as_bytes()).map_err(|_| BAD_HOST)?;
        let scheme = if protocol == Protocol::Http2Tls { Scheme::HTTPS } else { Scheme::HTTP };
        let uri = Uri::builder().scheme(scheme).authority(authority).path_and_query(target).build();
        (head.version, head.uri) = (Version::HTTP_2, uri.map_err(|_| BAD_PATH)?);
    }
    Ok(())
}

/// The attempts to get a response from one of a Service's endpoints.
pub(super) struct Delivery<'a> {
    pub(super) shared: &'a Shared,
    pub(super) connect_timeout: Duration,
    pub(super) service: &'a Service,
    pub(super) protocol: Protocol,
}

impl Delivery<'_> {
    /// Any request moves on while nothing of it was sent. After that only an idempotent one without a body does, once.
    pub(super) async fn run(
        &self,
        mut request: Request<RequestBody>,
        last: &mut Option<SocketAddr>,
    ) -> Result<(Response<Incoming>, Lease), Refusal> {
        let mut can_repeat = request.method().is_idempotent() && request.body().is_end_stream();
        let (mut failed, mut refusal) = (Vec::new(), NO_ENDPOINTS);
        for attempt in 1..=ATTEMPTS_MAX {
            let Some(endpoint) = self.service.choose(&failed) else { break };
            *last = Some(endpoint.address);
            let pooled = if attempt == 1 {
                endpoint.reuse(self.protocol, can_repeat)
            } else {
                // The pool may hold more connections with the same fault.
                self.shared.metrics.retries.inc();
                None
            };
            let lease = match pooled {
                Some(lease) => Ok(lease),
                None => Box::pin(self.connect(&endpoint, attempt < ATTEMPTS_MAX, &mut failed)).await,
            };
            let mut lease = match lease {
                Ok(lease) => lease,
                Err(why) => {
                    refusal = why;
                    continue;
                }
            };
            let copy = can_repeat.then(|| copy_head(&request));
            let result = tokio::select! {
                biased;
                result = lease.send(request) => result,
                () = self.found_dead(&endpoint, &failed, can_repeat && attempt < ATTEMPTS_MAX) => Err(None),
            };
            request = match result {
                Ok(response) => {
                    endpoint.heard();
                    return Ok((response, lease));
                }
                Err(Some(unsent)) => *unsent,
                Err(None) => {
                    can_repeat = false;
                    copy.ok_or(NO_RESPONSE)?
                }
            };
            refusal = NO_RESPONSE;
        }
        Err(refusal)
    }

    /// A TCP connection to any endpoint.
    pub(super) async fn open_any(&self, last: &mut Option<SocketAddr>) -> Result<TcpStream, Refusal> {
        let (mut failed, mut refusal) = (Vec::new(), NO_ENDPOINTS);
        for attempt in 1..=ATTEMPTS_MAX {
            let Some(endpoint) = self.service.choose(&failed) else { break };
            *last = Some(endpoint.address);
            match self.open(&endpoint, attempt < ATTEMPTS_MAX, &mut failed).await {
                Ok(stream) => return Ok(stream),
                Err(why) => refusal = why,
            }
        }
        Err(refusal)
    }

    /// An endpoint that is only slow to accept does not count as `failed`: it gets its full time if no other serves.
    async fn open(
        &self,
        endpoint: &Endpoint,
        can_move: bool,
        failed: &mut Vec<SocketAddr>,
    ) -> Result<TcpStream, Refusal> {
        let full = self.connect_timeout;
        let is_quick = can_move && QUICK_CONNECT < full && self.service.has_other(endpoint, failed);
        let (refusal, is_final) = match timeout(if is_quick { QUICK_CONNECT } else { full }, endpoint.connect()).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(_)) => (CONNECT_FAILED, true),
            Err(_) => (CONNECT_TIMED_OUT, !is_quick),
        };
        endpoint.avoid();
        failed.extend(is_final.then_some(endpoint.address));
        Err(refusal)
    }

    async fn connect(
        &self,
        endpoint: &Arc<Endpoint>,
        can_move: bool,
        failed: &mut Vec<SocketAddr>,
    ) -> Result<Lease, Refusal> {
        let stream = self.open(endpoint, can_move, failed).await?;
        let tls = self.shared.tls.connector(self.protocol);
        let refusal = match timeout(self.connect_timeout, endpoint.handshake(stream, self.protocol, tls)).await {
            Ok(Ok(lease)) => return Ok(lease),
            Ok(Err(_)) => HANDSHAKE_FAILED,
            Err(_) => CONNECT_TIMED_OUT,
        };
        endpoint.avoid();
        failed.push(endpoint.address);
        Err(refusal)
    }

    /// Tests the endpoint while a request waits for it. Returns if it is dead and the request can go elsewhere.
    async fn found_dead(&self, endpoint: &Endpoint, failed: &[SocketAddr], can_move: bool) {
        let mut pause = SILENCE;
        loop {
            tokio::time::sleep(pause).await;
            pause = TEST_INTERVAL_MAX.min(pause * 2);
            if self.service.has_other(endpoint, failed) {
                Box::pin(endpoint.test()).await;
                if can_move && endpoint.is_avoided() {
                    return;
                }
            }
        }
    }
}

fn copy_head(request: &Request<RequestBody>) -> Request<RequestBody> {
    let mut copy = Request::new(RequestBody::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    copy
}
