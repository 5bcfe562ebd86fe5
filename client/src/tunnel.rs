//! A node's tunnel: a connection from its agent to a master, on which the master opens streams (docs/decisions/0091).
//!
//! The agent upgrades a request for [`PATH`]. Then the connection speaks HTTP/2 with the roles reversed, and each `CONNECT` is one
//! [`Stream`]. A stream names no destination: the agent gives all of them to the kubelet API.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use h2::{Ping, PingPong};
use http::{Request, Response, StatusCode, header};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::connection::{self, Socket};
use crate::masters::{Masters, SERVER_NAME};
use crate::tls;

mod stream;

pub use stream::Stream;

/// Where a node opens its tunnel.
pub const PATH: &str = "/kontiki/v1/tunnel";
/// The query with which it says that it is behind NAT, so that its own address is of no use to the master.
pub const BEHIND_NAT: &str = "nat";
/// The value of the header `Upgrade`.
pub const PROTOCOL: &str = "kontiki-tunnel";

/// More than a master opens for all of its users.
const STREAMS_MAX: u16 = 4000;
/// What a stream's reader may fall behind before the writer waits.
const STREAM_WINDOW: u32 = 512 << 10;
/// It holds the windows of all streams, so that stalled ones never stop another.
const CONNECTION_WINDOW: u32 = STREAM_WINDOW * STREAMS_MAX as u32;
/// The memory for the bookkeeping of unread frames. A stalled stream of short log lines needs about 4 MiB.
const SMALL_FRAMES_BYTES_MAX: usize = 256 << 20;
const HEADER_BYTES_MAX: u32 = 1024;
/// Pings also keep the NAT's mapping alive.
const PING_PERIOD: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Serves one stream, on the node.
pub type Accept = dyn Fn(Box<dyn Socket>) -> BoxFuture<'static, ()> + Send + Sync;

/// The master's end of a tunnel.
pub struct Opener {
    sender: h2::client::SendRequest<Bytes>,
    streams: Arc<Semaphore>,
}

impl Opener {
    /// Takes over an upgraded connection. The future runs the tunnel, and returns why it has ended; dropping it ends all streams.
    pub async fn new(io: Box<dyn Socket>) -> io::Result<(Self, BoxFuture<'static, io::Error>)> {
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        builder.data_frame_budget(SMALL_FRAMES_BYTES_MAX).max_header_list_size(HEADER_BYTES_MAX).enable_push(false);
        // h2 counts these over the whole life of a connection, and data that crosses a reset causes one.
        builder.max_local_error_reset_streams(None);
        let (sender, mut connection) = builder.handshake::<_, Bytes>(io).await.map_err(io::Error::other)?;
        let pings = connection.ping_pong();
        let run: BoxFuture<'static, io::Error> = Box::pin(async move {
            tokio::select! {
                ended = connection => ended.map_or_else(io::Error::other, |()| closed()),
                error = until_silent(pings) => error,
            }
        });
        Ok((Self { sender, streams: Arc::new(Semaphore::new(STREAMS_MAX.into())) }, run))
    }

    /// A new stream to the kubelet API. At the limit of streams, the error is [`io::ErrorKind::QuotaExceeded`].
    pub async fn open(&self) -> io::Result<Stream> {
        let turn = self.streams.clone().try_acquire_owned().map_err(|_| {
            let message = format!("the node's tunnel has {STREAMS_MAX} streams already: try again later");
            io::Error::new(io::ErrorKind::QuotaExceeded, message)
        })?;
        let request = Request::connect("kubelet").body(()).map_err(io::Error::other)?;
        let mut sender = self.sender.clone().ready().await.map_err(io::Error::other)?;
        let (response, send) = sender.send_request(request, false).map_err(io::Error::other)?;
        let response = response.await.map_err(io::Error::other)?;
        Ok(Stream::new(send, response.into_body(), Some(turn)))
    }

    /// Whether no stream is open.
    pub fn is_idle(&self) -> bool {
        self.streams.available_permits() == usize::from(STREAMS_MAX)
    }
}

/// Asks the master at `address` for a tunnel, with the present certificate of `masters`. The result is for [`serve`].
pub async fn connect(masters: &Masters, address: SocketAddr, is_behind_nat: bool) -> io::Result<Box<dyn Socket>> {
    timeout(TIMEOUT, upgrade(masters, address, is_behind_nat)).await?
}

async fn upgrade(masters: &Masters, address: SocketAddr, is_behind_nat: bool) -> io::Result<Box<dyn Socket>> {
    let socket = masters.dial()(address).await?;
    let config = tls::speaking(&masters.tls(), b"http/1.1");
    let stream = connection::encrypted(socket, masters.server_name(), config).await?;
    let (mut sender, driver) = client_base::http1::handshake(stream).await.map_err(io::Error::other)?;
    let _driver = AbortOnDropHandle::new(driver);
    let request = Request::get(if is_behind_nat { format!("{PATH}?{BEHIND_NAT}") } else { PATH.to_owned() })
        .header(header::HOST, SERVER_NAME)
        .header(header::USER_AGENT, "kontiki-agent")
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, PROTOCOL)
        .body(Empty::<Bytes>::new())
        .map_err(io::Error::other)?;
    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(io::Error::other(format!("the master responds with {}", response.status())));
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(io::Error::other)?;
    Ok(Box::new(TokioIo::new(upgraded)))
}

/// The node's end of a tunnel. Returns why it has ended; dropping it ends all streams.
pub async fn serve(io: Box<dyn Socket>, accept: Arc<Accept>) -> io::Error {
    let mut builder = h2::server::Builder::new();
    builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    builder.data_frame_budget(SMALL_FRAMES_BYTES_MAX).max_header_list_size(HEADER_BYTES_MAX);
    builder.max_concurrent_streams(STREAMS_MAX.into()).max_pending_accept_reset_streams(STREAMS_MAX.into());
    builder.max_local_error_reset_streams(None);
    let mut connection = match timeout(TIMEOUT, builder.handshake::<_, Bytes>(io)).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return io::Error::other(error),
        Err(elapsed) => return elapsed.into(),
    };
    let mut silence = Box::pin(until_silent(connection.ping_pong()));
    let mut streams = JoinSet::new();
    loop {
        let (request, mut response) = tokio::select! {
            accepted = connection.accept() => match accepted {
                Some(Ok(accepted)) => accepted,
                Some(Err(error)) => return io::Error::other(error),
                None => return closed(),
            },
            error = &mut silence => return error,
            Some(_) = streams.join_next() => continue,
        };
        // It fails if the master has given the stream up already.
        if let Ok(send) = response.send_response(Response::new(()), false) {
            streams.spawn(accept(Box::new(Stream::new(send, request.into_body(), None))));
        }
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the other end has closed it")
}

/// Returns when a ping gets no response. h2 gives `pings` to whoever asks first.
async fn until_silent(pings: Option<PingPong>) -> io::Error {
    let Some(mut pings) = pings else { return closed() };
    loop {
        sleep(PING_PERIOD).await;
        match timeout(TIMEOUT, pings.ping(Ping::opaque())).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return io::Error::other(error),
            Err(_) => return io::Error::new(io::ErrorKind::TimedOut, "the other end does not respond to pings"),
        }
    }
}

#[cfg(test)]
mod tests;
