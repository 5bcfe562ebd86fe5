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
    rest::context::RequestContext,
};

pub(super) async fn get(context: &RequestContext) -> Result<Response> {
    stale::or_local(context, |freshness| read(context, freshness)).await
}

async fn read(context: &RequestContext, freshness: Freshness) -> Result<Response> {
    let show = Show::parse(context.query().text("includeObject"), context.encoding)?;
    let storage = &context.server.storage;
    let revision = parse_revision(context.query().text("resourceVersion"))?;
    let view = storage.view_at_least(revision.or((freshness == Freshness::Local).then_some(0))).await?;
    let resource = &context.resource;
    let row = view.get(context.target().key().as_bytes());
    let row = row.ok_or_else(|| context.not_found())?;
    let raw = Raw::of(&row.value, row.mod_revision).filter(|_| !resource.encrypted);
    let body = match raw.and_then(|raw| encode::copy(resource, &raw, context.encoding)) {
        Some(body) => body,
        None => {
            let stored = context.converted(storage.decode(resource, &row)?).await?;
            encode::one(resource, &stored, stored.revision(), context.encoding, show)?
        }
    };
    Ok(headers::whole(StatusCode::OK, context.encoding, body, context.headers()))
}
