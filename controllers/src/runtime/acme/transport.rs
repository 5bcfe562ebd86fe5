//! The HTTPS client under `instant-acme`. It is bounded in time and size, follows no redirect, and notes `Retry-After`.

use std::error::Error as StdError;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use rustls::ClientConfig;

use crate::acme::Options;

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 256 << 10;

type BoxError = Box<dyn StdError + Send + Sync>;
/// The longest wait, in seconds, that the CA has asked for with a refusal.
pub(super) type RetryAfter = Arc<AtomicI64>;

#[derive(Clone)]
pub(super) struct Transport {
    client: reqwest::Client,
    retry_after: RetryAfter,
}

impl Transport {
    pub(super) fn new(options: &Options, retry_after: RetryAfter) -> Result<Self, BoxError> {
        let mut roots = options.roots.clone();
        if roots.is_empty() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(tls_provider::provider()));
        let tls = tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .https_only(true)
            .timeout(TIMEOUT)
            .redirect(reqwest::redirect::Policy::none());
        let directory: Uri = options.directory.parse()?;
        let host = directory.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let builder = if is_loopback { builder.no_proxy() } else { builder };
        Ok(Self { client: builder.build()?, retry_after })
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, BoxError> {
        let (parts, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let request = reqwest::Request::try_from(Request::from_parts(parts, body.to_bytes()))?;
        let response: Response<reqwest::Body> = self.client.execute(request).await?.into();
        let (parts, body) = response.into_parts();
        if parts.status.as_u16() >= 400 {
            let asked = parts.headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
            let now = jiff::Timestamp::now().as_second();
            self.retry_after.fetch_max(asked.and_then(|text| seconds(text, now)).unwrap_or(0), Ordering::Relaxed);
        }
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
        Ok(BytesResponse { parts, body: Box::new(body) })
    }
}

/// `Retry-After` is a number of seconds, or a date.
fn seconds(text: &str, now: i64) -> Option<i64> {
    let date = || Some(jiff::fmt::rfc2822::parse(text).ok()?.timestamp().as_second() - now);
    text.trim().parse().ok().or_else(date)
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let sending = self.clone().send(request);
        Box::pin(async move { sending.await.map_err(unreached) })
    }
}

/// The outermost error alone does not say what went wrong.
fn unreached(error: BoxError) -> Error {
    let first: &(dyn StdError + 'static) = &*error;
    let causes = std::iter::successors(Some(first), |&error| error.source());
    let causes: Vec<String> = causes.map(ToString::to_string).collect();
    Error::Other(format!("the CA cannot be reached: {}", causes.join(": ")).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let read = ["120", "Thu, 01 Jan 1970 01:00:00 GMT", "soon"].map(|text| seconds(text, 600));
        assert_eq!(read, [Some(120), Some(3000), None]);
    }
}
