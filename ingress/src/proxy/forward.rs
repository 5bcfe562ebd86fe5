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
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};

use super::{
    Shared, Stream,
    alarm::{Alarm, Alarms},
    body::{Content, Download, RequestBody, TOO_LARGE, Timeouts},
    endpoint::{Endpoint, Kind, Lease, QUICK_CONNECT, Service},
    exchange::{Exchange, Refusal},
    headers, mirror,
    origin::Origin,
    peer::Peer,
    request::{Asked, BAD_HOST, BAD_PATH},
    routes::{self, Backend, Forward},
    tls::Connector,
    workers,
};
use crate::route_table::Protocol;

const ATTEMPTS_MAX: u32 = 5;
/// After so much silence about a request, its connection is checked.
const SILENCE: Duration = Duration::from_millis(200);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);

pub(super) const INVALID_BACKEND: Refusal =
    Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the route's backend is invalid");
const NO_ENDPOINTS: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "the backend has no ready endpoints");
const CONNECT_FAILED: Refusal = Refusal(StatusCode::BAD_GATEWAY, "cannot connect to the backend");
const CONNECT_TIMED_OUT: Refusal = Refusal(StatusCode::GATEWAY_TIMEOUT, "cannot connect to the backend in time");
const NO_CERTIFICATES: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "the certificates for the backend are missing");
pub(super) const HANDSHAKE_FAILED: Refusal = Refusal(StatusCode::BAD_GATEWAY, "the handshake with the backend failed");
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
    let is_http1 = head.version < Version::HTTP_2;
    let backend = how.backends.choose().ok_or(INVALID_BACKEND)?;
    let shared = &exchange.client.shared;
    let delivery = Delivery::to(shared, how, backend)?;
    let upgrade = head.extensions.remove::<OnUpgrade>().filter(|_| asked.upgrade.is_some());
    let target = prepare(&mut head, how, &asked, &exchange.origin)?;
    let mut body = RequestBody::new(body, how.body_bytes_max, asked.options);
    if asked.upgrade.is_none() {
        mirror::send_copies(shared, how, &head, &target, &mut body);
    }
    backend.request_headers.apply(&mut head.headers);
    let offered = asked.upgrade.filter(|_| matches!(backend.protocol, Protocol::Http1 | Protocol::Http1Tls));
    if let Some(protocol) = &offered {
        headers::set_upgrade(&mut head.headers, protocol.clone());
    }
    set_framing(&mut head, backend.protocol, &body);
    address(&mut head, backend.protocol, target)?;

    let deadline = how.request_timeout.and_then(|limit| exchange.began.checked_add(limit));
    let timeouts = Timeouts { idle: how.idle_timeout, deadline, upload: body.upload() };
    let own_alarms = Alarms::default();
    let alarms = if is_http1 { &exchange.client.alarms } else { &own_alarms };
    let result = tokio::select! {
        biased;
        result = delivery.run(Request::from_parts(head, body), &mut exchange.endpoint, &alarms.silence) => result,
        refusal = timeouts.expired(exchange.began, &alarms.response) => Err(refusal),
    };
    let (response, lease) = result.map_err(|refusal| timeouts.upload_fault().unwrap_or(refusal))?;

    let (mut head, body) = response.into_parts();
    // hyper decodes only `chunked`, and the header that names any other encoding is not passed on.
    if !headers::is_chunked_or_plain(&head.headers) {
        return Err(NO_RESPONSE);
    }
    head.version = Version::HTTP_11;
    let needs_protocol = matches!(head.status, StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED);
    let protocol = needs_protocol.then(|| head.headers.remove(UPGRADE)).flatten();
    let options = headers::clean_response(&mut head.headers, head.status);
    backend.response_headers.apply(&mut head.headers);
    let content = if head.status == StatusCode::SWITCHING_PROTOCOLS {
        // Any other protocol could be HTTP, whose requests would bypass the routes.
        let both = protocol.as_ref().zip(offered.as_ref());
        let is_offered = both.is_some_and(|(one, other)| one.as_bytes().eq_ignore_ascii_case(other.as_bytes()));
        let client = upgrade.filter(|_| is_offered).ok_or(NO_RESPONSE)?;
        Content::Tunnel(client, head.extensions.remove::<OnUpgrade>().ok_or(NO_RESPONSE)?)
    } else {
        Content::Download(Download::new(body, lease, options, timeouts))
    };
    if let Some(protocol) = protocol.filter(|_| is_http1) {
        headers::set_upgrade(&mut head.headers, protocol);
    }
    Ok(Response::from_parts(head, content))
}

/// Changes the client's head as the rule asks, whichever backend gets it. Returns the path and the query.
fn prepare(head: &mut Parts, how: &Forward, asked: &Asked, client: &Origin) -> Result<PathAndQuery, Refusal> {
    let path = asked.path(head, how.path.is_some());
    let target = match head.uri.path_and_query() {
        Some(same) if how.path.is_none() && path == head.uri.path() && head.uri.authority().is_none() => same.clone(),
        _ => {
            let target = routes::target(how.path.as_ref(), path, head.uri.query()).ok_or(BAD_PATH)?;
            PathAndQuery::try_from(target).map_err(|_| BAD_PATH)?
        }
    };
    headers::set_forwarded(&mut head.headers, client, asked.authority.clone());
    if let Some(host) = &how.host {
        head.headers.insert(HOST, host.clone());
    }
    how.request_headers.apply(&mut head.headers);
    Ok(target)
}

/// Without it, hyper would drop the body of a GET.
pub(super) fn set_framing(head: &mut Parts, protocol: Protocol, body: &RequestBody) {
    if matches!(protocol, Protocol::Http1 | Protocol::Http1Tls) && body.size_hint().exact().is_none() {
        head.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// Puts the target and the `Host` header where the protocol has them.
pub(super) fn address(head: &mut Parts, protocol: Protocol, target: PathAndQuery) -> Result<(), Refusal> {
    if matches!(protocol, Protocol::Http1 | Protocol::Http1Tls) {
        (head.version, head.uri) = (Version::HTTP_11, target.into());
        headers::declare_te(&mut head.headers);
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
    /// If the endpoints are verified.
    pub(super) tls: Option<Arc<Connector>>,
}

impl<'a> Delivery<'a> {
    pub(super) fn to(shared: &'a Shared, how: &Forward, backend: &'a Backend) -> Result<Self, Refusal> {
        let (service, protocol) = (backend.service.as_deref().ok_or(INVALID_BACKEND)?, backend.protocol);
        let tls = backend.tls.as_ref().map(|tls| shared.tls.verifying(tls, protocol)).transpose();
        let tls = tls.map_err(|_| NO_CERTIFICATES)?;
        Ok(Self { shared, connect_timeout: how.connect_timeout, service, protocol, tls })
    }

    fn kind(&self) -> Kind {
        Kind(self.protocol, self.tls.as_ref().map(|tls| tls.trust), workers::current())
    }

    /// Any request moves on while nothing of it was sent. After that only an idempotent one without a body does, once.
    pub(super) async fn run(
        &self,
        mut request: Request<RequestBody>,
        last: &mut Option<SocketAddr>,
        alarm: &Alarm,
    ) -> Result<(Response<Incoming>, Lease), Refusal> {
        let mut can_repeat = request.method().is_idempotent() && request.body().is_end_stream();
        let (mut failed, mut refusal) = (Vec::new(), NO_ENDPOINTS);
        for attempt in 1..=ATTEMPTS_MAX {
            let Some(endpoint) = self.service.choose(&failed) else { break };
            *last = Some(endpoint.address);
            let pooled = if attempt == 1 {
                endpoint.reuse(self.kind(), can_repeat)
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
            let peer = lease.peer.clone();
            let result = tokio::select! {
                biased;
                result = lease.send(request) => result,
                () = self.not_received(&endpoint, &peer, &failed, can_repeat && attempt < ATTEMPTS_MAX, alarm) => Err(None),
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
        endpoint.heard();
        let handshake = async {
            let stream = match (&self.tls, self.shared.tls.connector(self.protocol)) {
                (Some(tls), _) => tls.connect(stream).await?,
                (None, Some(tls)) => {
                    Stream::Right(Box::new(tls.connect(endpoint.address.ip().into(), stream).await?.into()))
                }
                (None, None) => Stream::Left(stream),
            };
            endpoint.handshake(stream, self.kind()).await
        };
        let (refusal, is_at_fault) = match timeout(self.connect_timeout, handshake).await {
            Ok(Ok(lease)) => return Ok(lease),
            Ok(Err(error)) => {
                tracing::debug!(endpoint = %endpoint.address, %error, "a handshake failed");
                // Other routes may verify the same endpoint against other names.
                (HANDSHAKE_FAILED, self.tls.is_none())
            }
            Err(_) => (CONNECT_TIMED_OUT, true),
        };
        if is_at_fault {
            endpoint.avoid();
        }
        failed.push(endpoint.address);
        Err(refusal)
    }

    /// Watches a request's own connection. Returns if the request has not arrived and can go elsewhere.
    async fn not_received(
        &self,
        endpoint: &Endpoint,
        peer: &Peer,
        failed: &[SocketAddr],
        can_move: bool,
        alarm: &Alarm,
    ) {
        let mut pause = SILENCE;
        let mut probes = None;
        loop {
            alarm.until(Instant::now() + pause).await;
            pause = CHECK_INTERVAL_MAX.min(pause * 2);
            if !self.service.has_other(endpoint, failed) {
                continue;
            }
            if Box::pin(peer.is_deaf()).await {
                endpoint.avoid();
                if can_move && peer.discard_at_close() {
                    return;
                }
            } else if can_move && probes.is_none() {
                probes = peer.probe_quickly();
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
