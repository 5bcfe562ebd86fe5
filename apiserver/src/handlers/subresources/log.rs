//! `log`: streams a container's log from its node agent.

use api::status::{Grouped, Reason, Status};
use apimachinery::{
    percent,
    validation::{Errors, Path},
    view::{View as _, core::v1::Pod},
};
use axum::{body::Body, response::Response};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, Request, StatusCode, header};
use hyper::body::Incoming;

use super::{
    agent::{self, Agent},
    relay,
};
use crate::{
    error::{Error, Result},
    handlers::websocket::{self, Kind},
    request::upgrade,
    response::headers::with_type,
    rest::context::RequestContext,
};

/// The WebSocket protocols of a log: its bytes in binary messages, or in text messages that are each in base64.
const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";
/// The parameters that the agent reads.
const AGENT_OPTIONS: [&str; 8] =
    ["follow", "previous", "sinceSeconds", "sinceTime", "tailLines", "limitBytes", "timestamps", "stream"];

pub(super) async fn get(context: &RequestContext) -> Result<Response> {
    check(context)?;
    let pod = context.target().latest().await?.object;
    let container = agent::container(context, &pod)?;
    let node = Pod::of(&pod).spec().node_name().to_owned();
    if node.is_empty() {
        return respond(context, Body::empty());
    }
    let given = AGENT_OPTIONS.into_iter().filter_map(|key| Some((key, context.query().get(key)?)));
    let query: Vec<String> = given.map(|(key, value)| format!("{key}={}", percent::encode(value))).collect();
    let namespace = context.namespace();
    let name = pod.name();
    let uri = format!("/containerLogs/{namespace}/{name}/{container}?{}", query.join("&"));
    let agent = Agent::of(context, &node)?;
    let request = Request::get(&uri).header(header::HOST, &node).body(Body::empty());
    let answer = agent.ask(request.map_err(|error| Status::bad_request(error.to_string()))?).await?;
    if answer.status() == StatusCode::OK {
        return respond(context, Body::new(answer.into_body()));
    }
    Err(refusal(answer).await)
}

/// Refuses options that leave nothing to show, or contradict each other. What is no number is the agent's to refuse.
fn check(context: &RequestContext) -> Result<()> {
    let mut errors = Errors::default();
    let said = |key| context.query().get(key).filter(|value| !value.is_empty());
    for (field, least, why) in [
        ("tailLines", 0, "must be greater than or equal to 0"),
        ("limitBytes", 1, "must be greater than 0"),
        ("sinceSeconds", 1, "must be greater than 0"),
    ] {
        if let Some(value) = said(field).and_then(|value| value.parse::<i64>().ok()).filter(|value| *value < least) {
            errors.invalid(&Path::Root.field(field), value, why);
        }
    }
    if said("sinceSeconds").is_some() && said("sinceTime").is_some() {
        errors.forbidden(&Path::Root.field("[]"), "at most one of `sinceTime` or `sinceSeconds` may be specified");
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(Grouped::new("", "PodLogOptions"), context.name(), &errors).into())
}

/// An agent's refusal, in the agent's words.
async fn refusal(answer: http::Response<Incoming>) -> Error {
    let reason = match answer.status() {
        StatusCode::BAD_REQUEST => Reason::BadRequest,
        StatusCode::NOT_FOUND => Reason::NotFound,
        StatusCode::FORBIDDEN => Reason::Forbidden,
        StatusCode::UNAUTHORIZED => Reason::Unauthorized,
        _ => Reason::InternalError,
    };
    Status::failure(reason, relay::text(answer).await).into()
}

/// The log as a response body, or over a WebSocket if the client asks for one.
fn respond(context: &RequestContext, log: Body) -> Result<Response> {
    let headers = context.headers();
    if !upgrade::is_websocket(headers) {
        return Ok(with_type(StatusCode::OK, "text/plain", log));
    }
    let protocol = upgrade::protocols(headers).find_map(|name| [BINARY, BASE64].into_iter().find(|own| *own == name));
    if protocol.is_none() && upgrade::protocols(headers).next().is_some() {
        return Err(Status::bad_request(format!("unsupported WebSocket protocol: use {BINARY} or {BASE64}")).into());
    }
    let pieces = stream::unfold(log.into_data_stream(), |mut log| async { Some((log.next().await?.ok()?, log)) });
    // As in Kubernetes, an empty message comes first and tells the client that the stream is open.
    let pieces = stream::iter([Bytes::new()]).chain(pieces);
    let mut response = match protocol {
        Some(BASE64) => websocket::answer(context, Kind::Text, pieces.map(|piece| STANDARD.encode(piece).into()))?,
        _ => websocket::answer(context, Kind::Binary, pieces)?,
    };
    if let Some(protocol) = protocol {
        response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
    }
    Ok(response)
}
