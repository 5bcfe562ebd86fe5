//! Endpoints: the choice among those of a Service, their pools of connections, and whether they are alive.
//!
//! The table lists the endpoints of a dead node for seconds. So an endpoint that does not accept a connection, or does
//! not acknowledge a request, is avoided for a while.

use std::{
    io,
    net::SocketAddr,
    os::fd::{AsFd, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::{net::TcpStream, time::Instant};

use super::{
    Stream,
    body::RequestBody,
    connection::{BUFFER_BYTES_MAX, STREAM_WINDOW},
    listener,
    peer::Peer,
    small_writes::Joining,
    tls::Trust,
};
use crate::route_table::Protocol;

/// How long a connection may take while there is another endpoint to try.
pub(super) const QUICK_CONNECT: Duration = Duration::from_millis(150);
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// The node's agent repeats its advice every second.
const IMPAIRED_FOR: Duration = Duration::from_secs(3);
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A request that cannot be repeated takes no connection that has been idle for longer: the backend may be closing it.
const IDLE_MAX_WITHOUT_RETRY: Duration = Duration::from_secs(1);
const POOL_MAX: usize = 256;
/// On one HTTP/2 connection. RFC 9113 recommends that servers allow so many.
const STREAMS_MAX: u16 = 100;

/// The endpoints behind a port of a Service.
#[derive(Default)]
pub(super) struct Service {
    endpoints: ArcSwap<Vec<Arc<Endpoint>>>,
    turn: AtomicUsize,
    /// Each mirrored request on its way to the Service holds one count.
    pub(super) mirrored: Arc<()>,
}

/// What a connection speaks, what its endpoint was verified against, and the number of the worker that runs it. Only
/// requests for the same may share it.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Kind(pub(super) Protocol, pub(super) Option<Trust>, pub(super) usize);

impl Service {
    pub(super) fn set(&self, endpoints: Vec<Arc<Endpoint>>) {
        let address = |endpoint: &Arc<Endpoint>| endpoint.address;
        if !self.endpoints.load().iter().map(address).eq(endpoints.iter().map(address)) {
            self.endpoints.store(Arc::new(endpoints));
        }
    }

    pub(super) fn has(&self, address: SocketAddr) -> bool {
        self.endpoints.load().iter().any(|endpoint| endpoint.address == address)
    }

    /// The next in turn, except those that have `failed`. One on a lossy node, and then an avoided one, only if there is no other.
    pub(super) fn choose(&self, failed: &[SocketAddr]) -> Option<Arc<Endpoint>> {
        let endpoints = self.endpoints.load();
        let first = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(endpoints.len())?;
        let in_turn = endpoints[first..].iter().chain(&endpoints[..first]);
        let mut left = in_turn.enumerate().filter(|(_, endpoint)| !failed.contains(&endpoint.address));
        let mut alive = left.clone().filter(|(_, endpoint)| !endpoint.is_avoided());
        let healthy = alive.clone().find(|(_, endpoint)| !endpoint.is_impaired());
        let (skipped, chosen) = healthy.or_else(|| alive.next()).or_else(|| left.next())?;
        if skipped > 0 {
            // Or the one after an avoided endpoint would get the share of both.
            self.turn.fetch_add(skipped, Ordering::Relaxed);
        }
        Some(Arc::clone(chosen))
    }

    /// Whether a request could go to another endpoint that seems alive.
    pub(super) fn has_other(&self, this: &Endpoint, failed: &[SocketAddr]) -> bool {
        let is_other = |other: &Endpoint| other.address != this.address && !failed.contains(&other.address);
        self.endpoints.load().iter().any(|other| is_other(other) && !other.is_avoided())
    }
}

pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    avoided_until: Option<Instant>,
    impaired_until: Option<Instant>,
    /// Idle HTTP/1 connections, the most recently used last, and all HTTP/2 connections.
    pool: Vec<Pooled>,
}

struct Pooled {
    kind: Kind,
    sender: Sender,
    peer: Peer,
    used: Instant,
}

enum Sender {
    Http1(http1::SendRequest<RequestBody>),
    /// The pool and each running request hold one count.
    Http2(http2::SendRequest<RequestBody>, Arc<()>),
}

impl Sender {
    fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender, _) => sender.is_closed(),
        }
    }

    /// The requests that run on a connection in the pool.
    fn streams(&self) -> usize {
        match self {
            Self::Http1(_) => 0,
            Self::Http2(_, count) => Arc::strong_count(count) - 1,
        }
    }

    fn share(&self) -> Option<Self> {
        match self {
            Self::Http1(_) => None,
            Self::Http2(sender, count) => Some(Self::Http2(sender.clone(), Arc::clone(count))),
        }
    }
}

impl Endpoint {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, state: Mutex::default() }
    }

    pub(super) fn is_avoided(&self) -> bool {
        self.state.lock().avoided_until.is_some_and(|until| Instant::now() < until)
    }

    fn is_impaired(&self) -> bool {
        self.state.lock().impaired_until.is_some_and(|until| Instant::now() < until)
    }

    /// `ranges` are those of the nodes that lose packets.
    pub(super) fn impair_if_in(&self, ranges: &[ipnet::IpNet]) {
        if ranges.iter().any(|range| range.contains(&self.address.ip())) {
            self.state.lock().impaired_until = Some(Instant::now() + IMPAIRED_FOR);
        }
    }

    pub(super) fn avoid(&self) {
        let mut state = self.state.lock();
        state.avoided_until = Some(Instant::now() + AVOIDED_FOR);
        state.pool.clear();
    }

    /// Notes a sign of life.
    pub(super) fn heard(&self) {
        self.state.lock().avoided_until = None;
    }

    pub(super) fn close_idle_connections(&self) {
        let is_wanted = |pooled: &Pooled| pooled.sender.streams() > 0 || pooled.used.elapsed() < IDLE_MAX;
        self.state.lock().pool.retain(|pooled| !pooled.sender.is_closed() && is_wanted(pooled));
    }

    /// A connection from the pool.
    pub(super) fn reuse(self: &Arc<Self>, kind: Kind, can_retry: bool) -> Option<Lease> {
        let fits = |pooled: &Pooled| pooled.kind == kind && pooled.sender.streams() < usize::from(STREAMS_MAX);
        let mut state = self.state.lock();
        loop {
            let index = state.pool.iter().rposition(fits)?;
            let pooled = &mut state.pool[index];
            if pooled.sender.is_closed() {
                state.pool.remove(index);
            } else if let Some(sender) = pooled.sender.share() {
                pooled.used = Instant::now();
                return Some(self.lease(kind, sender, pooled.peer.clone()));
            } else {
                let pooled = state.pool.remove(index);
                let is_fresh = can_retry || pooled.used.elapsed() < IDLE_MAX_WITHOUT_RETRY;
                return is_fresh.then(|| self.lease(kind, pooled.sender, pooled.peer));
            }
        }
    }

    fn lease(self: &Arc<Self>, kind: Kind, sender: Sender, peer: Peer) -> Lease {
        Lease { endpoint: Arc::clone(self), kind, sender: Some(sender), peer }
    }

    fn put(&self, kind: Kind, sender: Sender, peer: Peer) {
        let mut state = self.state.lock();
        if state.pool.len() >= POOL_MAX {
            state.pool.remove(0);
        }
        state.pool.push(Pooled { kind, sender, peer, used: Instant::now() });
    }

    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        listener::socket(self.address.ip())?.connect(self.address).await
    }

    /// Begins HTTP on a new connection. Its task ends when the pool and all requests have let go of it.
    pub(super) async fn handshake(self: &Arc<Self>, stream: Stream, kind: Kind) -> io::Result<Lease> {
        let socket = match &stream {
            Stream::Left(plain) => plain,
            Stream::Right(tls) => tls.get_ref().0,
        };
        let socket = Arc::new(socket.as_fd().try_clone_to_owned()?);
        let peer = Peer(Arc::downgrade(&socket));
        let sender = match kind.0 {
            Protocol::Http1 | Protocol::Http1Tls => begin_http1(stream, socket).await,
            Protocol::Http2 | Protocol::Http2Tls => begin_http2(stream, socket).await,
        };
        let sender = sender.map_err(io::Error::other)?;
        if let Some(shared) = sender.share() {
            self.put(kind, shared, peer.clone());
        }
        Ok(self.lease(kind, sender, peer))
    }
}

async fn begin_http1(stream: Stream, socket: Arc<OwnedFd>) -> hyper::Result<Sender> {
    let mut builder = http1::Builder::new();
    builder.max_buf_size(BUFFER_BYTES_MAX).title_case_headers(true).allow_spaces_after_header_name_in_responses(true);
    let (mut sender, connection) = builder.handshake::<_, RequestBody>(TokioIo::new(Joining(stream))).await?;
    tokio::spawn(connection.with_upgrades().map(|_| drop(socket)).boxed());
    sender.ready().await?;
    Ok(Sender::Http1(sender))
}

async fn begin_http2(stream: Stream, socket: Arc<OwnedFd>) -> hyper::Result<Sender> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .initial_stream_window_size(STREAM_WINDOW)
        // Room for every stream, so that clients that do not read hold up no others.
        .initial_connection_window_size(STREAM_WINDOW * u32::from(STREAMS_MAX))
        .max_header_list_size(64 << 10)
        .max_send_buf_size(BUFFER_BYTES_MAX);
    let (sender, connection) = builder.handshake::<_, RequestBody>(TokioIo::new(stream)).await?;
    tokio::spawn(connection.map(|_| drop(socket)).boxed());
    Ok(Sender::Http2(sender, Arc::default()))
}

/// The use of a connection for one request. Dropping it returns the connection to the pool, if it can serve another.
pub(super) struct Lease {
    endpoint: Arc<Endpoint>,
    kind: Kind,
    sender: Option<Sender>,
    pub(super) peer: Peer,
}

impl Lease {
    /// The error holds the request if nothing of it was sent.
    pub(super) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, Option<Box<Request<RequestBody>>>> {
        let result = match &mut self.sender {
            Some(Sender::Http1(sender)) => sender.try_send_request(request).await,
            Some(Sender::Http2(sender, _)) => sender.try_send_request(request).await,
            None => return Err(Some(Box::new(request))),
        };
        result.map_err(|mut error: TrySendError<Request<RequestBody>>| {
            tracing::debug!(endpoint = %self.endpoint.address, error = ?error.error(), "a request failed");
            error.take_message().map(Box::new)
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(Sender::Http1(mut sender)) = self.sender.take() else { return };
        let peer = self.peer.clone();
        if sender.is_ready() {
            self.endpoint.put(self.kind, Sender::Http1(sender), peer);
        } else if !sender.is_closed()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (endpoint, kind) = (Arc::clone(&self.endpoint), self.kind);
            runtime.spawn(FutureExt::boxed(async move {
                if sender.ready().await.is_ok() {
                    endpoint.put(kind, Sender::Http1(sender), peer);
                }
            }));
        }
    }
}
