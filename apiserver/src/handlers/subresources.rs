//! Subresources.

use api::{kind::Subresource, status::Status};
use apimachinery::Object;
use axum::{body::Body, response::Response};

use crate::{
    error::Result,
    handlers::verbs::{self, patch, update},
    request::{body::Expected, options::FieldValidation},
    rest::context::RequestContext,
};

mod agent;
mod binding;
mod eviction;
mod get;
mod log;
mod proxy;
pub(crate) mod relay;
mod scale;
mod streaming;
mod token;

/// Serves a request for a part of an object.
pub(crate) async fn serve(context: &RequestContext, subresource: &'static Subresource, body: Body) -> Result<Response> {
    match (subresource.name, context.verb()) {
        ("scale", _) => scale::serve(context, body).await,
        ("log", "get") => log::get(context).await,
        ("binding", "create") => binding::create(context, body).await,
        ("eviction", "create") => eviction::create(context, body).await,
        ("token", "create") => token::create(context, body).await,
        ("exec" | "attach", _) => streaming::command(context, subresource.name).await,
        ("portforward", _) => streaming::port_forward(context).await,
        ("proxy", _) => proxy::serve(context, body).await,
        // The rest has the form of the object itself: which fields of it count is the kind's matter.
        (part, verb) if part == "status" || context.resource.kind.part(part).is_some() => match verb {
            "get" => get::get(context).await,
            "update" => update::update(context, body).await,
            "patch" => patch::patch(context, body).await,
            _ => Err(Status::method_not_allowed().into()),
        },
        _ => Err(Status::method_not_allowed().into()),
    }
}

/// Reads the body that is posted to a subresource, in the subresource's version or in `older`, unless that is empty.
async fn posted(context: &RequestContext, body: Body, older: &str) -> Result<Object> {
    let subresource = context.subresource.ok_or_else(Status::no_such_resource)?;
    let expected = Expected { older, ..expected(subresource)? };
    let mut object = verbs::decode_as(context, body, &expected, FieldValidation::Ignore).await?;
    verbs::check_namespace(context, &mut object)?;
    Ok(object)
}

/// What the body of a subresource with a kind of its own must be.
fn expected(subresource: &Subresource) -> Result<Expected<'_>> {
    let Subresource { group, version, kind, .. } = *subresource;
    let ty = apimachinery::schema::object_type(group, version, kind);
    let ty = ty.ok_or_else(|| Status::internal(format!("no type for {group}/{version} {kind}")))?;
    Ok(Expected { group, version, kind, ty, older: "", retired: &[], is_custom: false })
}
