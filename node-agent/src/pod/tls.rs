//! TLS to pods for probes and proxying. As in Kubernetes, the certificate is not verified.

use std::io;
use std::sync::{Arc, LazyLock};

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

static CONFIG: LazyLock<Result<Arc<ClientConfig>, rustls::Error>> =
    LazyLock::new(|| client::tls::unverified_client_config().map(Arc::new));

/// Speaks TLS on a connection to an address or a name, for HTTP/2 if asked.
pub(crate) async fn connect(tcp: TcpStream, host: &str, for_http2: bool) -> io::Result<TlsStream<TcpStream>> {
    let mut config = CONFIG.clone().map_err(io::Error::other)?;
    if for_http2 {
        Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
    }
    TlsConnector::from(config).connect(ServerName::try_from(host.to_owned()).map_err(io::Error::other)?, tcp).await
}
