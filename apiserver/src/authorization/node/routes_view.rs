//! The routes view: what an agent learns of other Nodes, which it may not read.
//!
//! The pod network needs each node's pod CIDRs and internal addresses. An agent that lists or watches Nodes with the header
//! `Kontiki-View: routes` gets its own Node whole, and only those fields of the others. Agents of the first release send no such
//! header, and get the view by their User-Agent. Neither is a credential: the view is open to every node.

use api::status::Status;
use axum::{body::Body, response::Response};
use futures_util::StreamExt;
use http::{header, request::Parts};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    error::Result,
    request::{
        info::{RequestInfo, query_pairs},
        user::UserInfo,
    },
};

/// Whether this is an agent's request for the view. It is plain JSON, and has no selector, which could probe the hidden fields.
pub(crate) fn is_requested(user: &UserInfo, info: &RequestInfo, parts: &Parts) -> bool {
    let headers = &parts.headers;
    let has = |name: &str, value: &str| headers.get(name).is_some_and(|own| own == value);
    info.resource == "nodes"
        && matches!(info.verb, "list" | "watch")
        && [&info.group, &info.namespace, &info.name, &info.subresource].iter().all(|part| part.is_empty())
        && user.node_name().is_some_and(|node| !node.is_empty())
        && (has("kontiki-view", "routes") || has("user-agent", "kontiki-agent"))
        && headers.get_all(header::ACCEPT).iter().all(|accept| accept == "application/json" || accept == "*/*")
        && headers.get_all(header::ACCEPT_ENCODING).iter().all(|encoding| encoding == "identity")
        && !headers.contains_key(header::UPGRADE)
        && query_pairs(parts.uri.query().unwrap_or_default()).all(|(key, _)| !key.ends_with("Selector"))
}

/// Narrows a list of Nodes to the view of this agent.
pub(crate) async fn list(response: Response, user: &UserInfo) -> Result<Response> {
    let (mut parts, body) = response.into_parts();
    let json = axum::body::to_bytes(body, usize::MAX).await.map_err(Status::internal)?;
    let narrowed = narrow_list(&json, user.node_name().unwrap_or_default()).map_err(Status::internal)?;
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(Response::from_parts(parts, narrowed.into()))
}

/// Narrows a watch of Nodes, each piece of which holds whole events. A piece that cannot be read ends it.
pub(crate) fn watch(response: Response, user: &UserInfo) -> Response {
    let own = user.node_name().unwrap_or_default().to_owned();
    let narrow = move |piece: std::result::Result<bytes::Bytes, axum::Error>| {
        narrow_events(&piece?, &own).map_err(axum::Error::new)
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

/// All that is shown of another Node.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Peer {
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_version: Option<String>,
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: PeerStatus,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    resource_version: String,
}

#[derive(Default, Deserialize, Serialize)]
struct Spec {
    #[serde(rename = "podCIDR", skip_serializing_if = "Option::is_none")]
    pod_cidr: Option<String>,
    #[serde(rename = "podCIDRs", skip_serializing_if = "Option::is_none")]
    pod_cidrs: Option<Vec<String>>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct PeerStatus {
    addresses: Vec<Address>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Address {
    r#type: String,
    address: String,
}

fn narrow_list(json: &[u8], own: &str) -> serde_json::Result<Vec<u8>> {
    let mut list: List = serde_json::from_slice(json)?;
    list.items.iter_mut().try_for_each(|node| narrow(node, own))?;
    serde_json::to_vec(&list)
}

fn narrow_events(piece: &[u8], own: &str) -> serde_json::Result<Vec<u8>> {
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

fn narrow(node: &mut Box<RawValue>, own: &str) -> serde_json::Result<()> {
    let mut peer: Peer = serde_json::from_str(node.get())?;
    if peer.metadata.name != own {
        peer.status.addresses.retain(|address| address.r#type == "InternalIP");
        *node = to_raw_value(&peer)?;
    }
    Ok(())
}
