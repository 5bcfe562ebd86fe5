//! GET of one object.

use axum::response::Response;
use http::StatusCode;

use super::stale::{self, Freshness};
use crate::{
    error::Result,
    request::options::parse_revision,
    response::{
        encode::{self, Raw, Show},
        headers,
    },
    rest::call::Call,
};

pub(super) async fn get(call: &Call) -> Result<Response> {
    stale::or_local(call, |freshness| read(call, freshness)).await
}

async fn read(call: &Call, freshness: Freshness) -> Result<Response> {
    let show = Show::parse(call.query().text("includeObject"), call.encoding)?;
    let storage = &call.server.storage;
    let revision = parse_revision(call.query().text("resourceVersion"))?;
    let view = storage.view_at_least(revision.or((freshness == Freshness::Local).then_some(0))).await?;
    let resource = &call.resource;
    let row = view.get(call.target().key().as_bytes());
    let row = row.ok_or_else(|| call.not_found())?;
    let raw = Raw::of(&row.value, row.mod_revision).filter(|_| !resource.encrypted);
    let body = match raw.and_then(|raw| encode::copy(resource, &raw, call.encoding)) {
        Some(body) => body,
        None => {
            let stored = call.converted(storage.decode(resource, &row)?).await?;
            encode::one(resource, &stored, stored.revision(), call.encoding, show)?
        }
    };
    Ok(headers::whole(StatusCode::OK, call.encoding, body, call.headers()))
}
