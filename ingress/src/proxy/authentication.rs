//! Asks a rule's guards about a request: for a password, or an external authenticator as nginx's `auth_request` does.

use std::{future::poll_fn, pin::Pin, sync::Arc, time::Duration};

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode,
    header::{AUTHORIZATION, CONTENT_LENGTH, HOST, LOCATION, SET_COOKIE, WWW_AUTHENTICATE},
    request::Parts,
    uri::PathAndQuery,
};
use hyper::body::{Body as _, Incoming};
use tokio::time::timeout;

use super::{
    alarm::Alarm,
    body::RequestBody,
    endpoint::Service,
    exchange::{Exchange, Refusal},
    forward::{self, Delivery},
    headers, hosts,
    request::{Asked, BAD_PATH},
    routes::{self, Guard},
};
use crate::route_table::guard::{self, Variables};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The authenticator's body is read for so long and so many parts, only to keep its connection.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
const DRAIN_FRAMES_MAX: usize = 8;

const UNAUTHORIZED: Refusal = Refusal(StatusCode::UNAUTHORIZED, "the route needs authentication");
const SIGN_IN: Refusal = Refusal(StatusCode::FOUND, "sign in first");
const DENIED: Refusal = Refusal(StatusCode::FORBIDDEN, "the authenticator denies the request");
const NO_VERDICT: Refusal = Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the authenticator does not respond");
const BAD_VERDICT: Refusal =
    Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the authenticator's status is none of 2xx, 401 and 403");
/// The status tells the client to try a new connection, whose handshake asks for the certificate.
const UNCERTIFIED: Refusal = Refusal(StatusCode::MISDIRECTED_REQUEST, "the connection has no valid client certificate");
const MISDIRECTED: Refusal = Refusal(StatusCode::MISDIRECTED_REQUEST, "the host needs a TLS connection of its own");

/// [`guard::External`], parsed.
pub(super) struct External {
    how: guard::External,
    service: Arc<Service>,
    method: Method,
    host: Option<HeaderValue>,
    target: PathAndQuery,
    headers: Vec<HeaderName>,
}

/// What the guards add to the response.
#[derive(Default)]
pub(super) struct Additions {
    headers: HeaderMap,
    /// Left out of an error.
    cookies: Vec<HeaderValue>,
}

impl Additions {
    pub(super) fn apply<T>(self, response: &mut Response<T>) {
        for (name, value) in &self.headers {
            response.headers_mut().append(name, value.clone());
        }
        if response.status().as_u16() < 400 {
            for cookie in self.cookies {
                response.headers_mut().append(SET_COOKIE, cookie);
            }
        }
    }
}

/// Succeeds if all guards admit the request, whose headers are then those for the backend.
pub(super) async fn check(
    guards: &[Arc<Guard>],
    asked: &Asked,
    request: &mut Parts,
    exchange: &Exchange,
    additions: &mut Additions,
) -> Result<(), Refusal> {
    for guard in guards {
        match &**guard {
            Guard::Basic { challenge, users } => {
                if !exchange.client.shared.passwords.admits(users, &request.headers).await? {
                    additions.headers.insert(WWW_AUTHENTICATE, challenge.clone());
                    return Err(UNAUTHORIZED);
                }
                request.headers.remove(AUTHORIZATION);
            }
            Guard::External(external) => external.check(asked, request, exchange, additions).await?,
            Guard::Passthrough | Guard::Stream { .. } => return Err(MISDIRECTED),
            Guard::ClientCertificate if exchange.client.is_certified() => {}
            Guard::ClientCertificate => return Err(UNCERTIFIED),
        }
    }
    Ok(())
}

impl External {
    pub(super) fn new(how: guard::External, service: Arc<Service>) -> Result<Self, String> {
        Ok(Self {
            service,
            method: how.method.parse().map_err(|_| format!("{:?} is not a method", how.method))?,
            host: how.host.as_deref().map(headers::parse_value).transpose()?,
            target: how.target.parse().map_err(|_| format!("{:?} is not a path", how.target))?,
            headers: how.headers.iter().map(|name| headers::changeable_name(name)).collect::<Result<_, _>>()?,
            how,
        })
    }

    async fn check(
        &self,
        asked: &Asked,
        request: &mut Parts,
        exchange: &Exchange,
        additions: &mut Additions,
    ) -> Result<(), Refusal> {
        let target = routes::target(None, asked.path(request, false), request.uri.query()).ok_or(BAD_PATH)?;
        let authority = asked.authority.to_str().unwrap_or_default();
        let host = hosts::name(authority).unwrap_or_default();
        let (scheme, method) = (exchange.origin.scheme(), request.method.as_str());
        let variables = Variables { scheme, host: &host, authority, method, target: &target };
        let question = self.question(asked, request, exchange, &variables)?;
        let (shared, service, protocol) = (&*exchange.client.shared, &*self.service, self.how.protocol);
        let delivery = Delivery { shared, connect_timeout: CONNECT_TIMEOUT, service, protocol, tls: None };
        let result = timeout(RESPONSE_TIMEOUT, delivery.run(question, &mut None, &Alarm::default())).await;
        let (response, _lease) = result.ok().and_then(Result::ok).ok_or(NO_VERDICT)?;
        let (verdict, body) = response.into_parts();
        timeout(DRAIN_TIMEOUT, drain(body)).await.ok();

        let copy = |name: HeaderName, to: &mut HeaderMap| {
            for value in verdict.headers.get_all(&name) {
                to.append(&name, value.clone());
            }
        };
        if self.how.always_sets_cookies {
            copy(SET_COOKIE, &mut additions.headers);
        } else {
            additions.cookies.extend(verdict.headers.get_all(SET_COOKIE).iter().cloned());
        }
        match (verdict.status.as_u16(), &self.how.sign_in) {
            (200..=299, _) => {
                for name in &self.headers {
                    headers::remove_spellings(&mut request.headers, name);
                }
                self.headers.iter().for_each(|name| copy(name.clone(), &mut request.headers));
                Ok(())
            }
            (401, Some(sign_in)) => {
                additions.headers.insert(LOCATION, value(sign_in, &variables)?);
                Err(SIGN_IN)
            }
            (401, None) => {
                copy(WWW_AUTHENTICATE, &mut additions.headers);
                Err(UNAUTHORIZED)
            }
            (403, _) => Err(DENIED),
            _ => Err(BAD_VERDICT),
        }
    }

    /// The client's headers without its body, and what it asked for in the headers of ingress-nginx and of Traefik.
    fn question(
        &self,
        asked: &Asked,
        request: &Parts,
        exchange: &Exchange,
        variables: &Variables<'_>,
    ) -> Result<Request<RequestBody>, Refusal> {
        let (mut head, ()) = Request::new(()).into_parts();
        (head.method, head.headers) = (self.method.clone(), request.headers.clone());
        head.headers.remove(CONTENT_LENGTH);
        if matches!(self.method, Method::POST | Method::PUT | Method::PATCH) {
            head.headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        head.headers.insert(HOST, self.host.as_ref().unwrap_or(&asked.authority).clone());
        headers::set_forwarded(&mut head.headers, &exchange.origin, asked.authority.clone());
        for (name, template) in [
            ("x-original-url", "$scheme://$http_host$request_uri"),
            ("x-original-uri", "$request_uri"),
            ("x-original-method", "$request_method"),
            ("x-forwarded-uri", "$request_uri"),
            ("x-forwarded-method", "$request_method"),
            ("x-scheme", "$scheme"),
            ("x-auth-request-redirect", &self.how.return_to),
        ] {
            let name = HeaderName::from_static(name);
            headers::remove_spellings(&mut head.headers, &name);
            head.headers.insert(name, value(template, variables)?);
        }
        forward::address(&mut head, self.how.protocol, self.target.clone())?;
        Ok(Request::from_parts(head, RequestBody::default()))
    }
}

fn value(template: &str, variables: &Variables<'_>) -> Result<HeaderValue, Refusal> {
    let text = guard::expand(template, variables).map_err(|_| BAD_PATH)?;
    // A target may hold UTF-8, which only the conversion from bytes accepts.
    HeaderValue::try_from(text.into_bytes()).map_err(|_| BAD_PATH)
}

async fn drain(mut body: Incoming) {
    for _ in 0..DRAIN_FRAMES_MAX {
        let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await else { return };
    }
}
