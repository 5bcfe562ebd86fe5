//! Listening sockets, and the limit on connections.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Shared, connection, origin::Origin};

const BACKLOG: u32 = 4096;
const BIND_RETRY: Duration = Duration::from_secs(1);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The kernel ends the connection of a client that takes no data for so long.
const SEND_TIMEOUT_MILLIS: u32 = 60_000;
pub(super) const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// A socket that sends small writes at once and notices a dead peer. Accepted connections inherit both.
pub(super) fn socket(address: IpAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&socket, KEEPALIVE_PROBES)?;
    Ok(socket)
}

/// Without an address: IPv6 and IPv4 on one socket, or IPv4 alone if the kernel has no IPv6.
pub(super) fn bind(address: Option<IpAddr>, port: u16) -> io::Result<TcpListener> {
    let bind = |address: IpAddr| {
        let socket = socket(address)?;
        if address.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        sockopt::set_tcp_user_timeout(&socket, SEND_TIMEOUT_MILLIS)?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::new(address, port))?;
        socket.listen(BACKLOG)
    };
    bind_or_any(address, bind)
}

/// Without an address, binds to all of both IP families, or else to all of IPv4.
pub(super) fn bind_or_any<T>(address: Option<IpAddr>, bind: impl Fn(IpAddr) -> io::Result<T>) -> io::Result<T> {
    match address {
        Some(address) => bind(address),
        None => bind(Ipv6Addr::UNSPECIFIED.into()).or_else(|_| bind(Ipv4Addr::UNSPECIFIED.into())),
    }
}

/// The next connection. A lack of file descriptors passes, so no error is final.
pub(super) async fn accept(socket: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match socket.accept().await {
            Ok(accepted) => return accepted,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Serves a port until the result is dropped. The port is open at the return, unless it is taken.
pub(super) fn open(shared: &Arc<Shared>, port: u16) -> DropGuard {
    let closing = CancellationToken::new();
    let (address, first) = (shared.address, bind(shared.address, port));
    let (owner, token) = (Arc::clone(shared), closing.clone());
    let serving = async move { serve(bound(first, port, move || bind(address, port)).await, owner, port, token).await };
    shared.tasks.spawn(closing.clone().run_until_cancelled_owned(serving).boxed());
    closing.drop_guard()
}

/// The socket of the first attempt that succeeds.
pub(super) async fn bound<T>(mut attempt: io::Result<T>, port: u16, again: impl Fn() -> io::Result<T>) -> T {
    loop {
        match attempt {
            Ok(socket) => return socket,
            Err(error) => tracing::warn!(port, %error, "cannot listen"),
        }
        tokio::time::sleep(BIND_RETRY).await;
        attempt = again();
    }
}

async fn serve(socket: TcpListener, shared: Arc<Shared>, port: u16, closing: CancellationToken) {
    loop {
        let (stream, peer) = accept(&socket).await;
        let Ok(permit) = Arc::clone(&shared.connections).acquire_owned().await else { return };
        let Some(is_tls) = shared.routes.load().listener(port).map(|listener| listener.tls) else { continue };
        // The socket moves to the runtime that serves it, so that its events wake only that thread.
        let (stream, runtime) = (stream.into_std(), shared.workers.choose());
        let (count, owner, token) = (Arc::clone(&runtime), Arc::clone(&shared), closing.child_token());
        let serving = async move {
            let _held = count;
            let peer = Origin::new(peer.ip(), port, is_tls);
            match stream.and_then(TcpStream::from_std) {
                Ok(stream) => connection::serve(connection::Accepted { stream, peer, permit }, owner, token).await,
                Err(error) => tracing::warn!(%error, "cannot accept a connection"),
            }
        };
        shared.tasks.spawn_on(serving, &runtime);
    }
}
