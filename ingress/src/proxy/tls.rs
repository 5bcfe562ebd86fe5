//! TLS towards clients and endpoints: the certificates, and the configurations that are made from them.

use std::{
    collections::{BTreeMap, HashMap},
    error::Error,
    fmt, io,
    sync::Arc,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
    server::{ServerSessionMemoryCache, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{
    Stream,
    verification::{AnyClient, BackendVerifier},
};
use crate::key_pair;
use crate::route_table::{BackendTls, Certificate, ClientValidation, Credentials, Protocol};

type Failure = Box<dyn Error + Send + Sync>;
/// A digest of what a peer is verified against. It stays the same for as long as that does.
pub(super) type Trust = [u8; 32];

pub(super) const H2: &[u8] = b"h2";
const SESSIONS_MAX: usize = 1024;
const HTTP1: &[u8] = b"http/1.1";

pub(super) struct Tls {
    provider: Arc<CryptoProvider>,
    loaded: ArcSwap<Loaded>,
    self_signed: Arc<CertifiedKey>,
    /// Of clients that were not asked for a certificate.
    sessions: Arc<ServerSessionMemoryCache>,
    http1: TlsConnector,
    http2: TlsConnector,
}

/// One version of the certificates, and what has been made from it on first use.
#[derive(Default)]
struct Loaded {
    /// The key is `None` if the certificate is invalid.
    certificates: BTreeMap<String, (Certificate, Option<Arc<CertifiedKey>>)>,
    authorities: BTreeMap<String, String>,
    servers: Mutex<HashMap<Offer, Arc<Server>>>,
    /// For each protocol that is announced.
    connectors: Mutex<HashMap<BackendTls, [Option<Arc<Connector>>; 3]>>,
}

/// What a handshake with a client depends on.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Offer {
    /// A key of [`Credentials::certificates`].
    pub(super) certificate: Option<String>,
    pub(super) is_http: bool,
    pub(super) clients: Option<ClientValidation>,
}

/// Accepts the clients of one [`Offer`]. If it asks them for certificates, it resumes only its own sessions.
pub(super) struct Server {
    pub(super) config: Arc<ServerConfig>,
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    pub(super) trust: Trust,
}

/// Connects to endpoints, and verifies them.
pub(super) struct Connector {
    connector: TlsConnector,
    name: ServerName<'static>,
    pub(super) trust: Trust,
}

impl Connector {
    pub(super) async fn connect(&self, stream: TcpStream) -> io::Result<Stream> {
        Ok(Stream::Right(Box::new(self.connector.connect(self.name.clone(), stream).await?.into())))
    }
}

impl Tls {
    pub(super) fn new() -> Result<Self, Failure> {
        let provider = Arc::new(tls_provider::provider());
        // An Ingress names no CA for its endpoints.
        let connector = |protocol: &[u8]| {
            let mut config = client::tls::unverified_client_config()?;
            config.alpn_protocols = vec![protocol.to_vec()];
            Ok::<_, Failure>(TlsConnector::from(Arc::new(config)))
        };
        let (http1, http2) = (connector(HTTP1)?, connector(H2)?);
        let self_signed = key_pair::load(&self_signed("ingress.invalid")?)?;
        let sessions = ServerSessionMemoryCache::new(SESSIONS_MAX);
        Ok(Self { provider, loaded: ArcSwap::default(), self_signed, sessions, http1, http2 })
    }

    /// New handshakes use these certificates. Only those that have changed are parsed.
    pub(super) fn update(&self, credentials: &Credentials, routes_changed: bool) {
        let previous = self.loaded.load_full();
        let known = previous.certificates.iter().map(|(name, (known, _))| (name, known));
        if !routes_changed && known.eq(&credentials.certificates) && previous.authorities == credentials.authorities {
            return;
        }
        let mut loaded = Loaded { authorities: credentials.authorities.clone(), ..Loaded::default() };
        for (name, certificate) in &credentials.certificates {
            let key = match previous.certificates.get(name) {
                Some((known, key)) if known == certificate => key.clone(),
                _ => key_pair::load(certificate)
                    .inspect_err(|error| tracing::warn!(secret = name, %error, "a certificate is invalid"))
                    .ok(),
            };
            loaded.certificates.insert(name.clone(), (certificate.clone(), key));
        }
        self.loaded.store(Arc::new(loaded));
    }

    /// Encrypts without verifying. `None` for a protocol without TLS.
    pub(super) fn connector(&self, protocol: Protocol) -> Option<&TlsConnector> {
        match protocol {
            Protocol::Http1 | Protocol::Http2 => None,
            Protocol::Http1Tls => Some(&self.http1),
            Protocol::Http2Tls => Some(&self.http2),
        }
    }

    /// `protocol` is announced if it is one with TLS. Fails while a certificate of `how` has not arrived.
    pub(super) fn verifying(&self, how: &BackendTls, protocol: Protocol) -> Result<Arc<Connector>, Failure> {
        let (slot, announced) = match protocol {
            Protocol::Http1 | Protocol::Http2 => (0, None),
            Protocol::Http1Tls => (1, Some(HTTP1)),
            Protocol::Http2Tls => (2, Some(H2)),
        };
        let loaded = self.loaded.load();
        if let Some(known) = loaded.connectors.lock().get(how).and_then(|slots| slots[slot].clone()) {
            return Ok(known);
        }
        let backend = BackendVerifier::new(loaded.roots(&how.authorities)?, how, &self.provider)?;
        let verifier =
            tls_provider::server_verifier(Box::new(move |leaf, chain, _, now| backend.verify(leaf, chain, now)));
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider));
        let builder = builder.with_safe_default_protocol_versions()?;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let mut config = match &how.identity {
            Some(name) => {
                let key = loaded.key(name).ok_or("the client certificate is missing")?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols.extend(announced.map(<[u8]>::to_vec));
        let connector = Arc::new(Connector {
            connector: Arc::new(config).into(),
            name: how.hostname.clone().try_into()?,
            trust: loaded.trust(how, &how.authorities, how.identity.as_ref()),
        });
        loaded.connectors.lock().entry(how.clone()).or_default()[slot] = Some(Arc::clone(&connector));
        Ok(connector)
    }

    /// Fails while a CA of the offer has not arrived.
    pub(super) fn server(&self, offer: &Offer) -> Result<Arc<Server>, Failure> {
        let loaded = self.loaded.load();
        if let Some(known) = loaded.servers.lock().get(offer) {
            return Ok(Arc::clone(known));
        }
        let verifier = match &offer.clients {
            Some(clients) => {
                let roots = Arc::new(loaded.roots(&clients.authorities)?);
                let strict = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&self.provider)).build()?;
                if clients.is_optional { Arc::new(AnyClient(strict)) } else { strict }
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let key = offer.certificate.as_deref().and_then(|name| loaded.key(name));
        let key = key.unwrap_or_else(|| Arc::clone(&self.self_signed));
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::clone(&verifier))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        if offer.clients.is_none() {
            config.session_storage = self.sessions.clone();
        }
        if offer.is_http {
            config.alpn_protocols = vec![H2.to_vec(), HTTP1.to_vec(), b"http/1.0".to_vec()];
        }
        let trust = loaded.trust(&offer.clients, offer.clients.as_ref().map_or(&[], |it| &it.authorities), None);
        let server = Arc::new(Server { config: Arc::new(config), verifier, trust });
        loaded.servers.lock().insert(offer.clone(), Arc::clone(&server));
        Ok(server)
    }
}

impl Loaded {
    fn key(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        self.certificates.get(name)?.1.clone()
    }

    fn roots(&self, names: &[String]) -> Result<RootCertStore, Failure> {
        let mut roots = RootCertStore::empty();
        for name in names {
            let bundle = self.authorities.get(name).ok_or("a CA certificate is missing")?;
            for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
                roots.add(certificate?)?;
            }
        }
        Ok(roots)
    }

    fn trust(&self, settings: &dyn fmt::Debug, authorities: &[String], identity: Option<&String>) -> Trust {
        let mut context = Context::new(&SHA256);
        context.update(format!("{settings:?}").as_bytes());
        let own = identity.and_then(|name| self.certificates.get(name)).map(|(certificate, _)| &certificate.chain);
        for chain in authorities.iter().filter_map(|name| self.authorities.get(name)).chain(own) {
            context.update(&chain.len().to_le_bytes());
            context.update(chain.as_bytes());
        }
        let mut trust = Trust::default();
        trust.copy_from_slice(context.finish().as_ref());
        trust
    }
}

pub(super) fn self_signed(name: &str) -> Result<Certificate, Failure> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()])?;
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "Kontiki ingress default certificate");
    Ok(Certificate { chain: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() })
}
