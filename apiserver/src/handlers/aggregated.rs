//! Proxies an authorized request to the server that an APIService names.
//!
//! It takes no seat: the server has its own flow control, and calls back to this one while it works.

use std::future::ready;

use api::status::Status;
use axum::{body::Body, response::Response};
use futures_util::StreamExt;
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use hyper::body::Incoming;

use crate::{
    access::{authentication::impersonation, authorization::authorized::Authorized},
    error::{Error, Result},
    handlers::subresources::relay,
    remote::aggregation::{Backend, Verdict, front_proxy},
    remote::service_dialer::DialError,
    request::upgrade,
    server::Server,
};

/// The client's credentials, and what concerns only its connection to this server.
const PRIVATE: [&str; 4] = ["authorization", "proxy-authorization", "expect", "host"];

pub(crate) async fn serve(server: &Server, backend: &Backend, received: &Authorized, body: Body) -> Result<Response> {
    check_path(received)?;
    let (refusal, given_up) = {
        let state = backend.state.lock();
        // Either is enough: the leader may have seen the server first, or may be gone.
        let is_available = state.reported_available || state.verdict.as_ref().is_some_and(Verdict::is_available);
        let why = || state.verdict.as_ref().map_or("it has not been checked yet", |verdict| verdict.message.as_str());
        ((!is_available).then(|| unavailable(backend, why())), state.requests.clone())
    };
    if let Some(refusal) = refusal {
        return Err(refusal);
    }
    let answer = match given_up.run_until_cancelled(send(backend, received, body)).await {
        Some(answer) => answer?,
        None => return Err(unavailable(backend, "it stopped being available during the request")),
    };
    relay::refuse_redirect(&answer)?;
    let mut response = relay::answer_to(server, received, answer)?;
    if received.info().verb() == "watch" && response.status().is_success() {
        // Clients open a watch again that has ended, but report one that has broken.
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response = response.map(|body| {
            let events = body.into_data_stream().take_while(|piece| ready(piece.is_ok()));
            Body::from_stream(events.take_until(given_up.cancelled_owned()))
        });
    }
    Ok(response)
}

async fn send(backend: &Backend, received: &Authorized, body: Body) -> Result<http::Response<Incoming>> {
    let is_read = [Method::GET, Method::HEAD].contains(received.method());
    let first = request(received, (!is_read).then_some(body))?;
    let mut answer = backend.client.send(first).await;
    // A pooled connection may have led to a pod that has just died.
    if is_read && !upgrade::is_upgrade(received.headers()) && matches!(answer, Err(DialError::Failed(_))) {
        let second = request(received, None)?;
        answer = backend.client.send(second).await;
    }
    answer.map_err(|error| unavailable(backend, &error.to_string()))
}

fn unavailable(backend: &Backend, why: &str) -> Error {
    let name = format!("{}.{}", backend.spec.version, backend.spec.group);
    Status::unavailable(format!("service unavailable: APIService {name}: {why}")).into()
}

/// Refuses a path that the server could read as another one than was authorized.
fn check_path(received: &Authorized) -> Result<()> {
    let has_dots = received.info().path().split('/').any(|segment| matches!(segment, "." | ".."));
    let path = received.uri_to_forward().path();
    let target = path.strip_suffix(received.info().rest()).unwrap_or(path);
    if has_dots || target.contains("%2F") || target.contains("%2f") {
        let message = "the path of an aggregated API may not have the segments \".\" and \"..\", or an encoded \"/\"";
        return Err(Status::bad_request(message).into());
    }
    Ok(())
}

/// The request as the server gets it.
fn request(received: &Authorized, body: Option<Body>) -> Result<Request<Body>> {
    let mut headers = forwarded(received.headers());
    if body.is_none() {
        headers.remove(header::CONTENT_LENGTH);
    }
    front_proxy::identify(&mut headers, received.user())?;
    let mut request = Request::new(body.unwrap_or_default());
    *request.method_mut() = received.method().clone();
    *request.uri_mut() = received.uri_to_forward().path_and_query().cloned().map_or_default(Uri::from);
    *request.headers_mut() = headers;
    Ok(request)
}

fn forwarded(received: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in received {
        // Some servers read an underscore as a dash.
        let text = name.as_str().replace('_', "-");
        let names_a_user =
            text.starts_with(front_proxy::HEADER_PREFIX) || text.starts_with(impersonation::HEADER_PREFIX);
        if !names_a_user && !PRIVATE.contains(&text.as_str()) && !relay::HOP_BY_HOP.contains(&text.as_str()) {
            headers.append(name, value.clone());
        }
    }
    if let Some(protocol) = received.get(header::UPGRADE).filter(|_| upgrade::is_upgrade(received)) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol.clone());
    }
    headers
}
