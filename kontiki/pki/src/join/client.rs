//! The join client: one POST to a master whose certificate chain matches the token.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, body::Bytes};
use kontiki_host::release;
use rustls::{
    CertificateError, ClientConfig, Error, RootCertStore,
    client::{
        WebPkiServerVerifier,
        danger::{ServerCertVerified, ServerCertVerifier as _},
    },
    pki_types::ServerName,
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{net::TcpStream, time::Instant};
use tokio_rustls::client::TlsStream;
use tokio_util::task::AbortOnDropHandle;

use super::{
    NAME_PATH, NameRequest,
    token::{Token, authority_hash},
};
use crate::tls::provider;

/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest answer that is read.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

const UNREACHABLE: &str = "check the address and the port (6443 by default), that the master runs, and its firewall";

/// How long a joining machine retries: masters may be starting.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// Posts `request` to `path` on the master at `url` until a master answers. A refusal comes back at once, with the
/// master's own words; only silence is tried again.
pub async fn post<T: DeserializeOwned>(url: &str, path: &str, token: &Token, request: &impl Serialize) -> Result<T> {
    authority(url)?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let error = match attempt(url, path, Some(token), request).await {
            Ok(Answer::Admitted(response)) => return Ok(response),
            Ok(Answer::Refused(reason)) => return Err(Refused { url: url.to_owned(), reason }.into()),
            Err(error) => error,
        };
        if Instant::now() > deadline || error.is::<UnknownName>() || error.is::<OldMaster>() {
            return Err(error);
        }
        tracing::debug!(error = format!("{error:#}"), "retrying the join");
        tokio::time::sleep(PAUSE).await;
    }
}

/// A master has not admitted this machine.
#[derive(Debug, thiserror::Error)]
#[error("{url} refused: {reason}")]
pub struct Refused {
    url: String,
    /// The master's explanation.
    pub reason: String,
}

/// The master is one of the token's cluster, but does not know itself by the host of the URL.
#[derive(Debug, thiserror::Error)]
#[error(
    "the master's certificate lacks {0}. If the other machines cannot reach its own address, give it an --advertise-address that \
     they can. Otherwise join by its own address, or start it with --tls-san {0} (behind NAT: --external-address)"
)]
struct UnknownName(String);

/// The master lacks a route of the join protocol.
#[derive(Debug, thiserror::Error)]
#[error("{0} runs a release that is too old for this machine: {path}", path = release::upgrade_path())]
struct OldMaster(String);

enum Answer<T> {
    Admitted(T),
    Refused(String),
}

async fn attempt<T: DeserializeOwned>(
    url: &str,
    path: &str,
    token: Option<&Token>,
    request: &impl Serialize,
) -> Result<Answer<T>> {
    let attempt = async {
        let (host, stream) = connect(url, token).await?;
        let (mut sender, driver) = client_base::http1::handshake(stream).await?;
        let _driver = AbortOnDropHandle::new(driver);
        let body = Full::new(Bytes::from(serde_json::to_vec(request)?));
        let request = Request::post(path).header("host", host).header("content-type", "application/json").body(body)?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
        let (status, body) = (head.status, body.to_bytes());
        let text = || String::from_utf8_lossy(&body).trim().replace(char::is_control, " ");
        // The join service refuses in plain text. A Status comes from the Kubernetes API, which gets all unknown paths.
        let is_status =
            head.headers.get("content-type").is_some_and(|it| it.as_bytes().starts_with(b"application/json"));
        if is_status && matches!(status.as_u16(), 401 | 403 | 404) {
            return Err(OldMaster(url.to_owned()).into());
        }
        if status.is_client_error() {
            return Ok(Answer::Refused(text()));
        }
        ensure!(status.is_success(), "{url} answers {status}: {}", text());
        let response = serde_json::from_slice(&body)
            .context("the master's response is not understood: does it run another version?");
        Ok(Answer::Admitted(response?))
    };
    tokio::time::timeout(ATTEMPT_TIMEOUT, attempt)
        .await
        .with_context(|| format!("{url} did not respond within {ATTEMPT_TIMEOUT:?}"))?
}

/// Checks that a master of the token's cluster responds at `url`, and returns the address from which this machine reaches it.
pub async fn probe(url: &str, token: &Token) -> Result<IpAddr> {
    let connected = tokio::time::timeout(ATTEMPT_TIMEOUT, connect(url, Some(token))).await;
    let (_, stream) =
        connected.map_err(|_| anyhow!("{url} did not respond within {ATTEMPT_TIMEOUT:?}: {UNREACHABLE}"))??;
    Ok(stream.get_ref().0.local_addr()?.ip())
}

/// The address at which a master of the token's cluster responds to `url`.
pub async fn locate(url: &str, token: &Token) -> Result<SocketAddr> {
    let (_, stream) = connect(url, Some(token)).await?;
    Ok(stream.get_ref().0.peer_addr()?)
}

/// Fails if the node of a new master could not have this name. Whatever else is wrong is left to the join itself.
pub async fn check_node_name(url: &str, token: &Token, name: &str) -> Result<()> {
    let request = NameRequest { token: token.to_string(), name: name.to_owned() };
    match post_once::<Option<String>>(url, NAME_PATH, Some(token), &request).await.ok().flatten() {
        Some(reason) => Err(Refused { url: url.to_owned(), reason }.into()),
        None => Ok(()),
    }
}

/// One attempt of [`post`]. Without a token, any server is accepted: the request must be public, and the response needs a proof.
pub(super) async fn post_once<T: DeserializeOwned>(
    url: &str,
    path: &str,
    token: Option<&Token>,
    request: &impl Serialize,
) -> Result<T> {
    match attempt(url, path, token, request).await? {
        Answer::Admitted(response) => Ok(response),
        Answer::Refused(reason) => Err(Refused { url: url.to_owned(), reason }.into()),
    }
}

/// The URL's host, and a connection to it, which is verified if there is a token.
async fn connect(url: &str, token: Option<&Token>) -> Result<(String, TlsStream<TcpStream>)> {
    let (host, address) = authority(url)?;
    let tcp = TcpStream::connect(&address).await;
    let tcp = tcp.map_err(|error| anyhow!("no master responds at {address} ({error}): {UNREACHABLE}"))?;
    tcp.set_nodelay(true)?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(tls(token)?));
    let name = ServerName::try_from(host.clone()).with_context(|| format!("{host} is not a host name"))?;
    let stream = connector.connect(name, tcp).await.map_err(|error| {
        let advice = match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
            Some(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
                return UnknownName(host.clone()).into();
            }
            Some(Error::InvalidCertificate(
                CertificateError::NotValidYetContext { .. } | CertificateError::ExpiredContext { .. },
            )) => "the master's certificate is not valid now: check the clocks of both machines".to_owned(),
            _ => format!(
                "{url} is not a master of the token's cluster: check the address, the port (6443 by default), and that the token \
                 is from this cluster"
            ),
        };
        anyhow::Error::from(error).context(advice)
    })?;
    Ok((host, stream))
}

/// Host and address of an `https` URL.
pub fn authority(url: &str) -> Result<(String, String)> {
    let uri: http::Uri =
        url.parse().with_context(|| format!("{url} is not a URL: the format is https://<master>:6443"))?;
    let host = uri.host().filter(|_| uri.scheme_str() == Some("https"));
    let host = host.with_context(|| format!("{url} is not an https URL: the format is https://<master>:6443"))?;
    Ok((host.trim_matches(['[', ']']).to_owned(), format!("{host}:{}", uri.port_u16().unwrap_or(6443))))
}

fn tls(token: Option<&Token>) -> Result<ClientConfig> {
    let wanted = token.map(|token| token.authority_hash.clone());
    // It accepts a chain that contains, and leads to, the authority whose key has this hash.
    let verifier = tls_provider::server_verifier(Box::new(move |leaf, chain, name, now| {
        let Some(wanted) = &wanted else { return Ok(ServerCertVerified::assertion()) };
        let pinned = chain.iter().find(|cert| authority_hash(cert).is_ok_and(|hash| hash == *wanted));
        let authority = pinned.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()
            .map_err(|error| Error::General(error.to_string()))?
            .verify_server_cert(leaf, &[], name, &[], now)
    }));
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.time_provider = Arc::new(client::tls::ProcessClock);
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_urls_name_a_master() {
        assert_eq!(authority("https://10.0.0.1:6443").unwrap(), ("10.0.0.1".into(), "10.0.0.1:6443".into()));
        assert_eq!(authority("https://m1").unwrap(), ("m1".into(), "m1:6443".into()));
        assert_eq!(authority("https://[::1]:7").unwrap(), ("::1".into(), "[::1]:7".into()));
        for url in ["http://10.0.0.1:6443", "10.0.0.1", ""] {
            assert!(authority(url).is_err(), "{url}");
        }
    }
}
