//! The checks of peers' certificates that differ from those of the web.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, InvalidDnsNameError, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use x509_parser::extensions::GeneralName;

use crate::route_table::BackendTls;

/// Accepts a certificate that one of the CAs has signed, and that has one of several names.
#[derive(Debug)]
pub(super) struct BackendVerifier {
    roots: RootCertStore,
    names: Vec<ServerName<'static>>,
    /// Domains, of which the certificate must have the wildcard or a name one label below.
    wildcards: Vec<String>,
    uris: Vec<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl BackendVerifier {
    pub(super) fn new(
        roots: RootCertStore,
        how: &BackendTls,
        provider: &CryptoProvider,
    ) -> Result<Self, InvalidDnsNameError> {
        let hostname = (how.dns_names.is_empty() && how.uris.is_empty()).then_some(&how.hostname);
        let names = how.dns_names.iter().chain(hostname).filter(|name| !name.starts_with("*."));
        Ok(Self {
            roots,
            names: names.map(|name| name.clone().try_into()).collect::<Result<_, _>>()?,
            wildcards: how.dns_names.iter().filter_map(|name| name.strip_prefix("*.")).map(str::to_owned).collect(),
            uris: how.uris.clone(),
            algorithms: provider.signature_verification_algorithms,
        })
    }

    /// Accepts a certificate from the roots that has one of the names.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        if self.names.iter().any(|name| verify_server_name(&parsed, name).is_ok()) || self.has_uri_or_wildcard(leaf) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::NotValidForName.into())
        }
    }

    fn has_uri_or_wildcard(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
        let Ok(Some(names)) = parsed.subject_alternative_name() else { return false };
        names.value.general_names.iter().any(|name| match name {
            GeneralName::URI(uri) => self.uris.iter().any(|wanted| wanted == uri),
            GeneralName::DNSName(name) => name
                .split_once('.')
                .is_some_and(|(_, domain)| self.wildcards.iter().any(|wanted| wanted.eq_ignore_ascii_case(domain))),
            _ => false,
        })
    }
}

/// Asks for a certificate, and accepts any or none. A client that sends one must still hold its key.
#[derive(Debug)]
pub(super) struct AnyClient(pub(super) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
