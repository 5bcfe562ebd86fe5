//! Verifies the certificate of a server that the operator has named, such as a webhook or a registry, as Go does.
//!
//! The caller chooses a [`Trust`], and [`client_builder`] begins a TLS configuration with it. A server is accepted if its certificate
//! has the requested name and is valid now, and either leads to a trusted CA or is itself in the bundle. webpki alone would refuse the
//! second case for what `openssl req -x509` makes, because that is marked as a CA.
//!
//! Even with [`Trust::Any`], the server must hold the key of its certificate. Revocation is not checked.

use std::sync::{Arc, LazyLock};

use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, RootCertStore,
    client::{
        WantsClientCert, danger::ServerCertVerified, verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

/// Which servers a client accepts.
#[derive(Debug)]
pub enum Trust {
    /// It accepts every certificate.
    Any,
    /// It trusts the CAs of this machine, which are read at the first handshake of the process.
    System,
    /// It trusts these certificates only.
    Bundle(Bundle),
}

/// Certificates that are trusted both as CAs and as the certificates of servers.
#[derive(Debug)]
pub struct Bundle {
    roots: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
}

impl Bundle {
    /// Certificates that cannot be parsed are not used as CAs.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { roots, certificates }
    }

    /// Whether it has no usable certificate.
    pub fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }
}

/// Begins a client's configuration. The caller adds the client's own certificate, or none.
pub fn client_builder(trust: Trust) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let provider = Arc::new(tls_provider::provider());
    let algorithms = provider.signature_verification_algorithms;
    let verifier = tls_provider::server_verifier(Box::new(move |leaf, intermediates, name, now| {
        verify(&trust, leaf, intermediates, name, now, &algorithms)
    }));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
}

/// Checks a server's certificate against `trust` and the server's name.
fn verify(
    trust: &Trust,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    name: &ServerName<'_>,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<ServerCertVerified, rustls::Error> {
    let (roots, listed): (&RootCertStore, bool) = match trust {
        Trust::Any => return Ok(ServerCertVerified::assertion()),
        Trust::System => (&*SYSTEM_ROOTS, false),
        Trust::Bundle(bundle) => (&bundle.roots, bundle.certificates.iter().any(|known| known[..] == leaf[..])),
    };
    let parsed = ParsedCertificate::try_from(leaf)?;
    if listed {
        check_validity(leaf, now)?;
    } else {
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms.all)?;
    }
    verify_server_name(&parsed, name)?;
    Ok(ServerCertVerified::assertion())
}

fn check_validity(certificate: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > parsed.validity().not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}
