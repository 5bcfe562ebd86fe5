//! WebSockets (RFC 6455) to clients that only listen, which is how browsers watch.
//!
//! Those with channels in both directions are the agents' matter: see `subresources/streaming.rs`.

use std::{io, pin::pin};

use api::status::Status;
use axum::{body::Body, response::Response};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::{HeaderValue, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split},
    sync::mpsc,
};

use crate::{error::Result, request::upgrade, rest::call::Call};

/// What the accepting side adds to a client's key before it hashes it.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The longest payload of a frame that concerns the connection itself.
const CONTROL_MAX: u64 = 125;
/// The code of an end without a failure.
const NORMAL: u16 = 1000;

/// What a frame is: its first byte, for one that is a whole message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Text = 0x81,
    Binary = 0x82,
    Close = 0x88,
    Ping = 0x89,
    Pong = 0x8a,
}

/// Answers with a WebSocket that carries these messages and then ends.
pub(crate) fn answer(
    call: &Call,
    kind: Kind,
    messages: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Response> {
    let headers = &call.parts.headers;
    let client = call.parts.extensions.get::<OnUpgrade>().cloned();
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
    call.server.tasks.spawn(async move {
        let told = async { tell(TokioIo::new(client.await.map_err(io::Error::other)?), kind, messages).await };
        if let Err(error) = told.await {
            tracing::debug!(%error, "a WebSocket ended");
        }
    });
    Ok(response)
}

async fn tell(client: impl AsyncRead + AsyncWrite, kind: Kind, messages: impl Stream<Item = Bytes>) -> io::Result<()> {
    let (from, mut to) = split(client);
    let (ping, mut pings) = mpsc::channel(1);
    let (mut gone, mut messages) = (pin!(listen(from, ping)), pin!(messages));
    loop {
        let frame = tokio::select! {
            ended = &mut gone => { ended?; break }
            Some(payload) = pings.recv() => frame(Kind::Pong, &payload),
            message = messages.next() => match message {
                Some(message) => frame(kind, &message),
                None => break,
            },
        };
        to.write_all(&frame).await?;
        to.flush().await?;
    }
    to.write_all(&frame(Kind::Close, &NORMAL.to_be_bytes())).await?;
    to.shutdown().await
}

/// Reads until the client ends the conversation. What it says meanwhile is for nobody, but a ping wants an answer.
async fn listen(mut from: impl AsyncRead + Unpin, pings: mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    loop {
        let (first, second) = (from.read_u8().await?, from.read_u8().await?);
        let length = match second & 0x7f {
            126 => from.read_u16().await?.into(),
            127 => from.read_u64().await?,
            short => short.into(),
        };
        let mut mask = [0; 4];
        if second & 0x80 != 0 {
            from.read_exact(&mut mask).await?;
        }
        let mut payload = (&mut from).take(length);
        if first == Kind::Close as u8 {
            return Ok(());
        }
        if first != Kind::Ping as u8 || length > CONTROL_MAX {
            copy(&mut payload, &mut sink()).await?;
            continue;
        }
        let mut said = Vec::new();
        payload.read_to_end(&mut said).await?;
        said.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
        // Nobody takes it when the last message has been told.
        pings.send(said).await.ok();
    }
}

fn frame(kind: Kind, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(payload.len() + 10);
    frame.push(kind as u8);
    match (u8::try_from(payload.len()), u16::try_from(payload.len())) {
        (Ok(short @ ..=125), _) => frame.push(short),
        (_, Ok(medium)) => {
            frame.push(126);
            frame.extend_from_slice(&medium.to_be_bytes());
        }
        _ => {
            frame.push(127);
            frame.extend_from_slice(&(payload.len() as u64).to_be_bytes());
        }
    }
    frame.extend_from_slice(payload);
    frame
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[test]
    fn frames_say_how_long_they_are() {
        assert_eq!(frame(Kind::Text, b"Hello"), [0x81, 5, 0x48, 0x65, 0x6c, 0x6c, 0x6f]);
        assert_eq!(frame(Kind::Binary, &[0; 256])[..4], [0x82, 126, 1, 0]);
        assert_eq!(frame(Kind::Binary, &[0; 65536])[..10], [0x82, 127, 0, 0, 0, 0, 0, 1, 0, 0]);
    }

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
        client.write_all(b"\x88\x80\0\0\0\0").await.unwrap();
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"\x88\x02\x03\xe8");
        told.await.unwrap().unwrap();
    }
}
