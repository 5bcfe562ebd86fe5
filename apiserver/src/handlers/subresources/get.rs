//! GET of a subresource that returns the whole object.

use axum::response::Response;
use http::StatusCode;

use crate::{error::Result, request::options::parse_revision, rest::context::RequestContext};

pub(super) async fn get(context: &RequestContext) -> Result<Response> {
    // The latest state is as new as any valid version asks for.
    parse_revision(context.query().text("resourceVersion"))?;
    let mut live = context.target().latest().await?;
    live.object.set_resource_version(live.revision);
    Ok(context.answer(StatusCode::OK, live.object))
}
