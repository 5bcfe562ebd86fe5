//! Posts reviews to an admission or conversion webhook, as its `clientConfig` says.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use apimachinery::view::{Any, View as _, admissionregistration::v1::WebhookClientConfig};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Request, Response, Uri, header};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{Client, ServiceDialer, Target, Tls};

/// A response may repeat the request and hold as much again, plus this.
const RESPONSE_ALLOWANCE: usize = 4 << 20;
/// How much of an error response is quoted.
const QUOTE_MAX: usize = 2048;

/// The clients in use, so that webhooks of one server share connections, and keep them when a configuration changes.
#[derive(Default)]
pub(super) struct Shared(Mutex<Vec<(Vec<u8>, Weak<Client>)>>);

/// One webhook's address.
pub(crate) struct WebhookClient {
    /// Or why the configuration is unusable.
    client: Result<Arc<Client>, String>,
    /// `https://` and the authority, for messages.
    origin: String,
    path: String,
}

impl ServiceDialer {
    /// The client for a `clientConfig`.
    pub(crate) fn webhook<'a>(&self, config: impl Into<Any<'a>>) -> WebhookClient {
        let config = WebhookClientConfig::like(config);
        let ca_bundle = BASE64_STANDARD.decode(config.ca_bundle());
        let parsed = ca_bundle.map_err(|error| format!("invalid caBundle: {error}")).and_then(|ca_bundle| {
            let (target, origin, path) = address(config)?;
            Ok((self.shared_client(target, ca_bundle), origin, path))
        });
        match parsed {
            Ok((client, origin, path)) => WebhookClient { client: Ok(client), origin, path },
            Err(error) => WebhookClient { client: Err(error), origin: String::new(), path: String::new() },
        }
    }

    fn shared_client(&self, target: Target, ca_bundle: Vec<u8>) -> Arc<Client> {
        let mut shared = self.webhooks.0.lock();
        shared.retain(|(_, client)| client.strong_count() > 0);
        let mut same_ca =
            shared.iter().filter(|(known, _)| *known == ca_bundle).filter_map(|(_, client)| client.upgrade());
        if let Some(client) = same_ca.find(|client| client.target == target) {
            return client;
        }
        let tls = Tls { ca_bundle, ..Tls::default() };
        let client = Arc::new(self.client(target, &tls));
        shared.push((tls.ca_bundle, Arc::downgrade(&client)));
        client
    }
}

/// The target, origin and path.
fn address(config: WebhookClientConfig<'_>) -> Result<(Target, String, String), String> {
    if let Some(url) = config.url() {
        let uri: Uri = url.parse().map_err(|error| format!("invalid url {url:?}: {error}"))?;
        let authority = uri.authority().ok_or_else(|| format!("invalid url {url:?}: it has no host"))?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let target = Target::Host { host, port: authority.port_u16().unwrap_or(443) };
        return Ok((target, format!("https://{authority}"), cleaned(uri.path())));
    }
    let service = config.service();
    let namespace = service.namespace().to_owned();
    let name = service.name().to_owned();
    let port = service.port().and_then(|port| u16::try_from(port).ok()).unwrap_or(443);
    let origin = format!("https://{name}.{namespace}.svc:{port}");
    Ok((Target::Service { namespace, name, port }, origin, cleaned(service.path().unwrap_or_default())))
}

/// Without repeated or trailing slashes, as client-go sends a path. envtest's webhook URLs rely on that.
fn cleaned(path: &str) -> String {
    format!("/{}", path.split('/').filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/"))
}

impl WebhookClient {
    /// Returns the body of a successful response, or a message in Kubernetes' words.
    pub(crate) async fn post(&self, review: Bytes, seconds: u64) -> Result<Bytes, String> {
        let client = self.client.as_ref().map_err(String::clone)?;
        let path = format!("{}?timeout={seconds}s", self.path);
        let failed = |reason: &dyn std::fmt::Display| format!("Post \"{}{path}\": {reason}", self.origin);
        let limit = 2 * review.len() + RESPONSE_ALLOWANCE;
        let request = Request::post(path.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json, */*")
            .header(header::USER_AGENT, "kube-apiserver-admission")
            .body(review)
            .map_err(|error| failed(&error))?;
        match timeout(Duration::from_secs(seconds), client.fetch(request, limit)).await {
            Ok(Ok(response)) if response.status().is_success() => Ok(response.into_body()),
            Ok(Ok(response)) => Err(refusal(&response)),
            Ok(Err(error)) => Err(failed(&error)),
            Err(_) => Err(failed(&"context deadline exceeded")),
        }
    }
}

/// What client-go says about an error response.
fn refusal(response: &Response<Bytes>) -> String {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_text = content_type.is_none_or(|value| value.as_bytes().starts_with(b"text/"));
    let body = String::from_utf8_lossy(&response.body()[..response.body().len().min(QUOTE_MAX)]);
    let quote = if is_text { body.trim() } else { "unknown" };
    match response.status().as_u16() {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        403 | 406 | 415 => quote.to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        422 => "the server rejected our request due to an error in our request".to_owned(),
        429 => "the server has received too many requests and has asked us to try again later".to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        504 => {
            "the server was unable to return a response in the time allotted, but may still be processing the request"
                .to_owned()
        }
        500.. => format!("an error on the server ({quote:?}) has prevented the request from succeeding"),
        code => format!("the server responded with the status code {code} but did not return more information"),
    }
}

/// The part that admission and conversion reviews have in common.
pub(crate) struct Envelope<'a> {
    api_version: Option<String>,
    kind: Option<String>,
    /// The `response` member, not yet parsed.
    pub response: Option<&'a str>,
}

impl<'a> Envelope<'a> {
    /// Parses a webhook's response.
    pub(crate) fn parse(body: &'a [u8]) -> Result<Self, String> {
        let malformed = |error| format!("couldn't get version/kind; json parse error: {error}");
        let [api_version, kind, response] =
            apimachinery::codec::json::members(body, ["apiVersion", "kind", "response"]).map_err(malformed)?;
        Ok(Self {
            api_version: serde_json::from_str(api_version).map_err(malformed)?,
            kind: serde_json::from_str(kind).map_err(malformed)?,
            response: (response != "null").then_some(response),
        })
    }

    /// Checks the type, as version 1 of the protocols requires.
    pub(crate) fn check_type(&self, api_version: &str, kind: &str) -> Result<(), String> {
        let got_version = self.api_version.as_deref().filter(|text| !text.is_empty()).unwrap_or("/");
        let got_kind = self.kind.as_deref().unwrap_or_default();
        if (got_version, got_kind) == (api_version, kind) {
            return Ok(());
        }
        Err(format!(
            "expected webhook response of {api_version}, Kind={kind}, got {got_version:.256}, Kind={got_kind:.256}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn urls_and_services_give_a_target_and_a_path() {
        let host = |host: &str, port| Target::Host { host: host.to_owned(), port };
        let service = Target::Service { namespace: "ns".to_owned(), name: "hook".to_owned(), port: 8443 };
        for (config, target, url) in [
            (json!({ "url": "https://hooks.example" }), host("hooks.example", 443), "https://hooks.example/"),
            (json!({ "url": "https://hooks//a//b/" }), host("hooks", 443), "https://hooks/a/b"),
            (json!({ "url": "https://[::1]:8443/a/b" }), host("::1", 8443), "https://[::1]:8443/a/b"),
            (
                json!({ "service": { "namespace": "ns", "name": "hook", "port": 8443 } }),
                service,
                "https://hook.ns.svc:8443/",
            ),
        ] {
            let (found, origin, path) = address(WebhookClientConfig::of(&config)).unwrap();
            assert_eq!((found, format!("{origin}{path}").as_str()), (target, url));
        }
        assert!(address(WebhookClientConfig::of(&json!({ "url": "https://a b/" }))).is_err());
    }
}
