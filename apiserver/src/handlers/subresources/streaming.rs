//! `exec`, `attach` and `portforward`: splices the client's connection to the agent's.
//!
//! Nothing is translated, because the agent supports every client protocol. The API server only authorizes the request,
//! finds the container's node and copies bytes.

use api::status::Status;
use apimachinery::{
    Object, percent,
    view::{View as _, core::v1::Pod},
};
use axum::{body::Body, response::Response};
use http::{HeaderMap, Request, header};

use super::{
    agent::{self, Agent},
    relay,
};
use crate::{error::Result, request::upgrade, rest::context::RequestContext};

/// Names of the API's parameters and of the agent's.
const STREAMS: [(&str, &str); 4] = [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];
/// What an agent has to know of the client's request.
const FORWARDED: [&str; 6] = [
    "connection",
    "upgrade",
    "sec-websocket-key",
    "sec-websocket-version",
    "sec-websocket-protocol",
    "x-stream-protocol-version",
];

/// Runs a program in a container, or attaches to its own.
pub(super) async fn command(context: &RequestContext, what: &str) -> Result<Response> {
    let pod = begin(context).await?;
    let container = agent::container(context, &pod)?;
    let words = context.query().all("command").map(|word| format!("command={}", percent::encode(word)));
    let streams = STREAMS.iter().filter(|(own, _)| context.query().is_true(own)).map(|(_, name)| format!("{name}=1"));
    let query: Vec<String> = words.chain(streams).collect();
    let namespace = context.namespace();
    let name = pod.name();
    connect(context, &pod, &format!("/{what}/{namespace}/{name}/{container}?{}", query.join("&"))).await
}

/// Opens connections to ports of a pod.
pub(super) async fn port_forward(context: &RequestContext) -> Result<Response> {
    let pod = begin(context).await?;
    let ports: Vec<String> =
        context.query().all("ports").map(|port| format!("port={}", percent::encode(port))).collect();
    let namespace = context.namespace();
    let name = pod.name();
    connect(context, &pod, &format!("/portForward/{namespace}/{name}?{}", ports.join("&"))).await
}

/// Whoever may only look must not act, though a WebSocket begins with a GET.
async fn begin(context: &RequestContext) -> Result<Object> {
    if context.verb() == "get" {
        context.authorize_also("create").await?;
    }
    Ok(context.target().latest().await?.object)
}

async fn connect(context: &RequestContext, pod: &Object, uri: &str) -> Result<Response> {
    let node = Pod::of(pod).spec().node_name();
    if node.is_empty() {
        return Err(Status::bad_request(format!("pod {} does not have a host assigned", pod.name())).into());
    }
    let headers = context.headers();
    if !upgrade::is_upgrade(headers) {
        return Err(Status::bad_request("Upgrade request required").into());
    }
    let request = Request::builder().method(context.method()).uri(uri).header(header::HOST, node);
    let mut request = request.body(Body::empty()).map_err(|error| Status::bad_request(error.to_string()))?;
    *request.headers_mut() = forwarded(headers, request.headers());
    let answer = Agent::of(context, node)?.ask(request).await?;
    relay::answer(context, answer)
}

fn forwarded(from: &HeaderMap, own: &HeaderMap) -> HeaderMap {
    let mut headers = own.clone();
    for (name, value) in from.iter().filter(|(name, _)| FORWARDED.contains(&name.as_str())) {
        headers.append(name, value.clone());
    }
    headers
}
