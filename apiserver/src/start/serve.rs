//! The listener: TLS with optional client certificates, HTTP/1.1 with upgrades and HTTP/2 on one port.
//!
//! Every wait for a client has a deadline, and [`Connections`] bounds their number. A false certificate never gets here: the TLS
//! configuration's verifier refuses it.

use std::{
    convert::Infallible,
    io,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    response::{IntoResponse, Response},
};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Either},
};
use http::StatusCode;
use http_body_util::BodyExt;
use hyper::{Request, body::Incoming};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt;

use crate::{
    access::authentication::{
        peers::{Peer, Revocable},
        x509,
    },
    request::flow_control::{
        Owner,
        connections::{Connection, Connections, Socket},
    },
    request::{body, user::UserInfo},
};

const HANDSHAKE: Duration = Duration::from_secs(10);
/// For the first request, and with HTTP/1.1 for the headers of each request and the pause before them.
const HEADER: Duration = Duration::from_secs(15);
const HEADER_BYTES: usize = 256 * 1024;
/// An HTTP/2 connection without a request is closed after this many times [`HEADER`]: 90 s, as in Kubernetes.
const IDLE_PERIODS: u32 = 6;
const DRAIN: Duration = Duration::from_secs(10);
/// The routes that a master serves beside the API, such as joining. They are open to anonymous callers and lie outside flow control.
const OWN_ROUTES: &str = "/kontiki/";
const OWN_BODY_TIME: Duration = Duration::from_secs(10);
const OWN_BODY_BYTES: usize = 64 * 1024;
/// The bodies for these routes that one connection may be sending at once.
const OWN_BODIES: usize = 2;
/// A streaming client (one watch a kind, many kinds) needs far more than HTTP/2's usual hundred.
const STREAMS: u32 = 1000;
/// What the kernel queues for a client that does not read; by default it takes megabytes. Bytes in flight are not limited.
const UNSENT_BYTES: u32 = 64 * 1024;

/// Where connections come in: the machine's TCP, or that of a simulated network.
pub trait Port: Send + Sync {
    /// One end of a connection.
    type Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// The next connection.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Socket>> + Send;

    /// The client's address. Without it, all unauthenticated connections count as one client's.
    fn peer(_socket: &Self::Socket) -> Option<IpAddr> {
        None
    }
}

impl Port for TcpListener {
    type Socket = TcpStream;

    async fn accept(&self) -> io::Result<TcpStream> {
        let (stream, _) = self.accept().await?;
        // Nothing waits for more to send with it.
        stream.set_nodelay(true)?;
        // A kernel without this option, such as a sandbox's, only buffers more.
        socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES).ok();
        Ok(stream)
    }

    fn peer(socket: &TcpStream) -> Option<IpAddr> {
        socket.peer_addr().ok().map(|address| address.ip())
    }
}

/// Serves `router` until `shutdown`, then lets requests in flight finish for a bounded time.
pub async fn serve(
    port: impl Port,
    tls: Arc<rustls::ServerConfig>,
    router: Router,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let acceptor = TlsAcceptor::from(tls);
    let table = Arc::new(Connections::default());
    let connections = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = accept(&port, &table) => accepted,
        };
        let Some(socket) = accepted else { continue };
        connections.spawn(connection(socket, acceptor.clone(), router.clone(), shutdown.clone()).boxed());
    }
    drop(port);
    connections.close();
    if timeout(DRAIN, connections.wait()).await.is_err() {
        tracing::warn!(open = connections.len(), "connections did not drain in time");
    }
    Ok(())
}

/// [`serve`] on the machine's TCP.
///
/// Generic and `async` code is compiled in the crate that uses it, at that crate's optimisation level. Behind this function, the HTTP
/// and TLS code of every request is compiled here.
#[inline(never)]
pub fn serve_tcp(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    router: Router,
    shutdown: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(serve(listener, tls, router, shutdown))
}

async fn accept<P: Port>(port: &P, table: &Arc<Connections>) -> Option<Socket<P::Socket>> {
    match port.accept().await {
        Ok(socket) => {
            let peer = P::peer(&socket);
            Some(table.admit(socket, peer))
        }
        Err(error) => {
            // Out of descriptors, mostly: free one, or give the connections that end a moment.
            tracing::warn!(%error, "cannot accept a connection");
            sleep(Duration::from_millis(if table.shed() { 1 } else { 50 })).await;
            None
        }
    }
}

async fn connection(
    socket: Socket<impl AsyncRead + AsyncWrite + Unpin + Send + 'static>,
    acceptor: TlsAcceptor,
    router: Router,
    shutdown: CancellationToken,
) {
    let handle = socket.connection.clone();
    let accepted = tokio::select! {
        accepted = timeout(HANDSHAKE, acceptor.accept(socket)) => accepted,
        // Nothing has been asked yet that would have to be answered.
        () = shutdown.cancelled() => return,
    };
    let tls = match accepted {
        Ok(Ok(tls)) => tls,
        Ok(Err(error)) => return tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => return tracing::debug!("TLS handshake timed out"),
    };
    let certificate = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let (user, router) = match certificate.map_or(Ok(None), |der| x509::identity(der)) {
        Ok(user) => (user, router),
        Err(unreadable) => (None, router.layer(axum::Extension(unreadable))),
    };
    let identity = user.zip(certificate.and_then(|der| Peer::new(der)));
    let tls = Revocable::new(tls, identity.as_ref().map(|(_, peer)| peer.clone()));
    if let Some((user, _)) = &identity {
        handle.authenticate(Owner::of(user));
    }
    requests(tls, identity, handle, router, shutdown).await;
}

/// What the requests of one connection share. Each holds it until its response has been sent.
struct Activity {
    requests: AtomicU64,
    own_bodies: Semaphore,
}

/// Serves the requests of one connection.
async fn requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    identity: Option<(Arc<UserInfo>, Arc<Peer>)>,
    handle: Arc<Connection>,
    router: Router,
    shutdown: CancellationToken,
) {
    let activity = Arc::new(Activity { requests: AtomicU64::new(0), own_bodies: Semaphore::new(OWN_BODIES) });
    let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
        activity.requests.fetch_add(1, Ordering::Relaxed);
        if let Some((user, peer)) = &identity {
            request.extensions_mut().insert(peer.clone());
            request.extensions_mut().insert(user.clone());
        }
        request.extensions_mut().insert(handle.clone());
        let (request, activity) = (request.map(Body::new), activity.clone());
        let response = match request.uri().path().starts_with(OWN_ROUTES) {
            true => Either::Left(Box::pin(own_route(request, router.clone(), activity.clone()))),
            false => Either::Right(router.clone().oneshot(request)),
        };
        let hold = move |error: axum::Error| {
            let _held = &activity;
            error
        };
        async move { response.await.map(|response| response.map(|body| body.map_err(hold))) }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER).max_buf_size(HEADER_BYTES);
    builder.http2().timer(TokioTimer::new()).max_concurrent_streams(STREAMS).adaptive_window(true);
    builder.http2().keep_alive_interval(Duration::from_secs(30)).keep_alive_timeout(Duration::from_secs(15));
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let ended = tokio::select! {
        biased;
        ended = &mut connection => ended,
        () = handle.closed() => Err("closed to keep within a limit".into()),
        _ = shutdown.run_until_cancelled(handle.drain.cancelled()) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
        was_used = idle(&activity) => {
            connection.as_mut().graceful_shutdown();
            // A request that crosses the notice is still served.
            let grace = async { if was_used { idle(&activity).await } else { false } };
            tokio::select! {
                biased;
                ended = connection => ended,
                _ = grace => Err("timed out waiting for the first request".into()),
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(error, "connection ended");
    }
}

/// Returns when the connection has been without a request for too long, and tells whether it ever had one. hyper's own timer
/// covers only HTTP/1.1, and starts only when the version is known.
async fn idle(activity: &Arc<Activity>) -> bool {
    let (mut seen, mut periods) = (0, 0);
    loop {
        sleep(HEADER).await;
        let requests = activity.requests.load(Ordering::Relaxed);
        periods = if requests == seen && Arc::strong_count(activity) == 1 { periods + 1 } else { 0 };
        seen = requests;
        if requests == 0 || periods == IDLE_PERIODS {
            return requests > 0;
        }
    }
}

/// Serves one of [`OWN_ROUTES`], once its body has arrived within the limits.
async fn own_route(request: Request<Body>, router: Router, activity: Arc<Activity>) -> Result<Response, Infallible> {
    let (parts, mut body) = request.into_parts();
    let read = async {
        let (_turn, mut bytes) = (activity.own_bodies.acquire().await, Vec::new());
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| (StatusCode::BAD_REQUEST, format!("cannot read the body: {error}")))?;
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
            if bytes.len() > OWN_BODY_BYTES {
                return Err((StatusCode::PAYLOAD_TOO_LARGE, format!("the body is larger than {OWN_BODY_BYTES} bytes")));
            }
        }
        Ok(bytes)
    };
    match timeout(OWN_BODY_TIME, read).await {
        Ok(Ok(bytes)) => router.oneshot(Request::from_parts(parts, Body::from(bytes))).await,
        Ok(Err(refusal)) => {
            timeout(OWN_BODY_TIME, body::forget(body)).await.ok();
            Ok(refusal.into_response())
        }
        Err(_) => {
            let message = format!("the body did not arrive within {} s", OWN_BODY_TIME.as_secs());
            Ok((StatusCode::REQUEST_TIMEOUT, message).into_response())
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
        time::Instant,
    };

    use super::*;

    /// Serves a connection on which every request takes twice [`HEADER`]. Returns the seconds that it lasted.
    async fn served(server: DuplexStream) -> u64 {
        let router = Router::new().fallback(async || sleep(HEADER * 2).await);
        let (socket, start) = (Arc::new(Connections::default()).admit(server, None), Instant::now());
        let handle = socket.connection.clone();
        timeout(HEADER * 20, requests(socket, None, handle, router, CancellationToken::new())).await.unwrap();
        start.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stalls_is_disconnected_and_one_that_waits_for_a_response_is_not() {
        let join = |length: usize| {
            format!("POST /kontiki/v1/join/node HTTP/1.1\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n")
        };
        for (said, kept, status) in [
            (String::new(), HEADER, ""),
            ("PRI * HT".into(), HEADER, ""),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".into(), HEADER, ""),
            ("GET / HTTP/1.1\r\nhost: kuber".into(), HEADER, ""),
            ("GET / HTTP/1.1\r\nconnection: close\r\n\r\n".into(), HEADER * 2, "HTTP/1.1 200"),
            (join(2) + "{}", HEADER * 2, "HTTP/1.1 200"),
            (join(2) + "{", OWN_BODY_TIME, "HTTP/1.1 408"),
            (join(100_000) + &" ".repeat(100_000), Duration::ZERO, "HTTP/1.1 413"),
        ] {
            let ((mut client, server), mut response) = (tokio::io::duplex(1 << 20), Vec::new());
            client.write_all(said.as_bytes()).await.unwrap();
            assert_eq!(served(server).await, kept.as_secs(), "{said:.60}");
            client.read_to_end(&mut response).await.unwrap();
            assert!(response.starts_with(status.as_bytes()), "{said:.60}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_http2_connection_that_only_responds_to_pings_is_closed() {
        let (client, server) = tokio::io::duplex(4096);
        let server = tokio::spawn(served(server));
        let (mut sender, wire) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await.unwrap();
        tokio::spawn(wire);
        sender.send_request(Request::get("https://kubernetes/").body(Body::empty()).unwrap()).await.unwrap();
        let lasted = server.await.unwrap();
        assert!((105..=135).contains(&lasted), "{lasted}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_is_drained_ends_after_its_response() {
        let (client, server) = tokio::io::duplex(4096);
        let socket = Arc::new(Connections::default()).admit(server, None);
        let drain = async |connection: axum::Extension<Arc<Connection>>| connection.drain.cancel();
        let (handle, router) = (socket.connection.clone(), Router::new().fallback(drain));
        let server = tokio::spawn(requests(socket, None, handle, router, CancellationToken::new()));
        let (mut sender, wire) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await.unwrap();
        tokio::spawn(wire);
        sender.send_request(Request::get("https://kubernetes/").body(Body::empty()).unwrap()).await.unwrap();
        timeout(HEADER, server).await.unwrap().unwrap();
    }
}
