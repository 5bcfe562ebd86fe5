//! The API verbs, one file each. They describe a change to the [`crate::pipeline`], and never name a kind.

use std::sync::Arc;

use api::status::Status;
use apimachinery::view::{View as _, meta::v1::ObjectMeta};
use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{Method, StatusCode};

use crate::{
    access::authorization::{authorized::Authorized, node::view},
    discovery::version,
    discovery::{self, openapi},
    error::Result,
    handlers::{component_statuses, health, reviews, subresources},
    request::{
        body::{self, Expected},
        options::{FieldValidation, WriteOptions},
    },
    response::headers::with_type,
    rest::{context::RequestContext, heartbeat},
    server::Server,
};

mod create;
pub(crate) mod delete;
mod delete_collection;
mod get;
pub(crate) mod history;
mod list;
pub(crate) mod patch;
mod stale;
pub(crate) mod update;
mod watch;

/// Serves a request for a resource. Verbs are boxed: else every request would be as large as the largest, and is copied by each layer.
pub(crate) async fn serve(context: &RequestContext, body: Body) -> Result<Response> {
    let kind = context.resource.kind;
    // It is authorized as a get, and only whom a proxy leads to may answer it.
    let is_head = context.method() == Method::HEAD && context.info().subresource() != "proxy";
    // A path with the prefix `/watch/` is authorized as a watch, whatever the method.
    if is_head || context.verb() == "watch" && context.method() != Method::GET {
        return Err(Status::method_not_allowed().into());
    }
    if let Some(subresource) = context.subresource {
        // OPTIONS has no verb, so only a rule for all verbs has authorized it.
        let is_proxied = subresource.name == "proxy" && context.method() == Method::OPTIONS;
        if !subresource.verbs.contains(&context.verb()) && !is_proxied {
            return Err(Status::method_not_allowed().into());
        }
        return Box::pin(subresources::serve(context, subresource, body)).await;
    }
    let on_object = context.verb() == "create" && !context.name().is_empty();
    // A custom resource lacks a verb only while its CRD is deleted, and the write says so.
    if on_object || kind.custom.is_none() && !kind.verbs.contains(&context.verb()) {
        return Err(Status::method_not_allowed().into());
    }
    if heartbeat::needs_stored(context) {
        Box::pin(heartbeat::store_for(context)).await;
    }
    match context.verb() {
        "create" if !kind.stored => Box::pin(reviews::create(context, body)).await,
        "get" if !kind.stored => component_statuses::get(context),
        "list" if !kind.stored => Box::pin(component_statuses::list(context)).await,
        "create" => Box::pin(create::create(context, body)).await,
        "get" if history::is_requested(context) => Box::pin(history::history(context)).await,
        "get" => get::get(context).await,
        "list" if context.is_view() => view::list(Box::pin(list::list(context)).await?, context).await,
        "list" => Box::pin(list::list(context)).await,
        "watch" => Box::pin(watch::watch(context)).await,
        "update" => Box::pin(update::update(context, body)).await,
        "patch" => Box::pin(patch::patch(context, body)).await,
        "delete" => Box::pin(delete::delete(context, body)).await,
        "deletecollection" => Box::pin(delete_collection::delete_collection(context, body)).await,
        _ => Err(Status::method_not_allowed().into()),
    }
}

/// Serves a path that is no resource.
pub(crate) fn path(server: &Arc<Server>, request: &Authorized) -> Response {
    let info = request.info();
    if !matches!(info.verb(), "get" | "head") {
        return crate::error::Error::from(Status::method_not_allowed()).into_response();
    }
    let catalog = server.custom.catalog();
    let answer = health::path(server, info, request.headers())
        .or_else(|| version::path(info))
        .or_else(|| discovery::path(&catalog, server.config.advertised(), info, request.headers()))
        .or_else(|| openapi::path(&catalog, info, request.headers()));
    answer.unwrap_or_else(page_not_found)
}

/// What a path gets that nobody serves.
pub(crate) fn page_not_found() -> Response {
    with_type(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n")
}

/// Reads and decodes a body of the resource's own kind, and passes on what was tolerated.
pub(crate) async fn decode(
    context: &RequestContext,
    body: Body,
    options: &WriteOptions,
) -> Result<apimachinery::Object> {
    let kind = context.resource.kind;
    let expected = Expected::of(kind);
    decode_as(context, body, &expected, options.field_validation).await
}

/// Reads and decodes a body of another kind.
pub(crate) async fn decode_as(
    context: &RequestContext,
    body: Body,
    expected: &Expected<'_>,
    validation: FieldValidation,
) -> Result<apimachinery::Object> {
    let bytes = body::read(body).await?;
    let (object, problems) = body::decode(&bytes, context.headers(), expected, validation)?;
    problems.into_iter().for_each(|problem| context.warn(problem));
    Ok(object)
}

/// A body names the object that the URL names: one without a name was hardly meant to take an object's place.
pub(crate) fn check_name(context: &RequestContext, object: &apimachinery::Object) -> Result<()> {
    let own = object.name();
    let url = context.name();
    if own == url {
        return Ok(());
    }
    let message = match own {
        "" => format!("the name of the object ({url} based on URL) was undeterminable: name must be provided"),
        own => format!("the name of the object ({own}) does not match the name on the URL ({url})"),
    };
    Err(Status::bad_request(message).into())
}

/// A body's namespace must be the URL's, and is if it has none. Where there are no namespaces it means nothing.
pub(crate) fn check_namespace(context: &RequestContext, object: &mut apimachinery::Object) -> Result<()> {
    if !context.resource.kind.is_namespaced() {
        ObjectMeta::edit(object.metadata_mut()).namespace().unset();
        return Ok(());
    }
    if object.namespace().is_empty() {
        ObjectMeta::edit(object.metadata_mut()).namespace().set(context.namespace());
    }
    if object.namespace() == context.namespace() {
        return Ok(());
    }
    let message = "the namespace of the provided object does not match the namespace sent on the request";
    Err(Status::bad_request(message).into())
}
