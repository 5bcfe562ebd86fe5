//! TLSRoutes, client certificates and BackendTLSPolicies, with real handshakes.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

use super::*;

const HTTPS: &str = "protocol: HTTPS, tls: {certificateRefs: [{name: site}]}";

struct Authority(CertifiedIssuer<'static, KeyPair>);

struct Identity(rcgen::Certificate, KeyPair);

impl Authority {
    fn new() -> Self {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(rcgen::DnType::CommonName, "CA");
        Self(CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap())
    }

    /// For DNS names and URIs, with spaces between them.
    fn issue(&self, names: &str) -> Identity {
        let (mut parameters, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        for name in names.split(' ') {
            let kind = if name.contains(':') { SanType::URI } else { SanType::DnsName };
            parameters.subject_alt_names.push(kind(name.try_into().unwrap()));
        }
        Identity(parameters.signed_by(&key, &self.0).unwrap(), key)
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        Arc::new(roots)
    }

    fn config_map(&self, name: &str) -> String {
        format!("{},", json!({"kind": "ConfigMap", "metadata": {"name": name}, "data": {"ca.crt": self.0.pem()}}))
    }

    /// A client that trusts this CA alone. Its connections resume earlier ones.
    fn client(&self, identity: Option<&Identity>) -> TlsConnector {
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
        let builder = builder.with_root_certificates(self.roots());
        TlsConnector::from(Arc::new(match identity {
            Some(identity) => builder.with_client_auth_cert(identity.chain(), identity.key()).unwrap(),
            None => builder.with_no_client_auth(),
        }))
    }

    /// A backend that responds with the server name that it got, and with whether the client has a certificate.
    async fn backend(&self, names: &str) -> SocketAddr {
        let clients = WebPkiClientVerifier::builder_with_provider(self.roots(), provider()).allow_unauthenticated();
        let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
        let (own, builder) = (self.issue(names), builder.with_client_cert_verifier(clients.build().unwrap()));
        let acceptor = TlsAcceptor::from(Arc::new(builder.with_single_cert(own.chain(), own.key()).unwrap()));
        let (socket, address) = listen().await;
        let serve = async |stream: tokio_rustls::Accept<TcpStream>| {
            let mut stream = stream.await?;
            let (_, session) = stream.get_ref();
            let client = session.peer_certificates().map_or("anonymous", |_| "certified");
            let text = format!("{} {client}", session.server_name().unwrap_or_default());
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}", text.len());
            let mut head = Vec::new();
            while stream.read_buf(&mut head).await? > 0 {
                if head.ends_with(b"\r\n\r\n") {
                    head.clear();
                    stream.write_all(response.as_bytes()).await?;
                }
            }
            stream.shutdown().await
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                tokio::spawn(serve(acceptor.accept(stream)));
            }
        });
        address
    }
}

impl Identity {
    fn chain(&self) -> Vec<CertificateDer<'static>> {
        vec![self.0.der().clone()]
    }

    fn key(&self) -> PrivateKeyDer<'static> {
        self.1.serialize_der().try_into().unwrap()
    }

    fn secret(&self, name: &str) -> String {
        let data =
            json!({"tls.crt": STANDARD.encode(self.0.pem()), "tls.key": STANDARD.encode(self.1.serialize_pem())});
        format!("{},", json!({"kind": "Secret", "metadata": {"name": name}, "data": data}))
    }
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(tls_provider::provider())
}

async fn connect(client: &TlsConnector, to: SocketAddr, name: &'static str) -> Option<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(to).await.unwrap();
    timeout(TIMEOUT, client.connect(name.try_into().unwrap(), stream)).await.unwrap().ok()
}

/// The first line of the body, or the status if that is not 200, or `refused`.
async fn get(stream: Option<TlsStream<TcpStream>>, host: &str) -> String {
    let Some(mut stream) = stream else { return "refused".to_owned() };
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes()).await.ok();
    let mut response = Vec::with_capacity(4096);
    loop {
        if timeout(TIMEOUT, stream.read_buf(&mut response)).await.unwrap().unwrap_or(0) == 0 {
            return "refused".to_owned();
        }
        let text = String::from_utf8_lossy(&response);
        if let Some(line) = text.split_once("\r\n\r\n").and_then(|(_, body)| body.lines().next()) {
            return if &text[9..12] == "200" { line } else { &text[9..12] }.to_owned();
        }
    }
}

fn policy(name: &str, target: &str, validation: &str) -> String {
    let spec = format!("targetRefs: [{{group: '', kind: Service, {target}}}], validation: {{{validation}}}");
    format!("{{kind: BackendTLSPolicy, metadata: {{name: {name}}}, spec: {{{spec}}}}},")
}

#[tokio::test]
async fn one_port_passes_tls_on_or_ends_it_by_the_server_name() {
    let listeners = format!(
        "listeners: [
        {{name: through, port: 443, protocol: TLS, hostname: '*.p.test', tls: {{mode: Passthrough}}}},
        {{name: ended, port: 443, protocol: TLS, hostname: t.test, tls: {{mode: Terminate, certificateRefs: [{{name: site}}]}}}},
        {{name: one, port: 443, hostname: one.test, {HTTPS}}}, {{name: two, port: 443, hostname: two.test, {HTTPS}}}]"
    );
    let ca = Authority::new();
    let objects = [
        ca.issue("t.test one.test two.test y.p.test").secret("site"),
        route_of("TLSRoute", "a", "through", "hostnames: [x.p.test]"),
        route_of("TLSRoute", "a", "later", "hostnames: [x.p.test]"),
        route_of("TLSRoute", "a", "plain", "hostnames: [t.test]"),
        route("a", "web", ""),
    ];
    let case = Case::new(&listeners, &objects.concat());
    assert!(!case.statuses().contains('='), "{}", case.statuses());
    let (served, client) = (case.served_by(&[("through", ca.backend("*.p.test").await)]).await, ca.client(None));
    for (name, host, expected) in [
        ("x.p.test", "any", "x.p.test anonymous"),
        ("y.p.test", "y.p.test", "refused"),
        ("t.test", "any", "plain /"),
        ("one.test", "one.test", "web /"),
        ("one.test", "two.test", "421"),
        ("one.test", "t.test", "421"),
        ("one.test", "x.p.test", "421"),
        ("one.test", "unknown.test", "404"),
    ] {
        assert_eq!(get(connect(&client, served.ports[&443], name).await, host).await, expected, "{name} {host}");
    }
}

#[tokio::test]
async fn a_client_needs_a_certificate_that_its_port_accepts_now() {
    let validation = |ca: &str, more: &str| format!("{{validation: {{caCertificateRefs: [{{name: {ca}}}], {more}}}}}");
    let (strict, lenient) = (validation("ca", ""), validation("ca", "mode: AllowInsecureFallback"));
    let spec = format!(
        "tls: {{frontend: {{default: {strict}, perPort: [{{port: 444, tls: {lenient}}}, {{port: 445, tls: {}}}]}}}},
        listeners: [{{name: strict, port: 443, {HTTPS}}}, {{name: lenient, port: 444, {HTTPS}}}, {{name: broken, port: 445, {HTTPS}}}]",
        validation("absent", "")
    );
    let (ca, other) = (Authority::new(), Authority::new());
    let objects = ca.issue("a.test").secret("site") + &route("a", "web", "");
    let case = Case::new(&spec, &(ca.config_map("ca") + &objects));
    case.reports(expect![[r"
        gateway Accepted=True/ListenersNotValid ResolvedRefs=False/ListenersNotResolved InsecureFrontendValidationMode=True/ConfigurationChanged
        listener strict (1) ok
        listener lenient (1) ok
        listener broken (1) Accepted=False/NoValidCACertificate Programmed=False/Invalid ResolvedRefs=False/InvalidCACertificateRef
        web ok
    "]]);
    let mut served = case.served_by(&[]).await;
    assert!(!served.ports.contains_key(&445));
    let (strict, lenient) = (served.ports[&443], served.ports[&444]);
    let [known, stranger, anonymous] =
        [Some(ca.issue("c")), Some(other.issue("c")), None].map(|it| ca.client(it.as_ref()));
    // The session of the lenient port must not open the strict one.
    for (client, expected) in [(&known, "web /"), (&stranger, "refused"), (&anonymous, "refused")] {
        assert_eq!(get(connect(client, lenient, "a.test").await, "a.test").await, "web /");
        assert_eq!(get(connect(client, strict, "a.test").await, "a.test").await, expected);
    }

    let mut earlier = connect(&known, strict, "a.test").await.unwrap();
    earlier.write_all(b"HEAD / HTTP/1.1\r\nHost: a.test\r\n\r\n").await.unwrap();
    assert!(read_until(&mut earlier, "\r\n\r\n").await.starts_with("HTTP/1.1 200"));
    served.apply(&Case::new(&spec, &(other.config_map("ca") + &objects)).output.configuration, &[]).await;
    assert_eq!(get(Some(earlier), "a.test").await, "421");
    assert_eq!(get(connect(&known, strict, "a.test").await, "a.test").await, "refused");
    assert_eq!(get(connect(&stranger, strict, "a.test").await, "a.test").await, "web /");
}

#[tokio::test]
async fn a_backend_with_a_policy_is_verified_or_gets_nothing() {
    let (ca, other) = (Authority::new(), Authority::new());
    let names = |names: &str| format!("hostname: sni.test, subjectAltNames: [{names}]");
    let cases = [
        ("good", "ca", "hostname: b.test".to_owned(), "b.test certified"),
        ("misnamed", "ca", "hostname: c.test".to_owned(), "502"),
        ("untrusted", "other", "hostname: b.test".to_owned(), "502"),
        ("dns", "ca", names("{type: Hostname, hostname: b.test}"), "sni.test certified"),
        ("wild", "ca", names("{type: Hostname, hostname: '*.w.test'}"), "sni.test certified"),
        ("uri", "ca", names("{type: URI, uri: 'spiffe://test/b'}"), "sni.test certified"),
        ("replaced", "ca", names("{type: URI, uri: 'spiffe://test/c'}").replace("sni.", "b."), "502"),
        ("no-ca", "absent", "hostname: b.test".to_owned(), "500"),
        ("system", "ca", "hostname: b.test, wellKnownCACertificates: System".to_owned(), "500"),
    ];
    let mut objects = [ca.config_map("ca"), other.config_map("other"), ca.issue("gw").secret("own")].concat();
    for (name, ca, fields, _) in &cases {
        objects += &policy(name, &format!("name: {name}"), &format!("caCertificateRefs: [{{name: {ca}}}], {fields}"));
        objects += &route("a", name, &format!("hostnames: [{name}.test]"));
    }
    let wrong = "caCertificateRefs: [{name: other}], hostname: b.test";
    objects += &[("second", "name: good"), ("portless", "name: good, sectionName: x"), ("unused", "name: x")]
        .map(|(name, to)| policy(name, to, wrong))
        .concat();
    let spec = |secret: &str| format!("{HTTP}, tls: {{backend: {{clientCertificateRef: {{name: {secret}}}}}}}");
    let case = Case::new(&spec("own"), &objects);
    let faults: Vec<String> = case.statuses().lines().filter(|line| line.contains('=')).map(str::to_owned).collect();
    expect![[r"
        no-ca Accepted=False/NoValidCACertificate ResolvedRefs=False/InvalidCACertificateRef
        system Accepted=False/Invalid
        second Accepted=False/Conflicted
        portless Accepted=False/TargetNotFound
        no-ca ResolvedRefs=False/UnsupportedProtocol
        system ResolvedRefs=False/UnsupportedProtocol"]]
    .assert_eq(&faults.join("\n"));

    // All share one endpoint, whose pooled connections must serve only the policy that verified them.
    let backend = ca.backend("b.test x.w.test spiffe://test/b").await;
    let served = case.served_by(&cases.each_ref().map(|(name, ..)| (*name, backend))).await;
    for (name, _, _, expected) in cases {
        assert_eq!(served.outcome(&format!("{name}.test/")).await, expected, "{name}");
    }
    let without_identity = Case::new(&spec("absent"), &objects);
    assert!(without_identity.statuses().starts_with("gateway ResolvedRefs=False/InvalidClientCertificateRef\n"));
    without_identity.serves("good.test/ -> 500").await;
}

#[tokio::test]
async fn a_changed_ca_applies_to_a_backend_with_open_connections() {
    let (ca, other) = (Authority::new(), Authority::new());
    let objects =
        policy("p", "name: web", "caCertificateRefs: [{name: ca}], hostname: b.test") + &route("a", "web", "");
    let (endpoints, mut served) = ([("web", ca.backend("b.test").await)], Served::empty(|_| {}));
    for (trusted, expected) in [(&ca, "b.test anonymous"), (&other, "502"), (&ca, "b.test anonymous")] {
        served.apply(&Case::new(HTTP, &(trusted.config_map("ca") + &objects)).output.configuration, &endpoints).await;
        assert_eq!(served.outcome("a.test/").await, expected);
    }
}
