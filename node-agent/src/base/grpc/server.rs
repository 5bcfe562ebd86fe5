//! Serves unary gRPC methods on a Unix socket.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::Response;
use futures_util::FutureExt as _;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Uri};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tonic::Status;

use super::{authority, unix};
use crate::base::files::create_private;

/// The name of every socket that the agent serves.
const SOCKET: &str = "kubelet.sock";
const CONNECTIONS_MAX: usize = 256;
const STREAMS_MAX: u32 = 16;
const RETRY: Duration = Duration::from_secs(2);

/// Turns the path of a method and an encoded request into an encoded response.
pub(crate) type Methods = Arc<dyn Fn(&str, &[u8]) -> Result<Vec<u8>, Status> + Send + Sync>;

pub(crate) fn decode<M: Message + Default>(request: &[u8]) -> Result<M, Status> {
    M::decode(request).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Serves `kubelet.sock` in `directory`, once no other kubelet does. Never returns.
pub(crate) async fn serve(directory: &Path, methods: Methods) {
    let mut is_logged = false;
    let listener = loop {
        match listen(directory).await {
            Ok(listener) => break listener,
            Err(_) if is_logged => {}
            Err(error) => tracing::warn!(%error, directory = %directory.display(), "cannot serve {SOCKET}; retrying"),
        }
        is_logged = true;
        tokio::time::sleep(RETRY).await;
    };
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            connections.spawn(serve_connection(stream, methods.clone()).boxed());
        }
    }
}

async fn listen(directory: &Path) -> io::Result<UnixListener> {
    create_private(directory)?;
    remove_sockets(directory).await?;
    // A socket's address is too short for some directories.
    let opened = File::open(directory)?;
    UnixListener::bind(format!("/proc/self/fd/{}/{SOCKET}", opened.as_raw_fd()))
}

/// Removes all sockets in the directory, by which device plugins learn that they have to register again.
pub(crate) async fn remove_sockets(directory: &Path) -> io::Result<()> {
    if unix::connect(&directory.join(SOCKET)).await.is_ok() {
        return Err(io::Error::other("another kubelet serves it: stop that one"));
    }
    for entry in fs::read_dir(directory)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_socket()) {
            linux::files::remove_all(&entry.path())?;
        }
    }
    Ok(())
}

async fn serve_connection(stream: UnixStream, methods: Methods) {
    let (requests, responses) = stream.into_split();
    let (corrected, correcting) = tokio::io::duplex(authority::FRAME_MAX.into());
    let service = TowerToHyperService::new(axum::Router::new().fallback(respond).with_state::<()>(methods));
    let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    builder.max_frame_size(u32::from(authority::FRAME_MAX)).max_concurrent_streams(STREAMS_MAX);
    let connection = builder.serve_connection(TokioIo::new(tokio::io::join(corrected, responses)), service);
    tokio::select! {
        _ = connection => {}
        _ = authority::replace(requests, correcting) => {}
    }
}

async fn respond(State(methods): State<Methods>, uri: Uri, body: Bytes) -> Response {
    let result = match &*body {
        [0, _, _, _, _, request @ ..] => methods(uri.path(), request),
        _ => Err(Status::unimplemented("send one message, without compression")),
    };
    let message = match result {
        Ok(message) => message,
        Err(status) => return status.into_http::<Body>(),
    };
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    let framed = [[0].as_slice(), length.as_slice(), message.as_slice()].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(framed)), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::new(StreamBody::new(futures_util::stream::iter(frames))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream].as_slice(), payload].concat()
    }

    #[tokio::test]
    async fn a_client_may_name_the_socket_as_the_authority() {
        let (calls, mut called) = tokio::sync::mpsc::channel(2);
        let methods: Methods = Arc::new(move |method: &str, request: &[u8]| {
            calls.try_send((method.to_owned(), request.to_vec())).unwrap();
            Ok(Vec::new())
        });
        let (mut client, server) = UnixStream::pair().unwrap();
        tokio::spawn(serve_connection(server, methods));
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.write_all(&frame(4, 0, 0, b"")).await.unwrap();
        // The second request refers to the first one's entries in the table.
        for (stream, headers) in
            [(1, b"\x83\x86\x44\x06/a.B/C\x41\x0b/run/a.sock".as_slice()), (3, b"\x83\x86\xbf\xbe".as_slice())]
        {
            client.write_all(&frame(1, 4, stream, headers)).await.unwrap();
            client.write_all(&frame(0, 1, stream, b"\0\0\0\0\x02hi")).await.unwrap();
            let call = tokio::time::timeout(TIMEOUT, called.recv()).await.unwrap();
            assert_eq!(call, Some(("/a.B/C".to_owned(), b"hi".to_vec())));
        }
    }

    #[tokio::test]
    async fn the_sockets_of_another_kubelet_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (other, plugin) = (listen(dir.path()).await.unwrap(), dir.path().join("plugin.sock"));
        drop(UnixListener::bind(&plugin).unwrap());
        assert!(listen(dir.path()).await.is_err() && plugin.exists());
        drop(other);
        testing::eventually(TIMEOUT, async || listen(dir.path()).await).await;
        assert!(!plugin.exists());
    }
}
