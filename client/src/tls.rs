//! Builds TLS configurations from PEM. `ring` is selected explicitly, so nothing depends on a process-wide default.

mod unverified;

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore};

pub use unverified::unverified_client_config;

/// Why a TLS configuration could not be built.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A PEM text could not be read.
    #[error("the {what} is not a PEM file: check that it is complete and unencrypted")]
    Pem {
        /// Which of the texts.
        what: &'static str,
        /// The reader's reason.
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    /// The authority's file holds no certificate.
    #[error("the certificate authority file holds no certificate")]
    NoAuthority,
    /// rustls refused the material.
    #[error("the TLS certificate or key was rejected")]
    Tls(#[from] rustls::Error),
}

/// Certificates are good by the clock of the process, as everything else is ([`apimachinery::clock`]).
#[derive(Debug)]
pub struct ProcessClock;

impl TimeProvider for ProcessClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(apimachinery::clock::since_epoch()))
    }
}

/// The certificate that a server shows; another takes its place while connections go on.
#[derive(Debug)]
pub struct ServerCertificate(RwLock<Arc<CertifiedKey>>);

impl ServerCertificate {
    /// Shows the first certificate of the chain, with the others behind it.
    pub fn new(chain_pem: &[u8], key_pem: &[u8]) -> Result<Self, Error> {
        Ok(Self(RwLock::new(certified_key(chain_pem, key_pem)?)))
    }

    /// Shows another one from the next handshake on.
    pub fn replace(&self, chain_pem: &[u8], key_pem: &[u8]) -> Result<(), Error> {
        let key = certified_key(chain_pem, key_pem)?;
        *self.0.write() = key;
        Ok(())
    }

    /// The certificate that is shown now, in DER.
    pub fn leaf(&self) -> Option<Vec<u8>> {
        self.0.read().cert.first().map(|certificate| certificate.to_vec())
    }
}

impl ResolvesServerCert for ServerCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.read().clone())
    }
}

fn certified_key(chain_pem: &[u8], key_pem: &[u8]) -> Result<Arc<CertifiedKey>, Error> {
    let chain = certificates(chain_pem, "server certificate")?;
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|source| Error::Pem { what: "server key", source })?;
    Ok(Arc::new(CertifiedKey::from_der(chain, key, &tls_provider::provider())?))
}

/// A client configuration that trusts exactly `authority_pem`, and shows `identity` (certificate chain, key) when given.
pub fn client_config(authority_pem: &[u8], identity: Option<(&[u8], &[u8])>) -> Result<Arc<ClientConfig>, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(authority_pem, "certificate authority")? {
        roots.add(certificate)?;
    }
    if roots.is_empty() {
        return Err(Error::NoAuthority);
    }
    let provider = Arc::new(tls_provider::provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some((certificate_pem, key_pem)) => {
            let key =
                PrivateKeyDer::from_pem_slice(key_pem).map_err(|source| Error::Pem { what: "client key", source })?;
            builder.with_client_auth_cert(certificates(certificate_pem, "client certificate")?, key)?
        }
    };
    config.time_provider = Arc::new(ProcessClock);
    Ok(Arc::new(config))
}

/// The same configuration speaking only `protocol` (ALPN).
pub(crate) fn speaking(config: &ClientConfig, protocol: &[u8]) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![protocol.to_vec()];
    Arc::new(config)
}

fn certificates(pem: &[u8], what: &'static str) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|source| Error::Pem { what, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_authority_is_refused_by_name() {
        assert_eq!(
            client_config(b"", None).unwrap_err().to_string(),
            "the certificate authority file holds no certificate"
        );
    }
}
