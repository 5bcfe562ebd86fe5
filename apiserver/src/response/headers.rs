//! Response post-processing: the common headers, and errors as a Status in the negotiated encoding.

use api::status::Status;
use apimachinery::env::Env;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

use crate::{
    registry::random,
    request::negotiation::{self, Encoding, Forms, MediaType},
    request::query::Query,
    response::encode,
};

/// What upstream keeps of an id that the client brings along.
const AUDIT_ID: usize = 64;
/// Whole bodies beyond this size are compressed if the client likes.
const LARGE: usize = 128 * 1024;

/// A body in a negotiated encoding.
pub(crate) fn respond(code: StatusCode, encoding: Encoding, body: Body) -> Response {
    with_type(code, encoding.media.content_type(), body)
}

/// A body with its media type.
pub(crate) fn with_type(code: StatusCode, content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// What a request asks of its response: the audit ID and the encoding of a Status.
pub(crate) struct ResponseOptions {
    audit_id: HeaderValue,
    encoding: Option<Encoding>,
}

impl ResponseOptions {
    /// Reads them from a request's head.
    pub(crate) fn new(headers: &HeaderMap, query: &Query, chance: &Env) -> Self {
        let audit_id = headers.get("audit-id").map(HeaderValue::as_bytes).filter(|id| !id.is_empty());
        let audit_id = audit_id.and_then(|id| HeaderValue::from_bytes(&id[..id.len().min(AUDIT_ID)]).ok());
        let audit_id = audit_id.or_else(|| HeaderValue::from_str(&random::uuid(chance)).ok());
        Self {
            audit_id: audit_id.unwrap_or(HeaderValue::from_static("")),
            encoding: Encoding::choose(headers, query, false, Forms::ALL),
        }
    }

    /// The ID that the response will have.
    pub(crate) fn audit_id(&self) -> &HeaderValue {
        &self.audit_id
    }

    /// Completes an answer.
    pub(crate) fn apply(self, mut response: Response) -> Response {
        if let Some(status) = response.extensions_mut().remove::<Status>()
            && let Some(encoding) = self.encoding
        {
            rewrite(&mut response, &status, encoding);
        }
        let headers = response.headers_mut();
        headers.insert(HeaderName::from_static("audit-id"), self.audit_id);
        headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache, private"));
        response
    }
}

/// Gives a Status the form the client asked for; it was written as JSON.
fn rewrite(response: &mut Response, status: &Status, encoding: Encoding) {
    let body = match encoding.media {
        MediaType::Protobuf => encode::status_protobuf(&status.to_json()),
        MediaType::Json if !encoding.pretty => return,
        MediaType::Json | MediaType::Yaml => encode::finish(status.to_json(), encoding),
    };
    *response.body_mut() = Body::from(body);
    let content_type = HeaderValue::from_static(encoding.media.content_type());
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
}

/// A whole body with its media type, compressed if it is large and the client likes.
pub(crate) fn whole(code: StatusCode, encoding: Encoding, body: Vec<u8>, request: &HeaderMap) -> Response {
    let body = Bytes::from(body);
    if body.len() < LARGE || !negotiation::accepts_gzip(request) {
        return respond(code, encoding, body.into());
    }
    let size = body.len();
    sized(compressed(respond(code, encoding, encode::gzip(std::iter::once(body)))), size)
}

/// Tells flow control the size of a body that is made while it is sent.
pub(crate) fn sized(mut response: Response, bytes: usize) -> Response {
    response.extensions_mut().insert(crate::request::flow_control::ResponseSize(bytes));
    response
}

/// Says that the body is compressed.
pub(crate) fn compressed(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}
