//! Opens the client's side of an HTTP/1.1 connection.
//!
//! The caller connects a socket, with TLS if it needs that, and passes it to [`handshake`]. A new task then reads and writes
//! the socket, and hands it over if a response switches protocols. That task ends when the peer closes the connection, or
//! when the sender and the last response have been dropped. Timeouts and limits on bodies are left to the caller.

use hyper::{body::Body, client::conn::http1::SendRequest};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinHandle,
};

/// Returns the sender of requests, and the connection's task. Aborting the task closes the socket; dropping its handle does not.
pub async fn handshake<B>(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> hyper::Result<(SendRequest<B>, JoinHandle<()>)>
where
    B: Body<Data: Send, Error: Into<tower::BoxError>> + Send + 'static,
{
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    let task = tokio::spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::trace!(%error, "an HTTP connection ended");
        }
    });
    Ok((sender, task))
}
