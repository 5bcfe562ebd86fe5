//! Forwards the page's API requests. Only known headers pass, in either direction.

use std::net::SocketAddr;

use axum::{body::Body, response::Response};
use bytes::Bytes;
use client::masters::SERVER_NAME;
use http::{HeaderMap, HeaderName, HeaderValue, Request, header, request::Parts};
use http_body_util::Empty;
use hyper::client::conn::http1::SendRequest;

use crate::any_kind::{Api, Failure};

/// More than the API accepts, so that its own error is the usual one.
const BODY_BYTES_MAX: usize = 8 << 20;
/// It becomes the field manager of writes that name none.
const USER_AGENT: HeaderValue = HeaderValue::from_static("kontiki-ui");

pub(super) fn keep(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| names.contains(name));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

pub(super) async fn read_body(body: Body) -> Result<Bytes, Failure> {
    let too_large = |_| Failure::new(413, "RequestEntityTooLarge", "the request is incomplete, or larger than 8 MiB");
    axum::body::to_bytes(body, BODY_BYTES_MAX).await.map_err(too_large)
}

pub(super) async fn request(api: &Api, parts: Parts, body: Body) -> Result<Response, Failure> {
    let mut request = Request::new(read_body(body).await?);
    *request.headers_mut() = keep(&parts.headers, &[header::ACCEPT, header::CONTENT_TYPE]);
    request.headers_mut().insert(header::USER_AGENT, USER_AGENT);
    (*request.method_mut(), *request.uri_mut()) = (parts.method, parts.uri);
    let (head, body) = api.send(request).await?.into_parts();
    let mut response = Response::new(Body::new(body));
    *response.status_mut() = head.status;
    *response.headers_mut() = keep(&head.headers, &[header::CONTENT_TYPE, header::WARNING, header::RETRY_AFTER]);
    Ok(response)
}

/// An HTTP/1.1 connection to one master.
pub(super) async fn connect(api: &Api, address: SocketAddr) -> anyhow::Result<SendRequest<Empty<Bytes>>> {
    let stream = api.access.current().await?.connect(address).await?;
    Ok(client_base::http1::handshake(stream).await?.0)
}

/// A GET for such a connection.
pub(super) async fn get(api: &Api, target: &str, mut headers: HeaderMap) -> anyhow::Result<Request<Empty<Bytes>>> {
    headers.insert(header::HOST, HeaderValue::from_static(SERVER_NAME));
    headers.insert(header::USER_AGENT, USER_AGENT);
    headers.extend(api.access.current().await?.bearer()?.map(|bearer| (header::AUTHORIZATION, bearer)));
    let mut request = Request::get(target).body(Empty::new())?;
    *request.headers_mut() = headers;
    Ok(request)
}
