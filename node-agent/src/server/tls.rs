//! The server side of TLS. A client certificate is optional: a caller may send a bearer token instead.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};

use super::ServeError;
use crate::base::config::ServerTls;

/// `given` verifies clients in place of the CA of `tls`.
pub(super) fn server_config(
    tls: &ServerTls,
    given: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, ServeError> {
    let failed = |what: &str, error: &dyn std::fmt::Display| ServeError::Tls(format!("{what}: {error}"));
    let provider = Arc::new(tls_provider::provider());
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&tls.client_ca) {
        let certificate = certificate.map_err(|error| failed("client authority", &error))?;
        roots.add(certificate).map_err(|error| failed("client authority", &error))?;
    }
    if roots.is_empty() {
        return Err(failed("client authority", &"no certificate in PEM form"));
    }

    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(|error| failed("client authority", &error))?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| failed("protocol versions", &error))?
        .with_client_cert_verifier(given.unwrap_or(verifier))
        .with_cert_resolver(tls.certificate.clone());
    // A resumed session is not verified, and its certificate may be revoked by then.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.time_provider = Arc::new(client::tls::ProcessClock);
    Ok(config)
}
