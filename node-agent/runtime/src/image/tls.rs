//! TLS for registry connections: system CAs, a private CA and a client certificate.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

/// The `tls` section of one registry.
#[derive(Debug, Clone, Default)]
pub(super) struct Tls {
    pub(super) ca_file: Option<PathBuf>,
    /// The files of the client's certificate and key.
    pub(super) identity: Option<(PathBuf, PathBuf)>,
    pub(super) skip_verify: bool,
}

impl Tls {
    /// Reads the files, and blocks. `needs_ca` makes it an error that no CA is trusted at all.
    pub(super) fn client_config(&self, needs_ca: bool) -> Result<ClientConfig, String> {
        self.with_system_cas(rustls_native_certs::load_native_certs().certs, needs_ca)
    }

    fn with_system_cas(
        &self,
        mut trusted: Vec<CertificateDer<'static>>,
        needs_ca: bool,
    ) -> Result<ClientConfig, String> {
        if let Some(path) = &self.ca_file {
            trusted.extend(certificates("ca_file", path)?);
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        if roots.is_empty() && needs_ca && !self.skip_verify {
            return Err("this node has no CA certificates: install the ca-certificates package, or set tls.ca_file \
                        for this registry in registries.yaml"
                .to_owned());
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { roots, trusted, algorithms, skip: self.skip_verify };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let Some((certificate, key)) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_file(key)
            .map_err(|error| format!("key_file {} must hold a PEM private key: {error}", key.display()))?;
        builder
            .with_client_auth_cert(certificates("cert_file", certificate)?, key)
            .map_err(|error| format!("cert_file and key_file are not a usable pair: {error}"))
    }
}

fn certificates(field: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(format!("{field} {} holds no PEM certificate", path.display())),
        Err(error) => Err(format!("{field} {} cannot be read: {error}", path.display())),
    }
}

/// The usual verification, except that a server may present a trusted certificate itself, as Go allows: what
/// `openssl req -x509` makes for a private registry is marked as a CA, which webpki refuses in a server.
#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    skip: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.skip {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(end_entity)?;
        if self.trusted.iter().any(|trusted| trusted.as_ref() == end_entity.as_ref()) {
            let (_, x509) =
                x509_parser::parse_x509_certificate(end_entity).map_err(|_| CertificateError::BadEncoding)?;
            if !x509.validity().is_valid() {
                return Err(CertificateError::Expired.into());
            }
        } else {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_ca_bundle_is_an_error_only_where_one_is_needed() {
        let error = Tls::default().with_system_cas(Vec::new(), true).unwrap_err();
        assert!(error.contains("ca-certificates"), "{error}");
        Tls::default().with_system_cas(Vec::new(), false).unwrap();
        Tls { skip_verify: true, ..Tls::default() }.with_system_cas(Vec::new(), true).unwrap();
        let empty = tempfile::NamedTempFile::new().unwrap();
        let tls = Tls { ca_file: Some(empty.path().to_owned()), ..Tls::default() };
        assert!(tls.with_system_cas(Vec::new(), true).unwrap_err().contains("no PEM certificate"));
    }
}
