//! GET of a subresource that returns the whole object.

use axum::response::Response;
use http::StatusCode;

use crate::{error::Result, request::options::parse_revision, rest::call::Call};

pub(super) async fn get(call: &Call) -> Result<Response> {
    // The latest state is as new as any valid version asks for.
    parse_revision(call.query().text("resourceVersion"))?;
    let mut live = call.target().latest().await?;
    live.object.set_resource_version(live.revision);
    Ok(call.answer(StatusCode::OK, live.object))
}
