//! Opens the client's side of an HTTP/1.1 connection.
//!
//! The caller connects a socket, with TLS if it needs that, and gets a sender of requests. A second future reads and writes the
//! socket, and hands it over if a response switches protocols. The three functions differ only in who polls that future: a new
//! task, a task that a shutdown waits for, or the caller.
//!
//! The future ends when the peer closes the connection, or when the sender and the last response have been dropped. Timeouts and
//! limits on bodies are left to the caller.

use hyper::{
    body::Body,
    client::conn::http1::{Builder, SendRequest},
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinHandle,
};
use tokio_util::task::TaskTracker;
use tower::BoxError;

/// How the names of headers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderCase {
    /// Like `user-agent`.
    Lower,
    /// Like `User-Agent`, as Go writes them. Some small servers know no other spelling.
    Title,
}

/// Returns the sender of requests, and the connection's task. Aborting the task closes the socket; dropping its handle does not.
pub async fn handshake<B>(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> hyper::Result<(SendRequest<B>, JoinHandle<()>)>
where
    B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    let (sender, connection) = open(socket, HeaderCase::Lower).await?;
    Ok((sender, tokio::spawn(drive(connection))))
}

/// Returns the sender of requests. The connection's task belongs to `tasks`.
pub async fn handshake_tracked<B>(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    tasks: &TaskTracker,
) -> hyper::Result<SendRequest<B>>
where
    B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    let (sender, connection) = open(socket, HeaderCase::Lower).await?;
    tasks.spawn(drive(connection));
    Ok(sender)
}

/// Returns the sender of requests, and the connection, which the caller must poll. Dropping the connection closes the socket.
pub async fn open<B>(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    case: HeaderCase,
) -> hyper::Result<(SendRequest<B>, impl Future<Output = hyper::Result<()>> + Send + 'static)>
where
    B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    let handshake = Builder::new().title_case_headers(case == HeaderCase::Title).handshake(TokioIo::new(socket));
    let (sender, connection) = handshake.await?;
    Ok((sender, connection.with_upgrades()))
}

async fn drive(connection: impl Future<Output = hyper::Result<()>>) {
    if let Err(error) = connection.await {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}

#[cfg(test)]
mod tests {
    use hyper::Request;
    use tokio::io::{AsyncReadExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn headers_have_the_chosen_case_and_dropping_the_connection_closes_the_socket() {
        for (case, expected) in [(HeaderCase::Lower, "user-agent: a"), (HeaderCase::Title, "User-Agent: a")] {
            let (socket, mut server) = duplex(1024);
            let (mut sender, connection) = open(socket, case).await.unwrap();
            let _response =
                sender.send_request(Request::get("/").header("user-agent", "a").body(String::new()).unwrap());
            tokio::select! {
                ended = connection => panic!("{ended:?}"),
                first = server.read_u8() => assert_eq!(first.unwrap(), b'G'),
            }
            let mut rest = String::new();
            server.read_to_string(&mut rest).await.unwrap();
            assert!(rest.contains(expected), "{rest}");
        }
    }

    #[tokio::test]
    async fn a_tracked_connection_ends_with_its_sender() {
        let ((socket, _server), tasks) = (duplex(1024), TaskTracker::new());
        let sender = handshake_tracked::<String>(socket, &tasks).await.unwrap();
        assert_eq!(tasks.len(), 1);
        drop(sender);
        tasks.close();
        tasks.wait().await;
    }
}
