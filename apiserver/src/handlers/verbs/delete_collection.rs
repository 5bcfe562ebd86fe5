//! DELETE of a collection: deletes each selected object separately.

use api::status::Reason;
use apimachinery::stored::StoredObject;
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
    rest::context::RequestContext,
};

const AT_ONCE: usize = 8;

pub(super) async fn delete_collection(context: &RequestContext, body: Body) -> Result<Response> {
    let list = ListOptions::parse(context.query(), false)?;
    let options = delete::options(context, body).await?;
    let selection = Selection::parse(&context.resource, &list)?;
    context.check_list_revision(&list).await?;
    let page = context.page(&list, &selection).await?;
    for some in page.objects.chunks(AT_ONCE) {
        try_join_all(some.iter().map(|object| one(context, object, &options))).await?;
    }
    let size = page.bytes();
    let (body, _) = encode::list(&context.resource, page, context.encoding, Show::default(), false).await?;
    Ok(sized(respond(StatusCode::OK, context.encoding, body), size))
}

async fn one(context: &RequestContext, object: &StoredObject, options: &DeleteOptions) -> Result<()> {
    match delete::one(context.member(object)?, options).await {
        // Somebody else deleted it meanwhile.
        Err(error) if error.0.reason == Some(Reason::NotFound) => Ok(()),
        deleted => deleted.map(drop),
    }
}
