//! One-way WebSockets (RFC 6455), which browsers use for watches.
//!
//! Agents handle bidirectional channels: see `subresources/streaming.rs`.

use std::{io, pin::pin};

use api::status::Status;
use axum::{body::Body, response::Response};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures_util::{FutureExt, SinkExt, Stream, StreamExt};
use http::{HeaderValue, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        self, Message,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};

use crate::{error::Result, request::upgrade, rest::context::RequestContext};

/// What the accepting side adds to a client's key before it hashes it.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The largest message that a client may send. Its messages are discarded.
const CLIENT_MESSAGE_MAX: usize = 64 * 1024;

/// The type of the messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    Binary,
}

/// Answers with a WebSocket that carries these messages and then ends.
pub(crate) fn answer(
    context: &RequestContext,
    kind: Kind,
    messages: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Response> {
    let headers = context.headers();
    let client = context.extensions().get::<OnUpgrade>().cloned();
    let (Some(client), Some(key)) = (client, headers.get(header::SEC_WEBSOCKET_KEY)) else {
        return Err(Status::bad_request("Upgrade request required").into());
    };
    let key = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), KEY_SUFFIX.as_bytes()].concat());
    let accepted = HeaderValue::from_str(&STANDARD.encode(key)).map_err(Status::internal)?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    response.headers_mut().insert(header::SEC_WEBSOCKET_ACCEPT, accepted);
    // The messages are the same whatever it is called; a browser hangs up when none of its protocols is chosen.
    if let Some(chosen) = upgrade::protocols(headers).next().and_then(|name| HeaderValue::from_str(name).ok()) {
        response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, chosen);
    }
    context.server.tasks.spawn(FutureExt::boxed(async move {
        let told = async { tell(TokioIo::new(client.await.map_err(io::Error::other)?), kind, messages).await };
        if let Err(error) = told.await {
            tracing::debug!(%error, "a WebSocket ended");
        }
    }));
    Ok(response)
}

async fn tell(
    client: impl AsyncRead + AsyncWrite + Unpin,
    kind: Kind,
    messages: impl Stream<Item = Bytes>,
) -> Result<(), tungstenite::Error> {
    let limit = Some(CLIENT_MESSAGE_MAX);
    let config = WebSocketConfig::default().read_buffer_size(1024).max_message_size(limit).max_frame_size(limit);
    let mut socket = WebSocketStream::from_raw_socket(client, Role::Server, Some(config)).await;
    let mut messages = pin!(messages);
    loop {
        tokio::select! {
            // Reading answers pings and the closing handshake. The flush keeps unread pongs from piling up.
            received = socket.next() => match received.transpose()? {
                Some(Message::Ping(_)) => socket.flush().await?,
                Some(_) => {}
                None => break,
            },
            message = messages.next() => match (message, kind) {
                (Some(message), Kind::Text) => socket.send(Message::Text(message.try_into()?)).await?,
                (Some(message), Kind::Binary) => socket.send(Message::Binary(message)).await?,
                (None, _) => {
                    socket.close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })).await?;
                    break;
                }
            },
        }
    }
    Ok(socket.get_mut().shutdown().await?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_client_is_answered_until_it_closes() {
        let (mut client, server) = duplex(1024);
        let messages = futures_util::stream::iter([Bytes::from("one")]).chain(futures_util::stream::pending());
        let told = tokio::spawn(tell(server, Kind::Text, messages));
        let mut said = [0; 5];
        client.read_exact(&mut said).await.unwrap();
        assert_eq!(&said, b"\x81\x03one");
        // A text that nobody wants, a ping ("Hello", masked), and the end.
        client.write_all(b"\x81\x82\0\0\0\0hi").await.unwrap();
        client.write_all(b"\x89\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58").await.unwrap();
        let mut pong = [0; 7];
        client.read_exact(&mut pong).await.unwrap();
        assert_eq!(&pong, b"\x8a\x05Hello");
        client.write_all(b"\x88\x82\0\0\0\0\x03\xe8").await.unwrap();
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"\x88\x02\x03\xe8");
        told.await.unwrap().unwrap();
    }
}
