//! The HTTP request of a probe or a hook, as the kubelet makes it.

use client_base::{
    http1::{self, HeaderCase},
    http2,
};
use http::header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use k8s_openapi::api::core::v1::HTTPGetAction;
use url::{Position, Url};

use super::connection::{Endpoint, USER_AGENT_NAME};

const REDIRECTS_MAX: usize = 10;
/// How much of a redirect's body is read, for the Event about it.
const BODY_MAX: usize = 512;

/// Makes the request and returns the status code, and the body if it is a redirect. Only those to the same host are followed.
pub(super) async fn get(action: &HTTPGetAction, endpoint: &Endpoint) -> Result<(u16, String), String> {
    let scheme = if action.scheme.as_deref() == Some("HTTPS") { "https" } else { "http" };
    let path = action.path.as_deref().unwrap_or_default();
    let text = format!("{scheme}://{endpoint}/{}", path.trim_prefix('/'));
    let mut url = Url::parse(&text).map_err(|error| format!("{text:?} is not a URL: {error}"))?;
    let headers = headers(action)?;
    let is_http2 = action.protocol.as_deref() == Some("HTTP2");
    for _ in 0..REDIRECTS_MAX {
        let failed = |why: String| format!("Get {:?}: {why}", url.as_str());
        let port = url.port_or_known_default().unwrap_or(endpoint.port);
        let endpoint = Endpoint { host: endpoint.host.clone(), port };
        let response = send(&url, &endpoint, &headers, is_http2).await.map_err(failed)?;
        let status = response.status().as_u16();
        let location = response.headers().get(LOCATION).filter(|_| matches!(status, 301..=303 | 307 | 308));
        let Some(location) = location else { return Ok((status, response.into_body())) };
        let next = url.join(&String::from_utf8_lossy(location.as_bytes()));
        let next = next.map_err(|error| failed(format!("failed to parse Location header: {error}")))?;
        if next.host() != url.host() || !matches!(next.scheme(), "http" | "https") {
            return Ok((status, response.into_body()));
        }
        url = next;
    }
    Err(format!("Get {:?}: stopped after {REDIRECTS_MAX} redirects", url.as_str()))
}

/// The action's own headers replace the default ones; an empty `Accept` or `User-Agent` removes it.
fn headers(action: &HTTPGetAction) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for header in action.http_headers.iter().flatten() {
        let invalid = || format!("invalid header {:?}", header.name);
        let name = HeaderName::try_from(&header.name).map_err(|_| invalid())?;
        let value = HeaderValue::from_bytes(header.value.as_bytes()).map_err(|_| invalid())?;
        headers.try_append(name, value).map_err(|_| invalid())?;
    }
    for (name, default) in [(USER_AGENT, USER_AGENT_NAME), (ACCEPT, "*/*")] {
        if headers.entry(&name).or_insert(HeaderValue::from_static(default)).is_empty() {
            headers.remove(name);
        }
    }
    Ok(headers)
}

async fn send(url: &Url, endpoint: &Endpoint, headers: &HeaderMap, is_http2: bool) -> Result<Response<String>, String> {
    let io = endpoint.connect(url.scheme() == "https", is_http2).await?;
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.headers_mut() = headers.clone();
    let own_host = request.headers_mut().remove(HOST).and_then(|host| host.to_str().ok().map(str::to_owned));
    let host = own_host.filter(|host| !host.is_empty()).unwrap_or_else(|| endpoint.to_string());
    let path = &url[Position::BeforePath..Position::AfterQuery];
    let target = if is_http2 { format!("{}://{host}{path}", url.scheme()) } else { path.to_owned() };
    *request.uri_mut() = target.parse().map_err(|error| format!("{error}"))?;
    let response = if is_http2 {
        let (mut sender, connection) = http2::open(io).await.map_err(|it| it.to_string())?;
        exchange(sender.send_request(request), connection).await
    } else {
        request.headers_mut().insert(HOST, HeaderValue::try_from(host).map_err(|error| error.to_string())?);
        request.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        let (mut sender, connection) = http1::open(io, HeaderCase::Title).await.map_err(|it| it.to_string())?;
        exchange(sender.send_request(request), connection).await
    };
    response.map_err(|error| error.to_string())
}

/// Drives the connection until the response is there.
async fn exchange(
    response: impl Future<Output = hyper::Result<Response<Incoming>>>,
    connection: impl Future<Output = hyper::Result<()>>,
) -> hyper::Result<Response<String>> {
    let mut response = std::pin::pin!(async {
        let (head, mut body) = response.await?.into_parts();
        let mut text = Vec::new();
        while head.status.is_redirection()
            && text.len() < BODY_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            text.extend(frame.data_ref().into_iter().flatten().take(BODY_MAX - text.len()));
        }
        Ok(Response::from_parts(head, String::from_utf8_lossy_owned(text)))
    });
    tokio::select! {
        biased;
        response = response.as_mut() => response,
        // Ends first when the peer hangs up; the response then is there, or knows why not.
        ended = connection => match ended {
            Ok(()) => response.await,
            Err(error) => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use axum::response::Redirect;
    use axum::routing::get as route;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_header_may_have_a_value_outside_ascii() {
        let action = json!({ "port": 80, "httpHeaders": [{ "name": "Site", "value": "Köln" }] });
        let headers = headers(&serde_json::from_value(action).unwrap()).unwrap();
        assert_eq!(headers["site"].as_bytes(), "Köln".as_bytes());
    }

    #[tokio::test]
    async fn redirects_headers_names_and_protocols_are_the_kubelets() {
        let check = |request: axum::extract::Request| async move {
            let all = |name| request.headers().get_all(name).iter().map(|it| it.to_str().unwrap()).collect::<Vec<_>>();
            let is_right = all("user-agent") == ["mine"] && all("accept").is_empty() && all("host") == ["shop"];
            if is_right && request.uri().query() == Some("a=b%20c") { StatusCode::OK } else { StatusCode::BAD_REQUEST }
        };
        let version = |request: axum::extract::Request| async move {
            if request.version() == http::Version::HTTP_2 { StatusCode::ACCEPTED } else { StatusCode::OK }
        };
        let router = axum::Router::new()
            .route("/moved", route(|| async { Redirect::to("down") }))
            .route("/down", route(|| async { StatusCode::SERVICE_UNAVAILABLE }))
            .route(
                "/away",
                route(|| async {
                    (StatusCode::TEMPORARY_REDIRECT, [("location", "http://elsewhere.invalid/")], "x".repeat(9999))
                }),
            )
            .route("/loop", route(|| async { Redirect::to("/loop") }))
            .route("/check", route(check))
            .route("/version", route(version));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint { host: "localhost".to_owned(), port: listener.local_addr().unwrap().port() };
        let server = tokio::spawn(async move { axum::serve(listener, router).await });
        let ask = async |mut action: serde_json::Value| {
            action["port"] = json!(1);
            get(&serde_json::from_value(action).unwrap(), &endpoint).await
        };
        assert_eq!(ask(json!({ "path": "/moved" })).await, Ok((503, String::new())));
        assert_eq!(ask(json!({ "path": "/away" })).await, Ok((307, "x".repeat(BODY_MAX))));
        assert!(ask(json!({ "path": "/loop" })).await.unwrap_err().ends_with("stopped after 10 redirects"));
        let headers = [("User-Agent", "mine"), ("Accept", ""), ("Host", "shop")];
        let headers = headers.map(|(name, value)| json!({ "name": name, "value": value }));
        assert_eq!(ask(json!({ "path": "check?a=b c", "httpHeaders": headers })).await, Ok((200, String::new())));
        assert_eq!(ask(json!({ "path": "/version" })).await, Ok((200, String::new())));
        assert_eq!(ask(json!({ "path": "/version", "protocol": "HTTP2" })).await, Ok((202, String::new())));
        server.abort();
    }
}
