//! Opens the client's side of an HTTP/2 connection.
//!
//! The caller connects a socket, with TLS and ALPN if it needs them, and polls the connection that [`open`] returns. Flow control
//! has hyper's defaults and no pings are sent, so the caller must notice a silent peer by its own timeout.

use hyper::{
    body::Body,
    client::conn::http2::{SendRequest, handshake},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tower::BoxError;

/// Returns the sender of requests, and the connection. After that is dropped, responses that have begun can still be read.
pub async fn open<B>(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> hyper::Result<(SendRequest<B>, impl Future<Output = hyper::Result<()>> + Send + 'static)>
where
    B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static,
{
    handshake(TokioExecutor::new(), TokioIo::new(socket)).await
}
