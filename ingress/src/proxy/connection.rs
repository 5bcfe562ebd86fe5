//! A client's connection: the handshake, HTTP/1 or HTTP/2 with their limits, and its end.

use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use http::Request;
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, sync::OwnedSemaphorePermit, time::timeout};
use tokio_rustls::server::StartHandshake;
use tokio_util::{io::InspectReader, sync::CancellationToken};

use super::{
    Shared, Stream,
    alarm::{Alarms, HeadTimer},
    exchange,
    origin::{self, Origin},
    request,
    routes::Guard,
    small_writes::Joining,
    tls::{self, Trust},
    tunnel::{self, Tunnel},
};
use crate::route_table::Transport;

/// The request line and all headers.
const HEAD_BYTES_MAX: u16 = 32 << 10;
/// For each direction of an HTTP/1 connection, and for the data that an HTTP/2 stream has not sent yet.
pub(super) const BUFFER_BYTES_MAX: usize = 64 << 10;
pub(super) const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 1 << 20;
const STREAMS_MAX: u32 = 128;
/// How long a closing connection's input is discarded. Closing with unread input would reset it, and lose the response.
const LINGER: Duration = Duration::from_secs(2);
const TIMED_OUT: &[u8] = b"HTTP/1.1 408 Request Timeout\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";

/// What the requests of one connection share.
pub(super) struct Client {
    pub(super) shared: Arc<Shared>,
    /// The peer, or the client that it names with the PROXY protocol.
    pub(super) origin: Origin,
    /// The listener's port.
    pub(super) port: u16,
    /// In lower case. Empty if the client sent none.
    pub(super) server_name: String,
    /// For HTTP/1, whose requests run one after another.
    pub(super) alarms: Alarms,
    /// The client's own, the leaf first.
    certificates: Vec<CertificateDer<'static>>,
    /// What they were last found valid for.
    trust: Mutex<Trust>,
    begun: AtomicU64,
    ended: AtomicU64,
    /// The parts of response bodies that were offered to the connection, and those that it has room for.
    offered: AtomicU64,
    taken: AtomicU64,
    /// What an HTTP/1 client has sent since its last response.
    head: Mutex<Vec<u8>>,
    _permit: OwnedSemaphorePermit,
}

impl Client {
    fn new(shared: Arc<Shared>, origin: Origin, port: u16, permit: OwnedSemaphorePermit) -> Self {
        shared.metrics.connections.inc();
        Self {
            shared,
            origin,
            port,
            server_name: String::new(),
            alarms: Alarms::default(),
            certificates: Vec::new(),
            trust: Mutex::default(),
            begun: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            offered: AtomicU64::new(0),
            taken: AtomicU64::new(0),
            head: Mutex::default(),
            _permit: permit,
        }
    }

    /// Whether the client has a certificate that its port accepts now. The CAs may have changed since the handshake.
    pub(super) fn is_certified(&self) -> bool {
        let offer = self.shared.routes.load().listener(self.port).map(|it| it.offer(&self.server_name, true));
        let server = offer.filter(|offer| offer.clients.is_some()).and_then(|it| self.shared.tls.server(&it).ok());
        let (Some(server), Some((leaf, others))) = (server, self.certificates.split_first()) else { return false };
        let mut trust = self.trust.lock();
        if *trust != server.trust && server.verifier.verify_client_cert(leaf, others, UnixTime::now()).is_ok() {
            *trust = server.trust;
        }
        *trust == server.trust
    }

    pub(super) fn begin_request(&self) {
        self.begun.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end_request(&self) {
        self.head.lock().clear();
        self.ended.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes that a response begins or ceases to wait for the client.
    pub(super) fn set_awaited(&self, is_awaited: bool) {
        (if is_awaited { &self.offered } else { &self.taken }).fetch_add(1, Ordering::Relaxed);
    }

    /// The number of parts that the client has taken, if a response waits for it.
    fn awaited_after(&self) -> Option<u64> {
        Some(self.taken.load(Ordering::Relaxed)).filter(|taken| *taken != self.offered.load(Ordering::Relaxed))
    }

    /// The number of requests so far, if none is running.
    fn idle_after(&self) -> Option<u64> {
        Some(self.ended.load(Ordering::Relaxed)).filter(|ended| *ended == self.begun.load(Ordering::Relaxed))
    }

    /// Keeps a copy of each request's head for [`Self::sent_content_length`].
    fn record_head(&self, bytes: &[u8]) {
        if self.idle_after().is_some() {
            let mut head = self.head.lock();
            let room = usize::from(HEAD_BYTES_MAX).saturating_sub(head.len());
            head.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
    }

    /// Whether the running request was sent with `Content-Length`, which hyper hides beside `Transfer-Encoding`.
    /// A pipelined request is not seen here; hyper reads it as chunked, and closes the connection after it.
    pub(super) fn sent_content_length(&self) -> bool {
        const NAME: &[u8] = b"content-length:";
        let head = self.head.lock();
        let lines = head.trim_ascii_start().split(|byte| *byte == b'\n');
        let mut lines = lines.take_while(|line| !line.trim_ascii().is_empty());
        lines.any(|line| line.get(..NAME.len()).is_some_and(|name| name.eq_ignore_ascii_case(NAME)))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.metrics.connections.dec();
    }
}

/// A connection of which nothing has been read.
pub(super) struct Accepted {
    pub(super) stream: TcpStream,
    pub(super) peer: Origin,
    pub(super) permit: OwnedSemaphorePermit,
}

/// What a connection turns out to carry.
enum Opened {
    Http1(Stream),
    Http2(Stream),
    Tunnel(Box<Tunnel>),
}

/// Serves the connection to its end. After `closing`, that is the end of its running requests.
pub(super) async fn serve(
    Accepted { stream, peer, permit }: Accepted,
    shared: Arc<Shared>,
    closing: CancellationToken,
) {
    let (limit, port) = (shared.header_timeout, peer.port);
    let mut client = Client::new(shared, peer, port, permit);
    let opened = closing.run_until_cancelled(Box::pin(timeout(limit, handshake(stream, &mut client)))).await;
    let client = Arc::new(client);
    let result = match opened {
        Some(Ok(Ok(Opened::Http2(stream)))) => Box::pin(serve_http2(stream, &client, &closing)).await,
        Some(Ok(Ok(Opened::Http1(stream)))) => serve_http1(stream, &client, &closing).await,
        Some(Ok(Ok(Opened::Tunnel(tunnel)))) => return Box::pin(tunnel.serve(&client)).await,
        Some(Ok(Err(error))) => Err(error),
        Some(Err(elapsed)) => Err(elapsed.into()),
        None => Ok(()),
    };
    if let Err(error) = result {
        client.shared.metrics.connection_errors.inc();
        tracing::debug!(client = %client.origin.address, ?error, "a connection failed");
    }
}

async fn handshake(mut stream: TcpStream, client: &mut Client) -> io::Result<Opened> {
    if origin::is_in(&client.shared.proxy_protocol_from, client.origin.address)
        && let Some((address, port)) = origin::read_proxy_header(&mut stream).await?
    {
        client.origin = Origin::new(address, port, client.origin.is_tls);
    }
    if client.origin.is_tls {
        return handshake_tls(stream, client).await;
    }
    let routes = client.shared.routes.load_full();
    if let Some(listener) = routes.listener(client.port).filter(|it| it.transport == Transport::Tcp) {
        let rule = listener.tunnel("").ok_or(io::ErrorKind::NotFound)?;
        return Ok(Opened::Tunnel(Box::new(Tunnel { stream: Stream::Left(stream), hello: Vec::new(), rule })));
    }
    drop(routes);
    let mut first = [0; 4];
    stream.peek(&mut first).await?;
    let stream = Stream::Left(stream);
    Ok(if first == *b"PRI " { Opened::Http2(stream) } else { Opened::Http1(stream) })
}

async fn handshake_tls(mut stream: TcpStream, client: &mut Client) -> io::Result<Opened> {
    let (accepted, hello) = tunnel::read_hello(&mut stream).await?;
    let name = accepted.client_hello().server_name().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    let (rule, offer) = {
        let routes = client.shared.routes.load();
        let listener = routes.listener(client.port).ok_or(io::ErrorKind::NotFound)?;
        let rule = listener.tunnel(&name);
        let offer = listener.offer(&name, rule.is_none());
        (rule, offer)
    };
    client.server_name = name;
    let rule = match rule {
        Some(rule) if !matches!(rule.stream_guard(), Some(Guard::Stream { terminates: true })) => {
            return Ok(Opened::Tunnel(Box::new(Tunnel { stream: Stream::Left(stream), hello, rule })));
        }
        other => other,
    };
    let server = client.shared.tls.server(&offer).map_err(io::Error::other)?;
    let stream = StartHandshake::from_parts(accepted, stream).into_stream(Arc::clone(&server.config)).await?;
    let (_, session) = stream.get_ref();
    client.certificates = session.peer_certificates().unwrap_or_default().to_vec();
    // A resumed session's certificate may have expired since.
    if session.handshake_kind() != Some(rustls::HandshakeKind::Resumed) {
        *client.trust.get_mut() = server.trust;
    }
    let is_http2 = session.alpn_protocol() == Some(tls::H2);
    let stream = Stream::Right(Box::new(stream.into()));
    Ok(match rule {
        Some(rule) => Opened::Tunnel(Box::new(Tunnel { stream, hello: Vec::new(), rule })),
        None if is_http2 => Opened::Http2(stream),
        None => Opened::Http1(stream),
    })
}

async fn serve_http1(stream: Stream, client: &Arc<Client>, closing: &CancellationToken) -> io::Result<()> {
    let recorder = Arc::clone(client);
    let stream = InspectReader::new(Joining(stream), move |bytes: &[u8]| recorder.record_head(bytes));

    let owner = Arc::clone(client);
    let service = service_fn(move |request: Request<Incoming>| request::respond(request, Arc::clone(&owner)));
    let mut connection = http1::Builder::new()
        .timer(HeadTimer::default())
        .header_read_timeout(client.shared.header_timeout)
        .max_header_size(HEAD_BYTES_MAX.into())
        .max_buf_size(BUFFER_BYTES_MAX)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let result = tokio::select! {
        biased;
        result = &mut connection => result,
        () = closing.cancelled() => {
            std::pin::Pin::new(&mut connection).graceful_shutdown();
            (&mut connection).await
        }
    };
    if let Some(error) = result.as_ref().err().filter(|error| error.is_parse()) {
        exchange::log_malformed(client, error);
    }
    // An upgraded connection belongs to its tunnel.
    let Some(parts) = connection.into_parts() else { return Ok(()) };
    let is_timeout = result.as_ref().is_err_and(hyper::Error::is_timeout);
    let was_idle = is_timeout && parts.read_buf.is_empty();
    let mut stream = parts.io.into_inner().into_inner().0;
    let close = async {
        if is_timeout && !was_idle {
            stream.write_all(TIMED_OUT).await?;
        }
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    timeout(LINGER, close).await.ok();
    if was_idle { Ok(()) } else { result.map_err(io::Error::other) }
}

async fn serve_http2(stream: Stream, client: &Arc<Client>, closing: &CancellationToken) -> io::Result<()> {
    let owner = Arc::clone(client);
    let service = service_fn(move |request: Request<Incoming>| request::respond(request, Arc::clone(&owner)));
    // hyper's defaults bound the streams that a client may reset, and the frames that continue a head.
    let connection = http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX.into())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    let idle = || lasts(client.shared.header_timeout, || client.idle_after());
    // HTTP/2 has its own flow control, so the kernel does not see a client that takes no data.
    let mut stalled = pin!(lasts(client.shared.header_timeout * 2, || client.awaited_after()));
    tokio::select! {
        biased;
        result = &mut connection => return result.map_err(io::Error::other),
        () = closing.cancelled() => {}
        () = idle() => {}
        () = &mut stalled => return Err(io::ErrorKind::TimedOut.into()),
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        biased;
        result = connection => result.map_err(io::Error::other),
        () = idle() => Err(io::ErrorKind::TimedOut.into()),
        () = stalled => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Returns once `state` has had the same value for a whole period.
pub(super) async fn lasts(period: Duration, state: impl Fn() -> Option<u64>) {
    loop {
        let before = state();
        tokio::time::sleep(period).await;
        if before.is_some() && before == state() {
            return;
        }
    }
}
