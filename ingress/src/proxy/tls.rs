//! TLS: certificates by server name towards clients, and encryption towards endpoints.

use std::{collections::BTreeMap, error::Error, fmt, sync::Arc};

use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    crypto::{self, CryptoProvider},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Shared;
use crate::table::{Certificate, Certificates, Protocol, guard::USERS};

type Failure = Box<dyn Error + Send + Sync>;
/// The key is `None` if the certificate is invalid.
type Loaded = BTreeMap<String, (Certificate, Option<Arc<CertifiedKey>>)>;

pub(super) const H2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

pub(super) struct Tls {
    provider: Arc<CryptoProvider>,
    loaded: Mutex<Arc<Loaded>>,
    self_signed: Arc<CertifiedKey>,
    http1: TlsConnector,
    http2: TlsConnector,
}

impl Tls {
    pub(super) fn new() -> Result<Self, Failure> {
        let provider = Arc::new(crypto::ring::default_provider());
        // An Ingress names no CA for its endpoints.
        let connector = |protocol: &[u8]| {
            let mut config = client::tls::unverified_client_config()?;
            config.alpn_protocols = vec![protocol.to_vec()];
            Ok::<_, Failure>(TlsConnector::from(Arc::new(config)))
        };
        let (http1, http2) = (connector(HTTP1)?, connector(H2)?);
        let self_signed = load(&self_signed("ingress.invalid")?, &provider)?;
        Ok(Self { provider, loaded: Mutex::default(), self_signed, http1, http2 })
    }

    /// New handshakes use these certificates. Only those that have changed are parsed.
    pub(super) fn update(&self, certificates: &Certificates) {
        let previous = Arc::clone(&self.loaded.lock());
        let mut loaded = Loaded::new();
        for (name, certificate) in certificates.iter().filter(|(name, _)| !name.starts_with(USERS)) {
            let key = match previous.get(name) {
                Some((known, key)) if known == certificate => key.clone(),
                _ => load(certificate, &self.provider)
                    .inspect_err(|error| tracing::warn!(secret = name, %error, "a certificate is invalid"))
                    .ok(),
            };
            loaded.insert(name.clone(), (certificate.clone(), key));
        }
        *self.loaded.lock() = Arc::new(loaded);
    }

    /// `None` for a protocol without TLS.
    pub(super) fn connector(&self, protocol: Protocol) -> Option<&TlsConnector> {
        match protocol {
            Protocol::Http1 | Protocol::Http2 => None,
            Protocol::Http1Tls => Some(&self.http1),
            Protocol::Http2Tls => Some(&self.http2),
        }
    }
}

pub(super) fn self_signed(name: &str) -> Result<Certificate, Failure> {
    let key = rcgen::KeyPair::generate()?;
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()])?;
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "Kontiki ingress default certificate");
    Ok(Certificate { chain: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

fn load(certificate: &Certificate, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, Failure> {
    let chain = CertificateDer::pem_slice_iter(certificate.chain.as_bytes()).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes())?;
    Ok(Arc::new(CertifiedKey::from_der(chain, key, provider)?))
}

/// Accepts clients of one port, with the certificates that are current at each handshake.
pub(super) fn acceptor(shared: &Arc<Shared>, port: u16) -> Result<TlsAcceptor, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&shared.tls.provider))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Resolver { shared: Arc::clone(shared), port }));
    config.alpn_protocols = vec![H2.to_vec(), HTTP1.to_vec(), b"http/1.0".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

struct Resolver {
    shared: Arc<Shared>,
    port: u16,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Resolver").field("port", &self.port).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (routes, tls) = (self.shared.routes.load(), &self.shared.tls);
        let server_name = hello.server_name().unwrap_or_default().trim_end_matches('.');
        let name = routes.listener(self.port)?.certificates.matching(server_name).next();
        let key = name.and_then(|name| tls.loaded.lock().get(name)?.1.clone());
        Some(key.unwrap_or_else(|| Arc::clone(&tls.self_signed)))
    }
}
