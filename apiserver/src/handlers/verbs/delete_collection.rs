//! DELETE of a collection: deletes each selected object separately.

use api::{status::Reason, stored::StoredObject};
use axum::{body::Body, response::Response};
use futures_util::future::try_join_all;
use http::StatusCode;

use super::delete;
use crate::{
    error::Result,
    registry::storage::read::Selection,
    request::options::{DeleteOptions, ListOptions},
    response::{
        encode::{self, Show},
        headers::{respond, sized},
    },
    rest::call::Call,
};

const AT_ONCE: usize = 8;

pub(super) async fn delete_collection(call: &Call, body: Body) -> Result<Response> {
    let list = ListOptions::parse(call.query(), false)?;
    let options = delete::options(call, body).await?;
    let selection = Selection::parse(&call.resource, &list)?;
    call.check_list_revision(&list).await?;
    let page = call.page(&list, &selection).await?;
    for some in page.objects.chunks(AT_ONCE) {
        try_join_all(some.iter().map(|object| one(call, object, &options))).await?;
    }
    let size = page.bytes();
    let (body, _) = encode::list(&call.resource, page, call.encoding, Show::default(), false).await?;
    Ok(sized(respond(StatusCode::OK, call.encoding, body), size))
}

async fn one(call: &Call, object: &StoredObject, options: &DeleteOptions) -> Result<()> {
    match delete::one(call.member(object)?, options).await {
        // Somebody else deleted it meanwhile.
        Err(error) if error.0.reason == Some(Reason::NotFound) => Ok(()),
        deleted => deleted.map(drop),
    }
}
