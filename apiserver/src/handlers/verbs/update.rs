//! PUT: replaces an object or its subresource.

use api::{
    Object,
    status::Status,
    validation::{Errors, Path, Value},
};
use axum::{body::Body, response::Response};
use http::StatusCode;

use super::{check_name, check_namespace, decode};
use crate::{
    error::Result,
    request::options::{WriteOptions, parse_revision},
    rest::{
        call::{Call, Live},
        write::{Draft, Presence, write},
    },
};

pub(crate) async fn update(call: &Call, body: Body) -> Result<Response> {
    let options = WriteOptions::parse(call.query(), "UpdateOptions")?;
    let mut object = decode(call, body, &options).await?;
    check_namespace(call, &mut object)?;
    check_name(call, &object)?;
    call.resource.kind.default(&mut object);
    let revision = parse_revision(object.resource_version())?.filter(|revision| *revision > 0);
    let draft = |live: Option<&Live>| {
        check_identity(call, &object, live)?;
        if live.is_some() {
            check_revision(call, revision)?;
        }
        Ok(Draft { object: object.clone(), owned: false, revision })
    };
    let may_create = call.resource.kind.create_on_update && call.subresource.is_none();
    let presence = if may_create { Presence::Either } else { Presence::Present };
    let written = write(call.target(), presence, &options, &draft).await?;
    let code = if written.created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(call.answer_written(code, written))
}

/// A body with a UID is meant for that very object: it neither changes another one, nor creates one.
pub(crate) fn check_identity(call: &Call, object: &Object, live: Option<&Live>) -> Result<()> {
    let own = object.uid();
    let actual = live.map_or("", |live| live.object.uid());
    if own.is_empty() || own == actual {
        return Ok(());
    }
    let why = format!("Precondition failed: UID in precondition: {own}, UID in object meta: {actual}");
    Err(Status::conflict(call.resource.kind.resource(), call.name(), &why).into())
}

/// Some kinds can only be updated from a known revision.
pub(super) fn check_revision(call: &Call, revision: Option<i64>) -> Result<()> {
    if revision.is_some() || call.resource.kind.unconditional_update {
        return Ok(());
    }

    let mut errors = Errors::default();
    let path = Path::Root.field("metadata");
    errors.invalid(&path.field("resourceVersion"), Value::text("0x0"), "must be specified for an update");
    Err(Status::invalid(call.resource.kind.grouped_kind(), call.name(), &errors).into())
}
