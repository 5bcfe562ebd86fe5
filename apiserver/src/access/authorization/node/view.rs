//! Views: lists and watches of objects that an agent may not read, narrowed to the fields that its network needs.
//!
//! An agent names a view in the header `Kontiki-View`. That is no credential: the views are open to every node.

use api::status::Status;
use axum::{body::Body, response::Response};
use futures_util::StreamExt;
use http::{HeaderMap, header};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{policy_view, routes_view};
use crate::{
    access::authorization::authorized::Authorized,
    error::Result,
    registry::storage::read::{Narrowed, Selection},
    request::{info::RequestInfo, user::UserInfo},
};

/// Whether this is an agent's request for a view. It is plain JSON, and has no selector, which could probe the hidden fields.
pub(crate) fn is_requested(user: &UserInfo, info: &RequestInfo, headers: &HeaderMap) -> bool {
    let has = |name: &str, value: &str| headers.get(name).is_some_and(|own| own == value);
    let is_named = || match info.resource() {
        "nodes" => has("kontiki-view", "routes") || has("user-agent", "kontiki-agent"),
        "pods" | "namespaces" => has("kontiki-view", "policy"),
        _ => false,
    };
    matches!(info.verb(), "list" | "watch")
        && [info.group(), info.namespace(), info.name(), info.subresource()].iter().all(|part| part.is_empty())
        && user.node_name().is_some_and(|node| !node.is_empty())
        && is_named()
        && headers.get_all(header::ACCEPT).iter().all(|accept| accept == "application/json" || accept == "*/*")
        && headers.get_all(header::ACCEPT_ENCODING).iter().all(|encoding| encoding == "identity")
        && !headers.contains_key(header::UPGRADE)
        && info.query().pairs().all(|(key, _)| !key.ends_with("Selector"))
}

/// What a watch of the routes view selects. Without it, each status that a node posts would be sent to all nodes.
pub(crate) fn selection(request: &Authorized) -> Option<Selection> {
    let own = request.user().node_name().filter(|_| request.is_view() && request.info().resource() == "nodes")?;
    Some(Selection::narrowed(Narrowed { own: own.into(), look_alike: routes_view::look_alike }))
}

/// Narrows one object for the agent of this name.
type Narrow = fn(&mut Box<RawValue>, &str) -> serde_json::Result<()>;

fn narrowing(info: &RequestInfo) -> Narrow {
    if info.resource() == "nodes" {
        return routes_view::narrow;
    }
    |object, _| policy_view::narrow(object)
}

/// Narrows a list to the view of this agent.
pub(crate) async fn list(response: Response, user: &UserInfo, info: &RequestInfo) -> Result<Response> {
    let (mut parts, body) = response.into_parts();
    let json = axum::body::to_bytes(body, usize::MAX).await.map_err(Status::internal)?;
    let narrowed =
        narrow_list(&json, user.node_name().unwrap_or_default(), narrowing(info)).map_err(Status::internal)?;
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(Response::from_parts(parts, narrowed.into()))
}

/// Narrows a watch, each piece of which holds whole events. A piece that cannot be read ends it.
pub(crate) fn watch(response: Response, user: &UserInfo, info: &RequestInfo) -> Response {
    let own = user.node_name().unwrap_or_default().to_owned();
    let narrowing = narrowing(info);
    let narrow = move |piece: std::result::Result<bytes::Bytes, axum::Error>| {
        narrow_events(&piece?, &own, narrowing).map_err(axum::Error::new)
    };
    response.map(|body| Body::from_stream(body.into_data_stream().map(narrow)))
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct List {
    kind: String,
    api_version: String,
    metadata: Box<RawValue>,
    items: Vec<Box<RawValue>>,
}

#[derive(Deserialize, Serialize)]
struct Event {
    r#type: String,
    object: Box<RawValue>,
}

fn narrow_list(json: &[u8], own: &str, narrow: Narrow) -> serde_json::Result<Vec<u8>> {
    let mut list: List = serde_json::from_slice(json)?;
    list.items.iter_mut().try_for_each(|object| narrow(object, own))?;
    serde_json::to_vec(&list)
}

fn narrow_events(piece: &[u8], own: &str, narrow: Narrow) -> serde_json::Result<Vec<u8>> {
    let mut lines = Vec::new();
    for event in serde_json::Deserializer::from_slice(piece).into_iter() {
        let mut event: Event = event?;
        if !matches!(event.r#type.as_str(), "BOOKMARK" | "ERROR") {
            narrow(&mut event.object, own)?;
        }
        serde_json::to_writer(&mut lines, &event)?;
        lines.push(b'\n');
    }
    Ok(lines)
}
