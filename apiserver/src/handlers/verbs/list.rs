//! GET of a collection.

use axum::response::Response;
use http::StatusCode;

use super::stale::{self, Freshness};
use crate::{
    error::Result,
    registry::storage::read::Selection,
    request::{negotiation, options::ListOptions},
    response::{
        encode::{self, Raw, Show},
        headers::{self, respond},
    },
    rest::context::RequestContext,
};

pub(super) async fn list(context: &RequestContext) -> Result<Response> {
    stale::or_local(context, |freshness| read(context, freshness)).await
}

async fn read(context: &RequestContext, freshness: Freshness) -> Result<Response> {
    let mut options = ListOptions::parse(context.query(), false)?;
    if freshness == Freshness::Local && options.resource_version.is_empty() {
        "0".clone_into(&mut options.resource_version);
    }
    let show = Show::parse(&options.include_object, context.encoding)?;
    let selection = Selection::parse(&context.resource, &options)?;
    context.check_list_revision(&options).await?;
    let storage = &context.server.storage;
    let resource = &context.resource;
    let gzip = negotiation::accepts_gzip(context.headers());
    let size;
    let (body, compressed) =
        if selection.is_everything() && !resource.encrypted && encode::is_copied(resource, context.encoding) {
            let rows = storage.rows(resource, context.namespace(), &options).await?;
            size = rows.rows.iter().map(|row| row.value.len()).sum();
            let raw = |row: &store::mvccpb::KeyValue| Raw::of(&row.value, row.mod_revision);
            match rows.rows.iter().map(raw).collect::<Option<Vec<_>>>() {
                Some(items) => encode::copied(resource, &rows.about, items, context.encoding, gzip).await?,
                None => encode::list(resource, storage.read(resource, rows)?, context.encoding, show, gzip).await?,
            }
        } else {
            let page = context.page(&options, &selection).await?;
            size = page.bytes();
            encode::list(resource, page, context.encoding, show, gzip).await?
        };
    let response = headers::sized(respond(StatusCode::OK, context.encoding, body), size);
    Ok(if compressed { headers::compressed(response) } else { response })
}
