//! Addresses and credentials for the API of a cluster, and clients made from them.

pub(crate) mod plugin;
mod transport;

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::text::printable;
use apimachinery::view::{View as _, meta::v1::Status};
use bytes::Bytes;
use client::masters::SERVER_NAME;
use futures_util::future::join_all;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::{Body, Incoming};
use kontiki_pki::{Pair, Signed};
use serde::de::DeserializeOwned;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;

pub use plugin::Plugin;
pub use transport::Transport;

/// For TCP and TLS together: the kernel of a paused master still accepts connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const JSON_BYTES_MAX: usize = 16 << 20;

/// How to reach the API of one cluster.
#[derive(Clone)]
pub struct ApiAccess {
    /// `https://host:port` of each known master, or of an address in front of them.
    pub servers: Vec<String>,
    /// The cluster's CAs, PEM.
    pub authority: String,
    /// The client certificate.
    pub identity: Option<Pair>,
    /// A bearer token.
    pub token: Option<String>,
    /// The credential plugin that has given the certificate or the token, and renews it.
    pub plugin: Option<Arc<Plugin>>,
}

/// A master's response with a status other than 2xx.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The HTTP status of the response.
    pub code: StatusCode,
    message: String,
}

impl Refusal {
    /// The message is the master's, and is made safe for a terminal.
    pub fn new(code: StatusCode, message: &str) -> Self {
        Self { code, message: printable(message) }
    }
}

impl ApiAccess {
    /// Fails if the client certificate has expired: a master would only break off the handshake.
    pub fn check_expiry(&self) -> Result<()> {
        let Some(pair) = &self.identity else { return Ok(()) };
        if let Ok(Signed { validity, .. }) = Signed::read(&pair.cert, &self.authority) {
            ensure!(
                apimachinery::clock::now() <= validity.until,
                "the client certificate expired at {}: get a new one with `kontiki kubeconfig` on a master",
                validity.until
            );
        }
        Ok(())
    }

    /// A copy with the credentials for the next request. If they came from a credential plugin and are stale, it runs again.
    pub async fn current(&self) -> Result<Self> {
        let Some(plugin) = self.plugin.clone() else { return Ok(self.clone()) };
        let plugin::Credential { token, identity } = plugin.credential().await?;
        Ok(Self { token, identity, ..self.clone() })
    }

    /// Tells the credential plugin, if there is one, that a master has rejected its credential.
    fn note_status(&self, code: StatusCode) {
        if code == StatusCode::UNAUTHORIZED
            && let Some(plugin) = &self.plugin
        {
            plugin.reject();
        }
    }

    /// The message for a response with the status 401. `owner` says whose credentials these are, and `message` is the master's.
    pub fn explain_rejection(&self, owner: &str, message: &str) -> String {
        let (what, fix) = match (&self.plugin, &self.token) {
            (Some(_), _) => {
                ("credential", "sign in again, and check that the masters trust the issuer of its credential plugin")
            }
            (None, Some(_)) => ("token", "it may have expired or be for another cluster, so replace it with a new one"),
            (None, None) => ("client certificate", "get a new one with `kontiki kubeconfig` on a master"),
        };
        format!("the {what} of {owner} was rejected ({message}): {fix}")
    }

    fn has_certificate_of(&self, other: &Self) -> bool {
        self.identity.as_ref().map(|pair| &pair.cert) == other.identity.as_ref().map(|pair| &pair.cert)
    }

    /// The TLS configuration, with the client certificate if there is one.
    pub fn tls(&self) -> Result<Arc<rustls::ClientConfig>> {
        let identity = self.identity.as_ref().map(|pair| (pair.cert.as_bytes(), pair.key.as_bytes()));
        Ok(client::tls::client_config(self.authority.as_bytes(), identity)?)
    }

    /// The addresses of the servers. One whose name does not resolve is left out, unless none does.
    pub async fn addresses(&self) -> Result<Vec<SocketAddr>> {
        let resolved = join_all(self.servers.iter().map(|server| resolve(server))).await;
        let addresses: BTreeSet<SocketAddr> = resolved.iter().flatten().flatten().copied().collect();
        if addresses.is_empty() {
            let error = resolved.into_iter().find_map(Result::err);
            return Err(error.unwrap_or_else(|| anyhow!("the kubeconfig names no master")));
        }
        Ok(addresses.into_iter().collect())
    }

    /// A client that fails over between the masters, and probes them until it is dropped. `component` becomes the User-Agent.
    pub async fn client(&self, component: &'static str) -> Result<kube::Client> {
        Ok(Transport::start(self, CancellationToken::new()).await?.client(component))
    }

    /// The `Authorization` header, if there is a token.
    pub fn bearer(&self) -> Result<Option<HeaderValue>> {
        let Some(token) = &self.token else { return Ok(None) };
        let mut value = HeaderValue::try_from(format!("Bearer {token}")).context("the token is malformed")?;
        value.set_sensitive(true);
        Ok(Some(value))
    }

    /// A TLS connection to one master, with the present certificate. A credential plugin needs [`Self::current`] first.
    pub async fn connect(&self, address: SocketAddr) -> Result<TlsStream<TcpStream>> {
        let connector = TlsConnector::from(self.tls()?);
        let name = rustls::pki_types::ServerName::try_from(SERVER_NAME)?;
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(connector.connect(name, socket).await?)
    }

    /// A successful response of one master. Any other is a [`Refusal`].
    pub async fn get(&self, address: SocketAddr, path: &str) -> Result<Response<Incoming>> {
        self.send(address, Method::GET, path, Empty::<Bytes>::new(), RESPONSE_TIMEOUT).await
    }

    /// The same for any request, whose response must begin within `limit`.
    pub async fn send(
        &self,
        address: SocketAddr,
        method: Method,
        path: &str,
        body: impl Body<Data: Send, Error: std::error::Error + Send + Sync> + Send + 'static,
        limit: Duration,
    ) -> Result<Response<Incoming>> {
        let current = self.current().await?;
        let connected = timeout(CONNECT_TIMEOUT, current.connect(address)).await;
        let stream = connected.map_err(|_| anyhow!("no response"))?.map_err(explain)?;
        let (mut sender, _) = client_base::http1::handshake(stream).await?;
        let mut request = Request::builder().method(method).uri(path);
        request = request.header(header::HOST, SERVER_NAME).header(header::USER_AGENT, "kontiki");
        if let Some(bearer) = current.bearer()? {
            request = request.header(header::AUTHORIZATION, bearer);
        }
        let sent = sender.send_request(request.body(body)?);
        let response = timeout(limit, sent).await.map_err(|_| anyhow!("no response"))??;
        let code = response.status();
        self.note_status(code);
        if code.is_success() {
            return Ok(response);
        }
        let status: serde_json::Value = json(response).await.unwrap_or_default();
        let message = match Status::of(&status).message() {
            "" => code.to_string(),
            message => printable(message),
        };
        Err(Refusal { code, message }.into())
    }

    /// The same, decoded.
    pub async fn get_json<T: DeserializeOwned>(&self, address: SocketAddr, path: &str) -> Result<T> {
        json(self.get(address, path).await?).await
    }
}

fn explain(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<std::io::Error>().and_then(|io| io.get_ref()?.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            anyhow!("{error}; if the cluster or its CA was replaced, get a new file with `kontiki kubeconfig`")
        }
        _ => error,
    }
}

/// Decodes the body of a response.
pub async fn json<T: DeserializeOwned>(response: Response<Incoming>) -> Result<T> {
    let body = timeout(RESPONSE_TIMEOUT, Limited::new(response.into_body(), JSON_BYTES_MAX).collect()).await?;
    let body = body.map_err(|error| anyhow!("cannot read the response: {error}"))?.to_bytes();
    // serde_json's own parser refuses some objects that the API accepts.
    let decode = || anyhow::Ok(serde_json::from_value(apimachinery::codec::json::to_value(&body)?)?);
    decode().context("the response is not understood: upgrade this kontiki")
}

/// The host, without brackets, and the port of `https://host[:port]`.
pub fn host_and_port(url: &str) -> Result<(String, Option<u16>)> {
    let parsed = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("https"));
    let parsed = parsed.filter(|uri| uri.path() == "/" && uri.query().is_none());
    let parts = parsed.as_ref().and_then(|uri| {
        let (host, port) = (uri.host().filter(|host| !host.is_empty())?, uri.port_u16().filter(|port| *port > 0));
        // Anything else in the authority, such as a user or a port out of range, would be dropped unnoticed.
        let whole = port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        (uri.authority()?.as_str() == whole).then(|| (host.trim_matches(['[', ']']).to_owned(), port))
    });
    let Some(parts) = parts else { bail!("{url:?} is not like https://host:6443") };
    Ok(parts)
}

async fn resolve(url: &str) -> Result<Vec<SocketAddr>> {
    let (host, port) = host_and_port(url)?;
    let found = tokio::net::lookup_host((host.as_str(), port.unwrap_or(443))).await;
    Ok(found.with_context(|| format!("cannot resolve {host}"))?.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_names_the_owner_and_the_fix_but_not_the_token() {
        let token = Some("secret".to_owned());
        let mut access =
            ApiAccess { servers: Vec::new(), authority: String::new(), identity: None, token, plugin: None };
        assert_eq!(
            access.explain_rejection("user \"ann\" in config", "Unauthorized"),
            "the token of user \"ann\" in config was rejected (Unauthorized): it may have expired or be for another cluster, \
             so replace it with a new one"
        );
        access.token = None;
        assert!(access.explain_rejection("ann", "Unauthorized").contains("`kontiki kubeconfig`"));
    }

    #[test]
    fn a_server_is_a_host_and_perhaps_a_port() {
        assert_eq!(host_and_port("https://[fd00::1]:6443").unwrap(), ("fd00::1".to_owned(), Some(6443)));
        assert_eq!(host_and_port("https://api.example/").unwrap(), ("api.example".to_owned(), None));
        for bad in ["http://a", "a", "https://a/b", "https://a:0", "https://a:99999", "https://u@a", "https://:1"] {
            assert!(host_and_port(bad).is_err(), "{bad}");
        }
    }
}
