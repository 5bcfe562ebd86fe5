//! The API server's side of TLS: a client certificate is optional, a false one is refused.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use client::tls::ServerCertificate;
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};

use crate::pki::Pair;

/// Serves `identity`, until another certificate takes its place in the second value.
///
/// # Errors
/// Certificates or a key that cannot be read or do not fit together.
pub fn server_config(authority: &str, identity: &Pair) -> Result<(Arc<ServerConfig>, Arc<ServerCertificate>)> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority.as_bytes()) {
        roots.add(certificate.context("the cluster authority is damaged")?)?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let shown = ServerCertificate::new(chain(authority, identity).as_bytes(), identity.key.as_bytes());
    let shown = Arc::new(shown.context("the API server's certificate is damaged")?);
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier.allow_unauthenticated().build()?)
        .with_cert_resolver(shown.clone());
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.time_provider = Arc::new(client::tls::ProcessClock);
    Ok((Arc::new(config), shown))
}

/// A certificate followed by its authority itself, so that a joining machine finds the hash of its token in the chain.
pub(crate) fn chain(authority: &str, identity: &Pair) -> String {
    format!("{}\n{authority}", identity.cert)
}
