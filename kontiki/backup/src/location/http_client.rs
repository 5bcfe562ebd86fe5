//! The HTTP client under `object_store`, on the TLS stack that the rest of Kontiki uses.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use http_body_util::BodyExt as _;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    },
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use url::{Host, Url};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For a response's headers, and for each piece of its body.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A request's body gets the time that it needs at this speed.
const BYTES_A_SECOND_MIN: u64 = 16 << 10;

#[derive(Clone, Debug)]
pub(super) struct Client(reqwest::Client);

impl Client {
    pub(super) fn new(endpoint: &Url, ca_file: Option<&Path>) -> Result<Self> {
        let roots = if endpoint.scheme() == "https" { roots(ca_file)? } else { RootCertStore::empty() };
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(concat!("kontiki/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none());
        let is_loopback = match endpoint.host() {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            host => host == Some(Host::Domain("localhost")),
        };
        Ok(Self(if is_loopback { builder.no_proxy() } else { builder }.build()?))
    }
}

fn roots(ca_file: Option<&Path>) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    let Some(path) = ca_file else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(roots);
    };
    let pem = CertificateDer::pem_file_iter(path).with_context(|| format!("--backup-ca-file {}", path.display()))?;
    roots.add_parsable_certificates(pem.map_while(Result::ok));
    ensure!(!roots.is_empty(), "--backup-ca-file {} holds no certificate: give a PEM file", path.display());
    Ok(roots)
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit = STALL_TIMEOUT + Duration::from_secs(request.body().content_length() as u64 / BYTES_A_SECOND_MIN);
        let (parts, body) = request.into_parts();
        let request = http::Request::from_parts(parts, body.collect().await?.to_bytes());
        let sent = tokio::time::timeout(limit, self.0.execute(request.try_into().map_err(failure)?)).await;
        let response = sent.map_err(|late| HttpError::new(HttpErrorKind::Timeout, late))?.map_err(failure)?;
        Ok(http::Response::from(response).map(|body| HttpResponseBody::new(body.map_err(failure))))
    }
}

/// The kind decides whether the request is sent again.
fn failure(error: reqwest::Error) -> HttpError {
    let kind = match &error {
        error if error.is_builder() => HttpErrorKind::InvalidRequest,
        error if error.is_connect() => HttpErrorKind::Connect,
        _ => HttpErrorKind::Interrupted,
    };
    HttpError::new(kind, error.without_url())
}
