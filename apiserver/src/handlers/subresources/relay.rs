//! Relays a backend's response, either a body or a protocol upgrade.

use std::time::Duration;

use api::status::Status;
use axum::{body::Body, response::Response};
use futures_util::FutureExt;
use http::{StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::{
    body::Incoming,
    upgrade::{OnUpgrade, Upgraded},
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use crate::{
    access::authorization::authorized::Authorized, error::Result, request::upgrade, rest::context::RequestContext,
    server::Server,
};

/// Headers that concern one connection only.
pub(crate) const HOP_BY_HOP: [&str; 7] =
    ["connection", "keep-alive", "proxy-authenticate", "proxy-connection", "te", "transfer-encoding", "upgrade"];
/// How long one direction may go on once the other has ended.
const LINGER: Duration = Duration::from_secs(10);
const BUFFER: usize = 32 * 1024;
/// How much of a refusal is told to the client.
const MESSAGE: usize = 64 * 1024;

/// Passes the answer on. If the other side has changed the protocol, both connections become one.
pub(super) fn answer(context: &RequestContext, answer: http::Response<Incoming>) -> Result<Response> {
    answer_to(&context.server, context, answer)
}

/// The same for a request that is not for one of this server's resources.
pub(crate) fn answer_to(server: &Server, request: &Authorized, answer: http::Response<Incoming>) -> Result<Response> {
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        if upgrade::is_upgrade(request.headers()) {
            refuse_redirect(&answer)?;
        }
        let mut answer = answer.map(Body::new);
        for name in HOP_BY_HOP {
            answer.headers_mut().remove(name);
        }
        return Ok(answer);
    }
    // HTTP/2 has no such change, nor has a call within this process.
    let client = request.extensions().get::<OnUpgrade>().cloned();
    let client = client.ok_or_else(|| Status::bad_request("Upgrade request required"))?;
    let mut switched = Response::new(Body::empty());
    *switched.status_mut() = answer.status();
    *switched.headers_mut() = answer.headers().clone();
    let (node, shutdown) = (hyper::upgrade::on(answer), server.shutdown.clone());
    server.tasks.spawn(FutureExt::boxed(async move {
        tokio::select! {
            () = tie(client, node) => {}
            () = shutdown.cancelled() => {}
        }
    }));
    Ok(switched)
}

/// The client would follow a redirect with its credentials, to another pod or another server.
pub(crate) fn refuse_redirect(answer: &http::Response<Incoming>) -> Result<()> {
    if !answer.status().is_redirection() || !answer.headers().contains_key(header::LOCATION) {
        return Ok(());
    }
    let mut status = Status::unknown("the backend attempted to redirect this request, which is not permitted");
    status.code = 502;
    Err(status.into())
}

/// A refusal in the other side's own words.
pub(super) async fn text(answer: http::Response<Incoming>) -> String {
    let body = Limited::new(answer.into_body(), MESSAGE).collect().await;
    body.map_or_default(|body| String::from_utf8_lossy(&body.to_bytes()).trim().to_owned())
}

async fn tie(client: OnUpgrade, node: OnUpgrade) {
    match tokio::try_join!(client, node) {
        Ok((client, node)) => relay(client, node).await,
        Err(error) => tracing::debug!(%error, "a connection closed before its protocol upgrade"),
    }
}

async fn relay(client: Upgraded, node: Upgraded) {
    let (from_client, to_client) = tokio::io::split(TokioIo::new(client));
    let (from_node, to_node) = tokio::io::split(TokioIo::new(node));
    let (inwards, outwards) = (copy(from_client, to_node), copy(from_node, to_client));
    tokio::pin!(inwards, outwards);
    // The one who hears of the end has a moment for a last word, which may be the outcome of it all.
    tokio::select! {
        () = &mut inwards => drop(timeout(LINGER, outwards).await),
        () = &mut outwards => drop(timeout(LINGER, inwards).await),
    }
}

/// Moves bytes until one side is gone, and passes its end on.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let mut buffer = vec![0; BUFFER];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if to.write_all(&buffer[..count]).await.is_err() || to.flush().await.is_err() {
            break;
        }
    }
    // Gone already, perhaps.
    to.shutdown().await.ok();
}
