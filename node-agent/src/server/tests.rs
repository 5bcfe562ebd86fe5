use std::collections::BTreeMap;
use std::path::Path;

use client::tls::ServerCertificate;
use http_body_util::{BodyExt, Empty};
use hyper::body::Bytes;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerified;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use tokio_rustls::client::TlsStream;

use super::*;
use axum::routing::get as get_route;

/// A configuration whose paths are all `dir`.
pub(super) fn config(dir: &Path, client: kube::Client) -> Config {
    Config {
        node_name: "n1".into(),
        node_ip: "127.0.0.1".parse().unwrap(),
        listen: "127.0.0.1:0".parse().unwrap(),
        dir: dir.into(),
        run_dir: dir.into(),
        log_dir: dir.into(),
        images_dir: dir.into(),
        cgroup_root: "none".into(),
        client,
        tls: Authority::new().server(),
        cluster_domain: "cluster.local".into(),
        labels: BTreeMap::new(),
        max_pods: 110,
        lease_renewal: Duration::from_secs(3),
        lease_duration: Duration::from_secs(10),
        options: crate::Options::default(),
    }
}

/// An authority that signs the server's and the clients' certificates.
struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        Self { certificate, issuer: Issuer::new(params, key) }
    }

    fn sign(&self, user: &str, group: &str) -> (String, String) {
        let mut params = CertificateParams::new(vec!["n1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, user);
        params.distinguished_name.push(DnType::OrganizationName, group);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// What the node `n1` serves with.
    fn server(&self) -> ServerTls {
        let (certificate, key) = self.sign("system:node:n1", "system:nodes");
        let certificate = ServerCertificate::new(certificate.as_bytes(), key.as_bytes()).unwrap();
        ServerTls { certificate: Arc::new(certificate), client_ca: self.certificate.clone().into_bytes() }
    }
}

/// An API that allows to get `nodes/proxy` to the user `metrics` only, and to create it to `executor`.
fn reviewer() -> kube::Client {
    let service = tower::service_fn(|request: http::Request<kube::client::Body>| async move {
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let mut review: SubjectAccessReview = serde_json::from_slice(&body).unwrap();
        let verb = review.spec.resource_attributes.as_ref().and_then(|attributes| attributes.verb.as_deref());
        let asked = (review.spec.user.as_deref(), verb);
        let allowed = matches!(asked, (Some("metrics"), Some("get")) | (Some("executor"), Some("create")));
        review.status = Some(serde_json::from_value(serde_json::json!({ "allowed": allowed })).unwrap());
        let text = serde_json::to_vec(&review).unwrap();
        Ok::<_, std::io::Error>(http::Response::builder().status(201).body(kube::client::Body::from(text)).unwrap())
    });
    kube::Client::new(service, "default")
}

async fn connect(address: SocketAddr, authority: &Authority, identity: Option<(&str, &str)>) -> TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.certificate.as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(tls_provider::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let config = match identity {
        Some((user, group)) => {
            let (certificate, key) = authority.sign(user, group);
            let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
            builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap()
        }
        None => builder.with_no_client_auth(),
    };
    let stream = TcpStream::connect(address).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    connector.connect(ServerName::try_from("n1").unwrap(), stream).await.unwrap()
}

async fn get(address: SocketAddr, authority: &Authority, identity: Option<(&str, &str)>, path: &str) -> u16 {
    let stream = connect(address, authority, identity).await;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    let connection = tokio::task::spawn(connection);
    let request = http::Request::get(path).header("host", "n1").body(Empty::<Bytes>::new()).unwrap();
    let status = sender.send_request(request).await.unwrap().status().as_u16();
    connection.abort();
    status
}

#[tokio::test]
async fn certificates_decide_who_may_ask() {
    let authority = Authority::new();
    let server = Server::bind("127.0.0.1:0".parse().unwrap(), &authority.server(), None).await.unwrap();
    let address = server.address();
    let dir = tempfile::tempdir().unwrap();
    let api = Api {
        config: Arc::new(config(dir.path(), reviewer())),
        pods: PodTable::default(),
        volumes: Default::default(),
    };
    let further = Router::new().route("/exec/{namespace}/{pod}/{container}", get_route(|| async { "" }));
    let further = further.route("/images/{what}", get_route(|| async { "" }));
    let shutdown = CancellationToken::new();
    let serving = tokio::task::spawn(server.run(api, further, shutdown.clone()));
    // More than the port keeps: they must displace each other, not the callers below.
    let mut silent = Vec::new();
    for _ in 0..UNTRUSTED_MAX + 8 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    for (identity, path, status) in [
        (None, "/healthz", 200),
        (Some(("metrics", "tools")), "/healthz", 200),
        (Some(("stranger", "tools")), "/healthz", 403),
        (None, "/pods", 401),
        (None, "/nothing", 404),
        (Some(("kontiki:kubelet-client", "masters")), "/pods", 200),
        (Some(("kontiki:kubelet-client", "masters")), "/runningpods", 200),
        (Some(("kontiki:kubelet-client", "masters")), "/runningpods/", 200),
        (Some(("admin", "system:masters")), "/metrics", 200),
        (Some(("metrics", "tools")), "/metrics", 200),
        (Some(("stranger", "tools")), "/metrics", 403),
        (Some(("admin", "system:masters")), "/containerLogs/shop/none/a", 404),
        (None, "/exec/shop/none/a", 401),
        (Some(("metrics", "tools")), "/exec/shop/none/a", 403),
        (Some(("executor", "tools")), "/exec/shop/none/a", 200),
        (Some(("system:node:n2", "system:nodes")), "/images/content", 200),
        (Some(("system:node:n2", "system:nodes")), "/images/question", 403),
        (Some(("system:node:n2", "system:nodes")), "/pods", 403),
        (Some(("system:node:n2", "tools")), "/images/content", 403),
        (Some(("metrics", "tools")), "/images/content", 403),
        (None, "/images/content", 403),
        (Some(("kontiki:kubelet-client", "masters")), "/images/question", 200),
    ] {
        assert_eq!(get(address, &authority, identity, path).await, status, "{identity:?} {path}");
    }
    let is_open = |stream: &TcpStream| stream.try_read(&mut [0]).is_err();
    assert!(!is_open(&silent[0]) && is_open(&silent[UNTRUSTED_MAX]));
    drop(silent);
    shutdown.cancel();
    serving.await.unwrap();
}

/// Accepts every certificate until the flag is set.
#[derive(Debug, Default)]
struct Revoking(AtomicBool);

impl ClientCertVerifier for Revoking {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(rustls::CertificateError::Revoked.into()),
            false => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

#[tokio::test]
async fn a_transfer_to_a_node_ends_when_that_is_revoked() {
    let (authority, revoking, dir) = (Authority::new(), Arc::new(Revoking::default()), tempfile::tempdir().unwrap());
    let verifier: Arc<dyn ClientCertVerifier> = revoking.clone();
    let server = Server::bind("127.0.0.1:0".parse().unwrap(), &authority.server(), Some(verifier)).await.unwrap();
    let (address, config) = (server.address(), Arc::new(config(dir.path(), reviewer())));
    let api = Api { config, pods: PodTable::default(), volumes: Default::default() };
    let endless = || async { axum::body::Body::from_stream(futures_util::stream::pending::<std::io::Result<Bytes>>()) };
    let further = Router::new().route("/images/content", get_route(endless));
    let _serving = AbortOnDropHandle::new(tokio::spawn(server.run(api, further, CancellationToken::new())));
    let stream = connect(address, &authority, Some(("system:node:n2", "system:nodes"))).await;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = http::Request::get("/images/content").header("host", "n1").body(Empty::<Bytes>::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.status().as_u16(), 200);
    revoking.0.store(true, Ordering::Relaxed);
    let body = tokio::time::timeout(Duration::from_secs(30), response.into_body().collect()).await;
    assert!(body.expect("the connection is closed").is_err());
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_silent_or_stops_in_a_header_is_closed() {
    use tokio::io::AsyncWriteExt;
    for said in ["", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET / HTTP/1.1\r\nho", "GET / HTTP/1.1\r\n\r\nGET /"] {
        let (mut client, server) = tokio::io::duplex(4096);
        client.write_all(said.as_bytes()).await.unwrap();
        let served = requests(server, Router::new(), CancellationToken::new());
        tokio::time::timeout(HEADER_LIMIT * 2, served).await.expect(said);
    }
}

#[test]
fn unusable_certificates_are_named() {
    let tls = ServerTls { client_ca: b"no pem".to_vec(), ..Authority::new().server() };
    let error = tls::server_config(&tls, None).unwrap_err().to_string();
    assert!(error.contains("client authority"), "{error}");
}
