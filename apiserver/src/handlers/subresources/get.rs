//! GET of a subresource that returns the whole object.

use axum::response::Response;
use http::StatusCode;

use crate::{error::Result, rest::call::Call};

pub(super) async fn get(call: &Call) -> Result<Response> {
    let mut live = call.target().latest().await?;
    live.object.set_resource_version(live.revision);
    Ok(call.answer(StatusCode::OK, live.object))
}
