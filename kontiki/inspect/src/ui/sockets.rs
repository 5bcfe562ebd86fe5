//! The page's WebSockets. A browser opens only six HTTP/1.1 connections to a host, so watches and logs use them too.
//!
//! A page cannot read the response to a failed handshake, so a master's refusal is sent as a message.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, response::Response};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::{Bytes, BytesMut};
use client::masters::Choice;
use futures_util::{FutureExt, SinkExt as _, StreamExt as _};
use http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde_json::json;
use tokio::time::{Instant, timeout};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};

use super::{Ui, forward};
use crate::any_kind::{Api, Failure, JSON};

/// RFC 6455: what the server adds to the client's key before it hashes it.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1,application/json";
const EXEC_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const EVENT_BYTES_MAX: usize = 32 << 20;
/// Pieces of a response that have arrived together become one message.
const PIECES_MAX: usize = 64;
/// The exec protocol's channel for errors.
const ERROR_CHANNEL: u8 = 3;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// What a WebSocket carries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Whole lines of JSON, as text.
    Watch { table: bool },
    /// The bytes of a response.
    Stream,
    /// The exec protocol, both ways.
    Exec,
}

pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

pub(super) fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

pub(super) async fn open(ui: &Arc<Ui>, mut parts: Parts, subresource: &str) -> Result<Response, Failure> {
    let known = |name: &str| match name {
        "kontiki.watch" => Some(("kontiki.watch", Kind::Watch { table: false })),
        "kontiki.watch.table" => Some(("kontiki.watch.table", Kind::Watch { table: true })),
        "kontiki.stream" => Some(("kontiki.stream", Kind::Stream)),
        "v5.channel.k8s.io" if matches!(subresource, "exec" | "attach") => Some(("v5.channel.k8s.io", Kind::Exec)),
        _ => None,
    };
    let (protocol, kind) =
        protocols(&parts.headers).find_map(known).ok_or_else(|| Failure::bad_request("unknown subprotocol"))?;
    let (Some(upgrade), Some(key)) =
        (parts.extensions.remove::<OnUpgrade>(), parts.headers.get(header::SEC_WEBSOCKET_KEY))
    else {
        return Err(Failure::bad_request("this is not a WebSocket handshake"));
    };
    let turn = ui.sockets.clone().try_acquire_owned();
    let turn = turn.map_err(|_| Failure::new(429, "TooManyRequests", "too many streams are open: close some tabs"))?;
    let accept = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), KEY_SUFFIX.as_bytes()].concat()));
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, accept)
        .header(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    let api = ui.api.clone();
    // It ends when either side closes.
    drop(tokio::spawn(FutureExt::boxed(async move {
        if let Ok(page) = upgrade.await {
            carry(&api, &parts, protocol, kind, TokioIo::new(page)).await;
        }
        drop(turn);
    })));
    response.body(Body::empty()).map_err(Failure::bad_request)
}

async fn carry(api: &Api, parts: &Parts, protocol: &'static str, kind: Kind, mut page: TokioIo<Upgraded>) {
    let target = parts.uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    let mut result = Ok(());
    if kind == Kind::Exec {
        let late = |_| Failure::unavailable("the master does not respond");
        match timeout(EXEC_TIMEOUT, exec(api, target, &parts.headers, protocol)).await.map_err(late).flatten() {
            Ok((mut master, choice)) => {
                tokio::select! {
                    _moved = tokio::io::copy_bidirectional(&mut page, &mut master) => {}
                    () = api.masters().lost(&choice) => {}
                }
                return;
            }
            Err(failure) => result = Err(failure),
        }
    }
    let limit = Some(64 * 1024);
    let config = WebSocketConfig::default().read_buffer_size(1024).max_message_size(limit).max_frame_size(limit);
    let mut socket = WebSocketStream::from_raw_socket(page, Role::Server, Some(config)).await;
    if result.is_ok() {
        result = relay(api, target, kind, &mut socket).await;
    }
    let finish = async {
        if let Err(failure) = result {
            socket.send(error_message(kind, &failure)).await?;
        }
        socket.close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })).await
    };
    if !matches!(timeout(CLOSE_TIMEOUT, finish).await, Ok(Ok(()))) {
        tracing::debug!("the page has closed the WebSocket first");
    }
    // Reading completes the closing handshake, whoever began it.
    timeout(CLOSE_TIMEOUT, async { while let Some(Ok(_)) = socket.next().await {} }).await.unwrap_or_default();
}

fn error_message(kind: Kind, failure: &Failure) -> Message {
    match kind {
        Kind::Watch { .. } => Message::text(format!("{}\n", json!({"type": "ERROR", "object": failure.status()}))),
        Kind::Stream => Message::text(failure.status().to_string()),
        Kind::Exec => Message::binary([&[ERROR_CHANNEL][..], failure.status().to_string().as_bytes()].concat()),
    }
}

/// A WebSocket to a master, whose frames can be copied, and which master that is.
async fn exec(
    api: &Api,
    target: &str,
    headers: &HeaderMap,
    protocol: &'static str,
) -> Result<(TokioIo<Upgraded>, Choice), Failure> {
    let master = api.masters().pick(Instant::now() + EXEC_TIMEOUT / 3).await.map_err(Failure::unavailable)?;
    let handshake = [header::CONNECTION, header::UPGRADE, header::SEC_WEBSOCKET_KEY, header::SEC_WEBSOCKET_VERSION];
    let mut headers = forward::keep(headers, &handshake);
    headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
    let mut connection = forward::connect(api, master.address).await.map_err(Failure::unavailable)?;
    let request = forward::get(api, target, headers).await.map_err(Failure::bad_request)?;
    let response = connection.send_request(request).await.map_err(Failure::unavailable)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(Failure::of(response).await);
    }
    Ok((TokioIo::new(hyper::upgrade::on(response).await.map_err(Failure::unavailable)?), master))
}

/// Sends the response to a GET, until it ends or the page closes the socket.
async fn relay(api: &Api, target: &str, kind: Kind, socket: &mut Socket) -> Result<(), Failure> {
    let (mut sink, mut source) = socket.split();
    let send = async {
        let accept = if kind == (Kind::Watch { table: true }) { TABLE } else { JSON };
        let mut pieces = api.open(target, accept).await?.into_body().into_data_stream().ready_chunks(PIECES_MAX);
        let (mut buffer, mut is_broken) = (BytesMut::new(), false);
        while !is_broken && let Some(arrived) = pieces.next().await {
            let seen = buffer.len();
            is_broken = arrived.iter().any(Result::is_err) || seen > EVENT_BYTES_MAX;
            arrived.iter().flatten().for_each(|piece| buffer.extend_from_slice(piece));
            if let Some(message) = take_message(kind, &mut buffer, seen)
                && sink.send(message).await.is_err()
            {
                break;
            }
        }
        // A watch that just ends is resumed by the page.
        match is_broken && kind == Kind::Stream {
            true => Err(Failure::new(502, "BadGateway", "the connection to the master or the node broke")),
            false => Ok(()),
        }
    };
    tokio::select! {
        result = send => result,
        () = async { while let Some(Ok(Message::Ping(_) | Message::Pong(_))) = source.next().await {} } => Ok(()),
    }
}

/// What can be sent of the buffer, whose first `seen` bytes hold no complete line.
fn take_message(kind: Kind, buffer: &mut BytesMut, seen: usize) -> Option<Message> {
    if kind == Kind::Stream {
        return (!buffer.is_empty()).then(|| Message::binary(Bytes::from(buffer.split())));
    }
    let end = seen + buffer[seen..].iter().rposition(|byte| *byte == b'\n')? + 1;
    Some(Message::text(String::from_utf8_lossy(&buffer.split_to(end)).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_sends_only_whole_events() {
        let (watch, mut buffer) = (Kind::Watch { table: false }, BytesMut::from("{\"a\""));
        assert_eq!(take_message(watch, &mut buffer, 0), None);
        buffer.extend_from_slice(b":1}\n{}\n{\"b");
        assert_eq!(take_message(watch, &mut buffer, 4), Some(Message::text("{\"a\":1}\n{}\n")));
        assert_eq!(take_message(Kind::Stream, &mut buffer, 0), Some(Message::binary(b"{\"b".to_vec())));
    }
}
