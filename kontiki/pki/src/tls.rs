//! TLS on the API server's and the agents' ports: a client certificate is optional, and an invalid one is rejected.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use anyhow::{Context as _, Result};
use client::tls::ServerCertificate;
use kontiki_api::revocation::Certificate;
use parking_lot::RwLock;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime, pem::PemObject as _},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use store::Store;

use crate::certificates::Pair;

/// Serves `identity`, until another certificate takes its place in the second value. `signer` is the CA of `identity`.
///
/// # Errors
/// Certificates or a key that cannot be read or do not fit together.
pub fn server_config(
    verifier: Arc<ClientVerifier>,
    signer: &str,
    identity: &Pair,
) -> Result<(Arc<ServerConfig>, Arc<ServerCertificate>)> {
    let shown = ServerCertificate::new(chain(signer, identity).as_bytes(), identity.key.as_bytes());
    let shown = Arc::new(shown.context("the API server's certificate is damaged")?);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(shown.clone());
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.time_provider = Arc::new(client::tls::ProcessClock);
    Ok((Arc::new(config), shown))
}

/// A certificate followed by its CA, so that a joining machine finds the hash of its token in the chain.
pub fn chain(authority: &str, identity: &Pair) -> String {
    format!("{}\n{authority}", identity.cert)
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(tls_provider::provider())
}

fn roots(bundle: &str) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
        roots.add(certificate.context("the cluster CA is damaged")?)?;
    }
    Ok(roots)
}

/// Verifies client certificates against CAs and revocations that change while the port is open.
pub struct ClientVerifier {
    trusted: RwLock<Trusted>,
    /// Revocation rows by their keys. Only agents have them here: an API server refuses the request instead, with a reason.
    revocations: RwLock<BTreeMap<String, String>>,
    /// Says which valid certificates get no connection at all.
    is_shut_out: Option<Box<ShutOut>>,
}

type ShutOut = dyn Fn(&Certificate) -> bool + Send + Sync;

impl std::fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientVerifier")
    }
}

struct Trusted {
    bundle: String,
    verifier: Arc<dyn ClientCertVerifier>,
    /// rustls borrows these past any lock, so they are leaked: about 100 bytes for each change of the CAs.
    hints: &'static [DistinguishedName],
}

impl Trusted {
    fn new(bundle: &str) -> Result<Self> {
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(bundle)?), provider()).build()?;
        Ok(Self { bundle: bundle.to_owned(), hints: verifier.root_hint_subjects().to_vec().leak(), verifier })
    }
}

impl ClientVerifier {
    /// A verifier that trusts these CAs (PEM), and knows no revocations yet.
    pub fn new(bundle: &str) -> Result<Arc<Self>> {
        Self::shutting_out(bundle, None)
    }

    /// The same, and the handshake fails for the certificates that `is_shut_out` names. To their holders, the port looks dead.
    pub fn shutting_out(bundle: &str, is_shut_out: Option<Box<ShutOut>>) -> Result<Arc<Self>> {
        Ok(Arc::new(Self { trusted: RwLock::new(Trusted::new(bundle)?), revocations: RwLock::default(), is_shut_out }))
    }

    /// Trusts exactly these CAs (PEM) from the next handshake on.
    pub fn trust(&self, bundle: &str) -> Result<()> {
        if self.trusted.read().bundle != bundle {
            *self.trusted.write() = Trusted::new(bundle)?;
        }
        Ok(())
    }

    /// Replaces the revocations that handshakes are checked against.
    pub fn set_revocations(&self, rows: BTreeMap<String, String>) {
        *self.revocations.write() = rows;
    }

    fn current(&self) -> Arc<dyn ClientCertVerifier> {
        self.trusted.read().verifier.clone()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trusted.read().hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.current().verify_client_cert(leaf, chain, now)?;
        let rows = self.revocations.read();
        let row = |key: &str| rows.get(key).map(|value| value.clone().into());
        if !rows.is_empty() && Certificate::parse(leaf).is_none_or(|leaf| leaf.refusal(row).is_some()) {
            return Err(CertificateError::Revoked.into());
        }
        if let Some(is_shut_out) = &self.is_shut_out
            && Certificate::parse(leaf).is_some_and(|leaf| is_shut_out(&leaf))
        {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current().verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current().verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current().supported_verify_schemes()
    }
}

/// How a master reaches the agents. The server name of a connection is the node's name.
pub fn kubelet_client(bundle: &str, pki: &Path, store: &Store) -> Result<Arc<ClientConfig>> {
    let Pair { cert, key } = Pair::load(pki, "kubelet-client")?;
    let mut config = client::tls::client_config(bundle.as_bytes(), Some((cert.as_bytes(), key.as_bytes())))?;
    let algorithms = provider().signature_verification_algorithms;
    let (roots, store) = (roots(bundle)?, store.clone());
    // It accepts a node's serving certificate by its common name, unless it is revoked.
    let verifier = tls_provider::server_verifier(Box::new(move |leaf, chain, node, now| {
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, chain, now, algorithms.all)?;
        let leaf = Certificate::parse(leaf).filter(|leaf| leaf.node() == Some(&*node.to_str()));
        let leaf = leaf.ok_or(CertificateError::NotValidForName)?;
        match crate::records::refusal(&leaf, &store.view()) {
            Some(_) => Err(CertificateError::Revoked.into()),
            None => Ok(ServerCertVerified::assertion()),
        }
    }));
    let own = Arc::make_mut(&mut config);
    own.dangerous().set_certificate_verifier(verifier);
    own.resumption = Resumption::disabled();
    Ok(config)
}
