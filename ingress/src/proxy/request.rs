//! One request: its checks, the choice of a rule, and the responses that the proxy gives itself.

use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
};

use http::{
    HeaderValue, Method, Request, Response, StatusCode, Version,
    header::{ALLOW, CONNECTION, CONTENT_TYPE, HOST, LOCATION, TRANSFER_ENCODING},
    request::Parts,
    uri::Scheme,
};
use hyper::body::Incoming;

use super::{
    authentication::{self, Additions},
    body::{Content, ResponseBody},
    connection::Client,
    cors,
    exchange::{Exchange, Refusal},
    forward, headers, hosts,
    origin::Origin,
    path,
    routes::{self, Action, Redirect, Rule},
};

pub(super) const BAD_HOST: Refusal = Refusal(StatusCode::BAD_REQUEST, "the request needs one valid Host header");
pub(super) const BAD_PATH: Refusal = Refusal(StatusCode::BAD_REQUEST, "the path is malformed or leaves its directory");
const AMBIGUOUS_PATH: Refusal = Refusal(StatusCode::BAD_REQUEST, "the path can be read as that of a protected route");
const AMBIGUOUS_LENGTH: Refusal =
    Refusal(StatusCode::BAD_REQUEST, "the request has both Content-Length and Transfer-Encoding");
const UNKNOWN_ENCODING: Refusal = Refusal(StatusCode::NOT_IMPLEMENTED, "the only transfer encoding is chunked");
const UNKNOWN_EXPECTATION: Refusal = Refusal(StatusCode::EXPECTATION_FAILED, "the only expectation is 100-continue");
const NO_TUNNELS: Refusal = Refusal(StatusCode::METHOD_NOT_ALLOWED, "this is not a forward proxy");
const NO_TRACE: Refusal = Refusal(StatusCode::METHOD_NOT_ALLOWED, "the proxy does not respond to TRACE itself");
/// The response to `OPTIONS *`.
const ABOUT_THE_PROXY: Refusal = Refusal(StatusCode::OK, "this is a reverse proxy");
const WRONG_SCHEME: Refusal = Refusal(StatusCode::MISDIRECTED_REQUEST, "the connection is not for the URL's scheme");
const WRONG_LISTENER: Refusal = Refusal(StatusCode::MISDIRECTED_REQUEST, "the connection was made for another host");
const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "no route matches the request");
pub(super) const FORBIDDEN: Refusal = Refusal(StatusCode::FORBIDDEN, "the route is closed to this address");
const INVALID_ROUTE: Refusal = Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the route is invalid");

/// What a request asked for, beside its cleaned head.
pub(super) struct Asked {
    /// As the client wrote it.
    pub(super) authority: HeaderValue,
    /// The normal form of the path, if the client's differs from it.
    normal: Option<String>,
    /// Whether the client's path belongs to the rule however a backend normalizes it.
    is_unambiguous: bool,
    /// The protocol to switch to.
    pub(super) upgrade: Option<HeaderValue>,
    pub(super) options: headers::ConnectionOptions,
}

impl Asked {
    /// The path to pass on: the client's, unless that is ambiguous or the rule changes it.
    pub(super) fn path<'a>(&'a self, request: &'a Parts, is_changed: bool) -> &'a str {
        self.normal.as_deref().filter(|_| is_changed || !self.is_unambiguous).unwrap_or(request.uri.path())
    }
}

pub(super) async fn respond(
    request: Request<Incoming>,
    client: Arc<Client>,
) -> Result<Response<ResponseBody>, Infallible> {
    let (mut request, body) = request.into_parts();
    let is_http1 = request.version < Version::HTTP_2;
    let (origin, fault) = match client.origin.of_request(&request, &client.shared.trusted_proxies) {
        Ok(origin) => (origin, Ok(())),
        Err(refusal) => (client.origin.clone(), Err(refusal)),
    };
    let mut exchange = Exchange::begin(client, origin, &request);
    let challenge = exchange.client.shared.challenges.response(&request.method, request.uri.path());
    let (mut response, is_last) = if let Some(text) = challenge {
        // The request's framing is not checked, so nothing may follow it.
        (Response::new(Content::Text((!exchange.is_head).then(|| text.into()))), true)
    } else {
        match fault.and_then(|()| route(&mut request, &exchange)) {
            Ok((rule, asked)) => (follow(&rule, asked, request, body, &mut exchange).await, false),
            Err(refusal) => (refuse(refusal, &mut exchange), refusal.0 != StatusCode::NOT_FOUND),
        }
    };
    exchange.status = response.status().as_u16();
    // While the proxy stops, clients move to another one between two requests.
    let closes = is_last
        || response.status() == StatusCode::MISDIRECTED_REQUEST && exchange.error.is_some()
        || exchange.client.shared.is_stopping.load(Ordering::Relaxed);
    if closes && is_http1 && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().append(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response.map(|content| ResponseBody::new(content, exchange)))
}

/// Checks and cleans the request's head, and finds its rule.
fn route(request: &mut Parts, exchange: &Exchange) -> Result<(Arc<Rule>, Asked), Refusal> {
    let Exchange { client, origin, .. } = exchange;
    if request.method == Method::CONNECT {
        return Err(NO_TUNNELS);
    }
    check_framing(request, client)?;
    let authority = authority(request)?;
    let upgrade = headers::upgrade(&request.headers).filter(|_| request.version == Version::HTTP_11);
    if !headers::has_known_expectations(&request.headers) {
        return Err(UNKNOWN_EXPECTATION);
    }
    let options = headers::clean_request(&mut request.headers);
    request.headers.insert(HOST, authority.clone());

    let host = authority.to_str().ok().and_then(hosts::name).ok_or(BAD_HOST)?;
    if request.method == Method::OPTIONS && request.uri.path() == "*" {
        return Err(ABOUT_THE_PROXY);
    }
    // Front proxies that end TLS send `https` over HTTP/2 without it.
    let fits = |scheme: &Scheme| *scheme == Scheme::HTTP || (*scheme == Scheme::HTTPS && origin.is_tls);
    if request.version < Version::HTTP_2 && !request.uri.scheme().is_none_or(fits) {
        return Err(WRONG_SCHEME);
    }
    let path = path::normalize(request.uri.path()).ok_or(BAD_PATH)?;
    let routes = client.shared.routes.load();
    let listener = routes.listener(client.port).filter(|it| it.tls == client.origin.is_tls).ok_or(NO_ROUTE)?;
    if listener.is_misdirected(&client.server_name, &host) {
        return Err(WRONG_LISTENER);
    }
    let rule_for = |path: &str| routes.rule(listener, origin.is_tls, &host, path, request);
    let mut rule = rule_for(&path);
    for lenient in path::lenient_readings(request.uri.path(), &path) {
        if path::has_dot_segment(&lenient) {
            return Err(BAD_PATH);
        }
        // `/admin%2Fusers` must not reach through the rule of `/` what the rule of `/admin` protects.
        match (rule_for(&lenient), &rule) {
            (Some(other), _) if other.refuses(origin.address) => rule = Some(other),
            (Some(other), Some(own)) if !has_guards_of(own, &other) => return Err(AMBIGUOUS_PATH),
            _ => {}
        }
    }
    let rule = rule.ok_or(NO_ROUTE)?;
    let normal = (path != request.uri.path()).then(|| path.into_owned());
    // Nor may `/admin//open` reach it through the rule of `/admin/open`, at a backend that merges no slashes.
    let is_own = |path: &str| rule_for(path).is_some_and(|other| Arc::ptr_eq(&other, &rule));
    let is_unambiguous = normal.as_deref().is_none_or(|normal| {
        let sent = request.uri.path();
        path::strict(sent).is_some_and(|strict| is_own(&strict)) && path::after_host(sent, normal).is_none_or(is_own)
    });
    Ok((rule, Asked { authority, normal, is_unambiguous, upgrade, options }))
}

fn has_guards_of(rule: &Rule, other: &Rule) -> bool {
    other.guards().iter().all(|guard| rule.guards().iter().any(|own| Arc::ptr_eq(own, guard)))
}

/// Every body is framed again for the backend. Still, a request that two servers could read differently is refused.
fn check_framing(request: &Parts, client: &Client) -> Result<(), Refusal> {
    if request.headers.contains_key(TRANSFER_ENCODING) && client.sent_content_length() {
        Err(AMBIGUOUS_LENGTH)
    } else if headers::is_chunked_or_plain(&request.headers) {
        Ok(())
    } else {
        Err(UNKNOWN_ENCODING)
    }
}

fn authority(request: &Parts) -> Result<HeaderValue, Refusal> {
    let mut hosts = request.headers.get_all(HOST).iter();
    match (request.uri.authority(), hosts.next(), hosts.next()) {
        (_, None, _) if request.version == Version::HTTP_11 => Err(BAD_HOST),
        (Some(_), Some(host), _) if host.to_str().ok().and_then(hosts::name).is_none() => Err(BAD_HOST),
        (Some(authority), _, None) => HeaderValue::from_str(authority.as_str()).map_err(|_| BAD_HOST),
        (None, Some(host), None) => Ok(host.clone()),
        (None, None, _) if request.version == Version::HTTP_10 => Ok(HeaderValue::from_static("")),
        _ => Err(BAD_HOST),
    }
}

async fn follow(
    rule: &Rule,
    asked: Asked,
    mut request: Parts,
    body: Incoming,
    exchange: &mut Exchange,
) -> Response<Content> {
    exchange.source = Some(Arc::clone(&rule.source));
    let Some(handling) = &rule.handling else { return refuse(INVALID_ROUTE, exchange) };
    if !handling.admits(exchange.origin.address) {
        return refuse(FORBIDDEN, exchange);
    }
    let grant = handling.cors.as_ref().map(|cors| cors.grant(&request));
    let is_preflight = grant.is_some() && cors::is_preflight(&request);
    let mut additions = Additions::default();
    // A client is sent to HTTPS before it is asked for a password.
    let admitted = if handling.guards.is_empty() || is_preflight || rule.https_port().is_some() {
        Ok(())
    } else {
        Box::pin(authentication::check(&handling.guards, &asked, &mut request, exchange, &mut additions)).await
    };
    let is_last_hop =
        matches!(request.method, Method::OPTIONS | Method::TRACE) && !headers::count_hop(&mut request.headers);
    let result = match admitted.map(|()| &handling.action) {
        Err(refusal) => Err(refusal),
        _ if is_preflight => Ok(empty(StatusCode::NO_CONTENT)),
        Ok(Action::Forward(_)) if is_last_hop && request.method == Method::TRACE => Err(NO_TRACE),
        Ok(Action::Forward(_)) if is_last_hop => Ok(empty(StatusCode::NO_CONTENT)),
        Ok(Action::Forward(how)) => forward::forward(how, asked, request, body, exchange).await,
        Ok(Action::Redirect(how)) => redirect(how, &asked, &request, &exchange.origin),
        Ok(Action::Respond(status)) if status.as_u16() < 400 => Ok(empty(*status)),
        Ok(Action::Respond(status)) => Err(Refusal(*status, "the route does not serve this request")),
    };
    let mut response = result.unwrap_or_else(|refusal| refuse(refusal, exchange));
    additions.apply(&mut response);
    if let Some(grant) = grant {
        grant.apply(response.headers_mut());
    }
    handling.response_headers.apply(response.headers_mut());
    response
}

fn redirect(how: &Redirect, asked: &Asked, request: &Parts, client: &Origin) -> Result<Response<Content>, Refusal> {
    let location = match &how.location {
        Some(location) => location.clone(),
        None => {
            let own_host = asked.authority.to_str().ok().and_then(hosts::name).filter(|host| !host.is_empty());
            let host = how.host.as_deref().or(own_host.as_deref()).ok_or(BAD_HOST)?;
            let scheme = how.scheme.as_deref().unwrap_or(client.scheme());
            let port = how.port.or(how.scheme.is_none().then_some(client.port));
            let port = port.filter(|port| !matches!((scheme, *port), ("http", 80) | ("https", 443)));
            let port = port.map_or_default(|port| format!(":{port}"));
            let path = asked.path(request, how.path.is_some());
            let target = routes::target(how.path.as_ref(), path, request.uri.query()).ok_or(BAD_PATH)?;
            HeaderValue::try_from(format!("{scheme}://{host}{port}{target}").into_bytes()).map_err(|_| BAD_PATH)?
        }
    };
    let mut response = empty(how.status);
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

fn empty(status: StatusCode) -> Response<Content> {
    let mut response = Response::new(Content::Text(None));
    *response.status_mut() = status;
    response
}

fn refuse(Refusal(status, reason): Refusal, exchange: &mut Exchange) -> Response<Content> {
    exchange.error = Some(reason);
    let text = (!exchange.is_head).then(|| format!("{status}: {reason}\n").into());
    let mut response = empty(status).map(|_| Content::Text(text));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS"));
    }
    response
}
