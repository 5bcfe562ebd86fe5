//! The result of a master's own routes. A failure becomes a `Status`, as in the Kubernetes API.

use std::fmt::Display;

use api::status::{Reason, Status};
use axum::{
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};

pub(crate) type Reply = Result<Response, Failure>;

pub(crate) struct Failure(Box<Status>);

impl Failure {
    pub(crate) fn new(reason: Reason, error: impl Display) -> Self {
        Self(Box::new(Status::failure(reason, format!("{error:#}"))))
    }

    pub(crate) fn bad_request(error: impl Display) -> Self {
        Self::new(Reason::BadRequest, error)
    }
}

impl From<Box<Status>> for Failure {
    fn from(status: Box<Status>) -> Self {
        Self(status)
    }
}

/// Any other error is a 503, so that the client tries again or asks another master.
impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self(Box::new(Status::unavailable(format!("{error:#}"))))
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let code = StatusCode::from_u16(self.0.http_code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (code, [(header::CONTENT_TYPE, "application/json")], self.0.to_json()).into_response()
    }
}
