//! PUT: replaces an object or its subresource.

use api::status::Status;
use apimachinery::{
    Object,
    validation::{Errors, Path, Value},
};
use axum::{body::Body, response::Response};
use http::StatusCode;

use super::{check_name, check_namespace, decode};
use crate::{
    error::Result,
    request::options::{WriteOptions, parse_revision},
    rest::{
        context::{Live, RequestContext},
        write::{Draft, Presence, write},
    },
};

pub(crate) async fn update(context: &RequestContext, body: Body) -> Result<Response> {
    let options = WriteOptions::parse(context.query(), "UpdateOptions")?;
    let mut object = decode(context, body, &options).await?;
    check_namespace(context, &mut object)?;
    check_name(context, &object)?;
    context.resource.kind.default(&mut object);
    let revision = parse_revision(object.resource_version())?.filter(|revision| *revision > 0);
    let draft = |live: Option<&Live>| {
        check_identity(context, &object, live)?;
        if live.is_some() {
            check_revision(context, revision)?;
        }
        Ok(Draft { object: object.clone(), owned: false, revision })
    };
    let may_create = context.resource.kind.create_on_update && context.subresource.is_none();
    let presence = if may_create { Presence::Either } else { Presence::Present };
    let written = write(context.target(), presence, &options, &draft).await?;
    let code = if written.created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(context.answer_written(code, written))
}

/// A body with a UID is meant for that very object: it neither changes another one, nor creates one.
pub(crate) fn check_identity(context: &RequestContext, object: &Object, live: Option<&Live>) -> Result<()> {
    let own = object.uid();
    let actual = live.map_or("", |live| live.object.uid());
    if own.is_empty() || own == actual {
        return Ok(());
    }
    let why = format!("Precondition failed: UID in precondition: {own}, UID in object meta: {actual}");
    Err(Status::conflict(context.resource.kind.resource(), context.name(), &why).into())
}

/// Some kinds can only be updated from a known revision.
pub(super) fn check_revision(context: &RequestContext, revision: Option<i64>) -> Result<()> {
    if revision.is_some() || context.resource.kind.unconditional_update {
        return Ok(());
    }

    let mut errors = Errors::default();
    let path = Path::METADATA;
    errors.invalid(&path.field("resourceVersion"), Value::text("0x0"), "must be specified for an update");
    Err(Status::invalid(context.resource.kind.grouped_kind(), context.name(), &errors).into())
}
