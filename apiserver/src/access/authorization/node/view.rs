//! Views: lists and watches of objects that an agent may not read, narrowed to the fields that its network needs.
//!
//! An agent names a view in the header `Kontiki-View`. That is no credential: the views are open to every node.

use api::status::Status;
use apimachinery::codec::json;
use axum::response::Response;
use http::{HeaderMap, header};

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
        "nodes" => has("kontiki-view", "routes"),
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

/// What a watch of a view selects and shows.
pub(crate) fn selection(request: &Authorized) -> Option<Selection> {
    request.is_view().then(|| Selection::narrowed(narrowed(request)))
}

fn narrowed(request: &Authorized) -> Narrowed {
    match request.info().resource() {
        "nodes" => Narrowed { own: request.user().node_name().unwrap_or_default().into(), narrow: routes_view::narrow },
        _ => Narrowed { own: "".into(), narrow: |object, _| policy_view::narrow(object) },
    }
}

/// Narrows a list to the view of this agent.
pub(crate) async fn list(response: Response, request: &Authorized) -> Result<Response> {
    let (mut parts, body) = response.into_parts();
    let whole = axum::body::to_bytes(body, usize::MAX).await.map_err(Status::internal)?;
    let shown = narrow_list(&whole, &narrowed(request)).map_err(Status::internal)?;
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(Response::from_parts(parts, shown.into()))
}

fn narrow_list(list: &[u8], narrowed: &Narrowed) -> serde_json::Result<String> {
    let [kind, api_version, metadata, items] = json::members(list, ["kind", "apiVersion", "metadata", "items"])?;
    let narrow = |object: &str| (narrowed.narrow)(object.as_bytes(), &narrowed.own);
    let shown: Vec<String> = json::elements(items)?.into_iter().map(narrow).collect::<serde_json::Result<_>>()?;

    let items = shown.join(",");
    Ok(format!(r#"{{"kind":{kind},"apiVersion":{api_version},"metadata":{metadata},"items":[{items}]}}"#))
}
