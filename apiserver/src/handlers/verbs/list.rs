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
    rest::call::Call,
};

pub(super) async fn list(call: &Call) -> Result<Response> {
    stale::or_local(call, |freshness| read(call, freshness)).await
}

async fn read(call: &Call, freshness: Freshness) -> Result<Response> {
    let mut options = ListOptions::parse(call.query(), false)?;
    if freshness == Freshness::Local && options.resource_version.is_empty() {
        "0".clone_into(&mut options.resource_version);
    }
    let show = Show::parse(&options.include_object, call.encoding)?;
    let selection = Selection::parse(&call.resource, &options)?;
    call.check_list_revision(&options).await?;
    let (storage, resource) = (&call.server.storage, &call.resource);
    let gzip = negotiation::accepts_gzip(call.headers());
    let size;
    let (body, compressed) =
        if selection.is_everything() && !resource.encrypted && encode::is_copied(resource, call.encoding) {
            let rows = storage.rows(resource, call.namespace(), &options).await?;
            size = rows.rows.iter().map(|row| row.value.len()).sum();
            let raw = |row: &store::mvccpb::KeyValue| Raw::of(&row.value, row.mod_revision);
            match rows.rows.iter().map(raw).collect::<Option<Vec<_>>>() {
                Some(items) => encode::copied(resource, &rows.about, items, call.encoding, gzip).await?,
                None => encode::list(resource, storage.read(resource, rows)?, call.encoding, show, gzip).await?,
            }
        } else {
            let page = call.page(&options, &selection).await?;
            size = page.bytes();
            encode::list(resource, page, call.encoding, show, gzip).await?
        };
    let response = headers::sized(respond(StatusCode::OK, call.encoding, body), size);
    Ok(if compressed { headers::compressed(response) } else { response })
}
