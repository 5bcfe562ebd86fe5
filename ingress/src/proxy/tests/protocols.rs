//! TLS, HTTP/2, gRPC and upgrades.

use hyper::client::conn::http2;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

fn leaf(certificate: &Certificate) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(certificate.chain.as_bytes()).unwrap()
}

pub(super) fn acceptor() -> TlsAcceptor {
    let certificate = tls::self_signed("backend.test").unwrap();
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes()).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(tls_provider::provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    TlsAcceptor::from(Arc::new(builder.with_single_cert(vec![leaf(&certificate)], key).unwrap()))
}

/// Connects as a client that trusts this certificate alone.
async fn connect(fixture: &Fixture, name: &'static str, trusted: &Certificate, protocol: &[u8]) -> io::Result<Stream> {
    let mut roots = RootCertStore::empty();
    roots.add(leaf(trusted)).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(tls_provider::provider()));
    let mut config =
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    let stream = TlsConnector::from(Arc::new(config)).connect(name.try_into().unwrap(), open(fixture.https, "").await);
    Ok(Stream::Right(Box::new(stream.await?.into())))
}

pub(super) async fn http2_client(stream: Stream) -> http2::SendRequest<TestBody> {
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

#[tokio::test]
async fn certificates_follow_the_server_name_and_are_renewed_while_connections_stay() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    let [old, new, other] = ["a.test", "a.test", "b.test"].map(|name| tls::self_signed(name).unwrap());
    let mismatched = Certificate { key: old.key.clone(), ..other.clone() };
    fixture.certificates.extend([("a.test".to_owned(), old.clone()), ("b.test".to_owned(), other.clone())]);
    fixture.certificates.insert("broken.test".to_owned(), mismatched);
    fixture.rules(vec![prefix("", to("web"))]);
    let mut before = connect(&fixture, "a.test", &old, b"http/1.1").await.unwrap();
    assert!(connect(&fixture, "a.test", &new, b"http/1.1").await.is_err());

    fixture.certificates.insert("a.test".to_owned(), new.clone());
    fixture.rules(vec![prefix("", to("web"))]);
    assert!(connect(&fixture, "a.test", &new, b"http/1.1").await.is_ok());
    assert!(connect(&fixture, "b.test", &other, b"http/1.1").await.is_ok());
    before.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    assert_eq!(Reply::read(&mut before).await.seen("x-forwarded-proto"), ["https"]);

    let trusting = fixture.proxy.shared.tls.connector(Protocol::Http1Tls).unwrap();
    for name in ["missing.test", "broken.test", "unknown.test"] {
        let stream = trusting.connect(name.try_into().unwrap(), open(fixture.https, "").await).await.unwrap();
        let presented = &stream.get_ref().1.peer_certificates().unwrap()[0];
        assert!(String::from_utf8_lossy(presented).contains("ingress.invalid"), "{name}");
    }
}

#[tokio::test]
async fn clients_of_both_versions_reach_backends_of_every_protocol() {
    let mut fixture = Fixture::new();
    fixture.backend("plain");
    fixture.endpoints.insert("secure".into(), vec![Echo::start("secure", true).address]);
    let certificate = tls::self_signed("a.test").unwrap();
    fixture.certificates.insert("a.test".into(), certificate.clone());
    for (service, protocol, expected) in [
        ("plain", Protocol::Http1, "plain PUT /x?y"),
        ("plain", Protocol::Http2, "plain PUT http://a.test/x?y"),
        ("secure", Protocol::Http1Tls, "secure PUT /x?y"),
        ("secure", Protocol::Http2Tls, "secure PUT https://a.test/x?y"),
    ] {
        fixture.rules(vec![prefix("", to_with(service, |forward| forward.backends[0].protocol = protocol))]);
        let reply = fixture.ask("PUT /x?y", "Host: a.test\r\nContent-Length: 2\r\n", "hi").await;
        assert_eq!((reply.summary().as_str(), reply.seen("body")), (expected, vec!["hi"]));

        let mut client = http2_client(connect(&fixture, "a.test", &certificate, b"h2").await.unwrap()).await;
        let request = Request::put("https://a.test/x?y").header("cookie", "a=1").header("cookie", "b=2");
        let response = client.send_request(request.body(text("hi")).unwrap()).await.unwrap();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let body = String::from_utf8_lossy(&body);
        assert!(
            body.starts_with(expected) && body.contains("cookie: a=1; b=2\n") && body.contains("body: hi"),
            "{body}"
        );
    }
}

#[tokio::test]
async fn grpc_streams_in_both_directions_and_keeps_its_trailers() {
    let mut fixture = Fixture::new();
    fixture.backend("grpc");
    fixture.rules(vec![prefix("", to_with("grpc", |forward| forward.backends[0].protocol = Protocol::Http2))]);
    let mut client = http2_client(Stream::Left(open(fixture.http, "").await)).await;
    let (frames, mut queued) = tokio::sync::mpsc::channel::<io::Result<Frame<Bytes>>>(1);
    let body = StreamBody::new(stream::poll_fn(move |context| queued.poll_recv(context))).boxed_unsync();
    let request = Request::post("http://a.test/mirror").header("te", "trailers").body(body).unwrap();
    let mut response = client.send_request(request).await.unwrap().into_body();
    for message in ["one", "two"] {
        frames.send(Ok(Frame::data(message.into()))).await.unwrap();
        let frame = timeout(TIMEOUT, response.frame()).await.unwrap().unwrap().unwrap();
        assert_eq!(frame.into_data().unwrap(), message);
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 7.into());
    frames.send(Ok(Frame::trailers(trailers.clone()))).await.unwrap();
    assert_eq!(response.collect().await.unwrap().trailers(), Some(&trailers));

    let request = Request::get("http://a.test/").header("te", "trailers").body(text("")).unwrap();
    let body = client.send_request(request).await.unwrap().into_body().collect().await.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&body).contains("te: trailers"));
    let request = Request::get("http://a.test/").header("long", "x".repeat(40_000)).body(text("")).unwrap();
    assert_eq!(client.send_request(request).await.unwrap().status(), 431);
}

#[tokio::test]
async fn a_websocket_outlives_its_route_and_http_is_no_upgrade() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let reply = fixture.ask("GET /", "Host: a\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n", "").await;
    assert_eq!((reply.status, reply.seen("upgrade").len()), (200, 0));

    let request = "GET /upgrade HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut stream = open(fixture.http, request).await;
    let head = read_until(&mut stream, "\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 101") && head.contains("Upgrade: websocket"), "{head}");
    fixture.rules(Vec::new());
    stream.write_all(b"ping").await.unwrap();
    assert_eq!(read_until(&mut stream, "ping").await, "ping");
}

#[tokio::test]
async fn an_http2_client_that_takes_no_data_is_disconnected() {
    let mut fixture = Fixture::with(|options| options.header_timeout = Duration::from_millis(500));
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let mut client = http2_client(Stream::Left(open(fixture.http, "").await)).await;
    let _unread = client.send_request(Request::get("http://a.test/endless").body(text("")).unwrap()).await.unwrap();
    eventually(TIMEOUT, async || client.is_closed().then_some(()).ok_or("still connected")).await;
}
