//! Requests to one repository of a registry, with Basic or token authentication.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http::{HeaderValue, Method, StatusCode, header};
use kontiki_api::image_reference::is_loopback;
use kontiki_api::phrase::RATE_LIMITED;
use parking_lot::Mutex;
use reqwest::{RequestBuilder, Response, Url};
use serde::Deserialize;

use super::{
    manifest,
    registries::{Endpoint, Login},
    retry::{Retry, retry_after},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REDIRECTS_MAX: usize = 10;
const TOKEN_MAX: usize = 1024 * 1024;
const ERROR_MAX: usize = 16 * 1024;
/// A small body has stalled if less than this arrives in the time that a layer may be silent.
const BODY_STEP: usize = 4096;
/// Characters of a registry's own words that go into a message.
const DETAIL_MAX: usize = 300;

/// Why an endpoint did not deliver.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) message: String,
    /// Other credentials might do.
    pub(super) is_refusal: bool,
    pub(super) retry: Retry,
}

impl Failure {
    pub(super) fn passing(message: String) -> Self {
        Self { retry: Retry::After(Duration::ZERO), ..message.into() }
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        let retry = match &error {
            error if error.is_builder() => Retry::Never,
            error if error.is_connect() => Retry::Unreachable,
            _ => Retry::After(Duration::ZERO),
        };
        Self { retry, ..describe(error).into() }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, is_refusal: false, retry: Retry::Never }
    }
}

/// Connections to one endpoint.
pub(super) struct Connection {
    pub(super) endpoint: Endpoint,
    http: reqwest::Client,
    /// How long the endpoint may be silent.
    timeout: Duration,
    /// Set at its first response.
    has_responded: Arc<AtomicBool>,
}

/// A connection that is used with one login.
pub(super) struct Client<'a> {
    connection: &'a Connection,
    login: Login,
    /// `None` until the registry asks for authentication.
    authorization: Mutex<Option<Authorization>>,
}

#[derive(Clone)]
enum Authorization {
    Basic,
    Bearer(String),
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl Connection {
    /// Reads certificates, and blocks.
    pub(super) fn new(endpoint: Endpoint, timeout: Duration, has_responded: Arc<AtomicBool>) -> Result<Self, String> {
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(endpoint.tls.client_config(endpoint.url.scheme() == "https")?)
            .user_agent(concat!("kontiki/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none());
        if is_loopback(endpoint.url.authority()) {
            builder = builder.no_proxy();
        }
        Ok(Self { http: builder.build().map_err(describe)?, endpoint, timeout, has_responded })
    }

    pub(super) fn client(&self, login: Login) -> Client<'_> {
        Client { connection: self, login, authorization: Mutex::default() }
    }
}

impl Client<'_> {
    /// Whether the registry has asked for authentication so far.
    pub(super) fn was_challenged(&self) -> bool {
        self.authorization.lock().is_some()
    }

    /// Whether access may have depended on this login or on the node's client certificate.
    pub(super) fn has_used_credentials(&self) -> bool {
        (self.login != Login::Anonymous && self.was_challenged()) || self.connection.endpoint.tls.identity.is_some()
    }

    /// A successful response for `path` below the repository.
    pub(super) async fn fetch(&self, method: Method, path: &str) -> Result<Response, Failure> {
        let response = self.request(method, path, 0).await?;
        self.successful(response).await
    }

    /// The response for `path` below the repository, from the byte `offset` on if the registry honours that. A challenge is
    /// answered once, which also renews an expired token.
    pub(super) async fn request(&self, method: Method, path: &str, offset: u64) -> Result<Response, Failure> {
        let endpoint = &self.connection.endpoint;
        let mut url = endpoint.url.clone();
        url.set_path(&format!("{}/{}/{path}", endpoint.url.path(), endpoint.repository));
        if let Some(registry) = &endpoint.mirror_of {
            url.query_pairs_mut().append_pair("ns", registry);
        }
        let response = self.send(self.authorized(method.clone(), url.clone(), offset)).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let challenges = response.headers().get_all(header::WWW_AUTHENTICATE).iter().filter_map(Challenge::parse);
        let challenge = challenges.max_by_key(|challenge| challenge.is_bearer);
        // A host that the registry redirects to gets no credentials, and cannot say where they go. It may be another
        // registry, which wants a token even for public images.
        if response.url().origin() != url.origin() {
            let Some(challenge) = challenge.filter(|challenge| challenge.is_bearer) else { return Ok(response) };
            let anonymous = self.connection.client(Login::Anonymous);
            let token = anonymous.token(&challenge).await?;
            return self.send(anonymous.authorized(method, response.url().clone(), offset).bearer_auth(token)).await;
        }
        let authorization = match (challenge, &self.login) {
            (Some(challenge), _) if challenge.is_bearer => Authorization::Bearer(self.token(&challenge).await?),
            (Some(_), Login::Password { .. }) => Authorization::Basic,
            _ => return Ok(response),
        };
        *self.authorization.lock() = Some(authorization);
        self.send(self.authorized(method, url, offset)).await
    }

    fn authorized(&self, method: Method, url: Url, offset: u64) -> RequestBuilder {
        let mut request = self.connection.http.request(method, url).header(header::ACCEPT, manifest::ACCEPT);
        if offset > 0 {
            request = request.header(header::RANGE, format!("bytes={offset}-"));
        }
        match (self.authorization.lock().clone(), &self.login) {
            (Some(Authorization::Bearer(token)), _) => request.bearer_auth(token),
            (Some(Authorization::Basic), Login::Password { username, password }) => {
                request.basic_auth(username, Some(password))
            }
            _ => request,
        }
    }

    async fn token(&self, challenge: &Challenge) -> Result<String, Failure> {
        let (endpoint, http) = (&self.connection.endpoint, &self.connection.http);
        let realm = challenge.parameters.get("realm").and_then(|realm| Url::parse(realm).ok());
        let realm = realm.ok_or_else(|| "the registry names no valid token server".to_owned())?;
        if self.login != Login::Anonymous && endpoint.url.scheme() == "https" && realm.scheme() != "https" {
            let message = "the registry's token server does not use HTTPS, so it gets no credentials".to_owned();
            return Err(Failure { is_refusal: true, ..message.into() });
        }
        let mut url = realm.clone();
        let own_scope = format!("repository:{}:pull", endpoint.repository);
        let scopes = challenge.parameters.get("scope").unwrap_or(&own_scope).split(' ').map(|scope| ("scope", scope));
        let service = challenge.parameters.get("service").map(|service| ("service", service.as_str()));
        url.query_pairs_mut().extend_pairs(service).extend_pairs(scopes);
        let request = match &self.login {
            Login::Anonymous => http.get(url),
            Login::Password { username, password } => http.get(url).basic_auth(username, Some(password)),
            Login::IdentityToken(token) => {
                let grant = [("grant_type", "refresh_token"), ("client_id", "kontiki"), ("refresh_token", token)];
                url.query_pairs_mut().extend_pairs(grant);
                let form = url.query().unwrap_or_default().to_owned();
                http.post(realm).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form)
            }
        };
        let response = self.send(request).await?;
        let response = self
            .successful(response)
            .await
            .map_err(|failure| Failure { message: format!("cannot get a token: {}", failure.message), ..failure })?;
        let body = self.body(response, TOKEN_MAX).await?;
        let token = serde_json::from_slice::<TokenResponse>(&body).ok().and_then(|response| {
            [response.token, response.access_token].into_iter().flatten().find(|token| !token.is_empty())
        });
        Ok(token.ok_or_else(|| "the token server's response holds no token".to_owned())?)
    }

    /// Follows redirects. Credentials are dropped for good at the first one that leads to another origin.
    async fn send(&self, request: RequestBuilder) -> Result<Response, Failure> {
        let mut request = request.build().map_err(describe)?;
        for _ in 0..=REDIRECTS_MAX {
            let again = request.try_clone();
            let response = self.in_time(self.connection.http.execute(request)).await?;
            self.connection.has_responded.store(true, Ordering::Relaxed);
            let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
            let location = response.headers().get(header::LOCATION).filter(|_| is_redirect);
            let next = location.and_then(|location| response.url().join(location.to_str().ok()?).ok());
            let (Some(next), Some(again)) = (next, again) else { return Ok(response) };
            request = again;
            if next.origin() != request.url().origin() {
                request.headers_mut().remove(header::AUTHORIZATION);
                *request.body_mut() = None;
            }
            *request.url_mut() = next;
        }
        Err(format!("stopped after {REDIRECTS_MAX} redirects").into())
    }

    /// The next piece of a body.
    pub(super) async fn chunk(&self, response: &mut Response) -> Result<Option<bytes::Bytes>, Failure> {
        self.in_time(response.chunk()).await
    }

    /// A body that fits in memory.
    pub(super) async fn body(&self, mut response: Response, limit: usize) -> Result<Vec<u8>, Failure> {
        let (mut body, mut has_ended) = (Vec::new(), false);
        while !has_ended && body.len() <= limit {
            let wanted = body.len() + BODY_STEP;
            let step = async {
                while body.len() < wanted {
                    let Some(chunk) = response.chunk().await? else { return Ok(true) };
                    body.extend_from_slice(&chunk);
                }
                Ok(false)
            };
            has_ended = self.in_time(step).await?;
        }
        if body.len() > limit { Err(format!("a response is longer than {limit} bytes").into()) } else { Ok(body) }
    }

    async fn in_time<T>(&self, work: impl Future<Output = reqwest::Result<T>>) -> Result<T, Failure> {
        let timeout = self.connection.timeout;
        match tokio::time::timeout(timeout, work).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(Failure::passing(format!("timed out: the registry stalled for {timeout:?}"))),
        }
    }

    /// The response if its status is a success, else what the status and the body mean.
    pub(super) async fn successful(&self, response: Response) -> Result<Response, Failure> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let asked = retry_after(response.headers());
        let mut message = match (status.as_u16(), asked.map(|time| time.as_secs())) {
            (401 | 403, _) if self.login == Login::Anonymous => {
                format!("pull access denied ({status}): the image does not exist or needs a pull secret")
            }
            (401 | 403, _) => format!("pull access denied ({status}): the credentials were refused for this image"),
            (404, _) => "not found".to_owned(),
            (429, Some(seconds)) => format!("{status}: {RATE_LIMITED}, retry after {seconds} s"),
            (429, None) => format!("{status}: {RATE_LIMITED}"),
            _ => format!("unexpected status {status}"),
        };
        if let Some(detail) = self.body(response, ERROR_MAX).await.ok().and_then(|body| detail(&body)) {
            message = format!("{message} ({detail})");
        }
        // Cloudflare, in front of many registries, has statuses of its own from 520 on.
        let is_passing = matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..=524);
        let retry = if is_passing { Retry::After(asked.unwrap_or_default()) } else { Retry::Never };
        Err(Failure { message, is_refusal: matches!(status.as_u16(), 400..=404), retry })
    }
}

/// The first message of a registry's error response.
fn detail(body: &[u8]) -> Option<String> {
    let document: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(excerpt(document["errors"][0]["message"].as_str()?))
}

/// Text from a registry, fit for a one-line message.
pub(super) fn excerpt(text: &str) -> String {
    apimachinery::text::printable(apimachinery::text::clip(text, DETAIL_MAX))
}

/// The error with its causes, and without the URL, whose query may be a signature that grants access.
fn describe(error: reqwest::Error) -> String {
    let host = error.url().map_or_default(|url| format!(" to {}", url.authority()));
    let mut text = format!("request{host} failed");
    let error = error.without_url();
    let mut cause = Some(std::error::Error::source(&error).unwrap_or(&error));
    while let Some(error) = cause {
        let words = error.to_string();
        if !text.contains(&words) {
            text = format!("{text}: {words}");
        }
        cause = error.source();
    }

    let is_not_tls = matches!(
        tls_provider::tls_error(&error),
        Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType))
    );
    if tls_provider::is_untrusted(&error) {
        text.push_str("; set tls.ca_file for this registry in registries.yaml");
    } else if is_not_tls {
        text.push_str("; if the registry speaks plain HTTP, give it an http:// endpoint in registries.yaml");
    }
    text
}

/// A `WWW-Authenticate` header.
struct Challenge {
    /// Otherwise it is Basic.
    is_bearer: bool,
    parameters: HashMap<String, String>,
}

impl Challenge {
    fn parse(value: &HeaderValue) -> Option<Self> {
        let text = value.to_str().ok()?.trim();
        let (scheme, mut rest) = text.split_once(' ').unwrap_or((text, ""));
        let is_bearer = scheme.eq_ignore_ascii_case("bearer");
        let mut parameters = HashMap::new();
        while let Some((name, after)) = rest.split_once('=') {
            let value;
            (value, rest) = match after.trim_start().strip_prefix('"') {
                Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
                None => after.split_once(',').unwrap_or((after, "")),
            };
            let name = name.trim_matches([' ', ',']).to_ascii_lowercase();
            parameters.entry(name).or_insert_with(|| value.trim().to_owned());
        }
        (is_bearer || scheme.eq_ignore_ascii_case("basic")).then_some(Self { is_bearer, parameters })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_are_read_with_and_without_quotes() {
        let parse = |text| Challenge::parse(&HeaderValue::from_static(text));
        let bearer = parse(r#"Bearer realm="https://a/t?x=1", Service=reg,scope="repository:a:pull,push""#).unwrap();
        let values = ["realm", "service", "scope"].map(|name| bearer.parameters[name].as_str());
        assert_eq!(values, ["https://a/t?x=1", "reg", "repository:a:pull,push"]);
        assert!(bearer.is_bearer && !parse("basic").unwrap().is_bearer && parse("Negotiate").is_none());
    }
}
