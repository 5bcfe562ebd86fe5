//! What RFC 9110 and RFC 9112 ask of an intermediary, byte by byte on both sides.

use super::{protocols::http2_client, *};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const LAST: &str = "Host: a\r\nConnection: close\r\n";

/// A proxy whose backend is played by the test.
struct Scripted {
    fixture: Fixture,
    backend: TcpListener,
}

impl Scripted {
    fn new() -> Self {
        let (mut fixture, backend) = (Fixture::new(), listen(8));
        fixture.endpoints.insert("web".into(), vec![backend.local_addr().unwrap()]);
        fixture.rules(vec![prefix("", to("web"))]);
        Self { fixture, backend }
    }

    /// Responds once the request has arrived up to `end`, and closes the connection. Returns the request.
    async fn respond(&self, end: &str, response: &str) -> String {
        let (mut stream, _) = timeout(TIMEOUT, self.backend.accept()).await.unwrap().unwrap();
        let request = read_until(&mut stream, end).await;
        stream.write_all(response.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        // Once the proxy has closed its side, the next request cannot get this connection from the pool.
        timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.unwrap().ok();
        request.to_ascii_lowercase()
    }

    /// The head that the backend gets, and what the client gets.
    async fn exchange(&self, request: &str, response: &str) -> (String, Reply) {
        tokio::join!(self.respond("\r\n\r\n", response), send(self.fixture.http, request))
    }

    async fn reply(&self, method: &str, response: &str) -> Reply {
        self.exchange(&format!("{method} / HTTP/1.1\r\n{LAST}\r\n"), response).await.1
    }

    /// The head, the body and the trailers that an HTTP/2 client gets.
    async fn reply_over_http2(&self, method: &str, response: &str) -> (Response<()>, Bytes, HeaderMap) {
        let ask = async {
            let mut client = http2_client(Stream::Left(open(self.fixture.http, "").await)).await;
            let request = Request::builder().method(method).uri("http://a/").body(text("")).unwrap();
            let (head, body) = client.send_request(request).await.unwrap().into_parts();
            let body = body.collect().await.unwrap();
            let trailers = body.trailers().cloned().unwrap_or_default();
            (Response::from_parts(head, ()), body.to_bytes(), trailers)
        };
        tokio::join!(self.respond("\r\n\r\n", response), ask).1
    }
}

#[tokio::test]
async fn fields_of_one_hop_end_at_the_proxy() {
    let hop = "Connection: close, X-One\r\nConnection: x-two , caf\u{e9}\r\nX-One: 1\r\nX-Two: 2\r\nKeep-Alive: timeout=5\r\n\
               Proxy-Connection: keep-alive\r\nUpgrade: other\r\nX-Kept: 3\r\nVia: 1.1 earlier\r\n";
    let request = format!("GET / HTTP/1.1\r\nHost: a\r\nTE: gzip, trailers\r\nProxy-Authorization: x\r\n{hop}\r\n");
    let response = format!("HTTP/1.1 200 OK\r\nProxy-Authenticate: x\r\n{hop}\r\n");
    let (seen, reply) = Scripted::new().exchange(&request, &response).await;
    for head in [&seen, &reply.head] {
        for gone in ["x-one", "x-two", "keep-alive", "proxy-", "upgrade", "gzip"] {
            assert!(!head.contains(gone), "{gone}: {head}");
        }
        assert!(head.contains("x-kept: 3") && head.contains("via: 1.1 earlier"), "{head}");
    }
    assert!(seen.contains("\r\nte: trailers\r\n") && seen.contains("\r\nconnection: te\r\n"), "{seen}");
    assert!(reply.header("date").is_some());
}

#[tokio::test]
async fn connection_cannot_take_away_the_host_or_the_framing() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let named = "Host: a\r\nConnection: host, content-length, transfer-encoding, x-forwarded-for\r\n";
    for (framing, body) in [("Content-Length: 2", "hi"), ("Transfer-Encoding: chunked", "2;x=y\r\nhi\r\n0\r\n\r\n")] {
        let reply = fixture.ask("GET /", &format!("{named}{framing}\r\n"), body).await;
        assert_eq!(["host", "body"].map(|name| reply.seen(name).concat()), ["a", "hi"], "{framing}");
        assert_eq!(reply.seen("x-forwarded-for").len(), 1);
    }
}

#[tokio::test]
async fn the_target_and_the_host_are_checked_in_every_form() {
    let mut fixture = Fixture::new();
    let web = fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    for (line, host, expected) in [
        ("GET http://b.test:81/x?y HTTP/1.1", "Host: a\r\n", "web GET /x?y b.test:81"),
        ("GET http://b.test?y HTTP/1.1", "Host: a\r\n", "web GET /?y b.test"),
        ("GET http://b.test/ HTTP/1.0", "", "web GET / b.test"),
        ("\r\nGET / HTTP/1.1", "Host: [::1]:80\r\n", "web GET / [::1]:80"),
        ("GET http://b.test/ HTTP/1.1", "", "400"),
        ("GET http://b.test/ HTTP/1.1", "Host: a b\r\n", "400"),
        ("GET http://b.test/ HTTP/1.1", "Host: a\r\nHost: a\r\n", "400"),
        ("GET http://user@b.test/ HTTP/1.1", "Host: a\r\n", "400"),
        ("GET https://b.test/ HTTP/1.1", "Host: a\r\n", "421"),
        ("GET b.test:80 HTTP/1.1", "Host: a\r\n", "400"),
        ("GET * HTTP/1.1", "Host: a\r\n", "400"),
        ("GET /a b HTTP/1.1", "Host: a\r\n", "400"),
        ("GET / HTTP/1.1", " Host: a\r\n", "400"),
        ("GET / HTTP/1.1", "Host: a\r\nBare: a\rb\r\n", "400"),
        ("GET / HTTP/1.1", "Host: a\r\nNull: a\0b\r\n", "400"),
        ("POST / HTTP/1.0", "Transfer-Encoding: chunked\r\n", "400"),
        ("OPTIONS * HTTP/1.1", "Host: a\r\n", "200 OK: this is a reverse proxy"),
    ] {
        let reply = send(fixture.http, &format!("{line}\r\n{host}Connection: close\r\n\r\n")).await;
        assert_eq!(format!("{} {}", reply.summary(), reply.seen("host").concat()).trim(), expected, "{line} {host}");
    }
    assert_eq!(web.requests.load(Ordering::Relaxed), 4);
}

#[tokio::test]
async fn max_forwards_is_counted_for_options_and_trace() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    for (method, hops, status, seen) in [
        ("OPTIONS", 2, 200, "1"),
        ("TRACE", 1, 200, "0"),
        ("GET", 0, 200, "0"),
        ("OPTIONS", 0, 204, ""),
        ("TRACE", 0, 405, ""),
    ] {
        let reply = fixture.ask(&format!("{method} /"), &format!("Host: a\r\nMax-Forwards: {hops}\r\n"), "").await;
        assert_eq!((reply.status, &*reply.seen("max-forwards").concat()), (status, seen), "{method} {hops}");
        assert_eq!(reply.header("allow").is_some(), status == 405);
    }
}

#[tokio::test]
async fn a_client_is_told_to_continue_only_if_a_backend_takes_its_body() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![prefix("/absent", to("absent")), prefix("", to("web"))]);
    let head =
        |line: &str, expected: &str| format!("PUT {line}\r\n{LAST}Expect: {expected}\r\nContent-Length: 2\r\n\r\n");
    let mut stream = open(fixture.http, &head("/ HTTP/1.1", "100-Continue")).await;
    assert_eq!(read_until(&mut stream, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"hi").await.unwrap();
    let reply = Reply::read(&mut stream).await;
    assert_eq!((reply.seen("body"), reply.seen("expect")), (vec!["hi"], vec![]));

    assert_eq!(send(fixture.http, &(head("/ HTTP/1.0", "100-continue") + "hi")).await.status, 200);
    assert_eq!(send(fixture.http, &head("/absent HTTP/1.1", "100-continue")).await.status, 503);
    assert_eq!(send(fixture.http, &head("/ HTTP/1.1", "other")).await.status, 417);
}

#[tokio::test]
async fn a_response_is_framed_again_or_refused() {
    let scripted = Scripted::new();
    let chunks = "2\r\nok\r\n0\r\n\r\n";
    for (head, body, length, expected) in [
        (
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2",
            "ok",
            Some("2"),
            "ok",
        ),
        ("HTTP/1.0 200 OK", "ok", None, chunks),
        ("HTTP/1.1 200 OK\r\nContent-Length: 2, 2", "ok", Some("2"), "ok"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2", "ok", Some("2"), "ok"),
        ("HTTP/1.1 200 OK\r\nContent-Length : 2", "ok", Some("2"), "ok"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 2", "okHTTP/1.1 200 OK\r\n\r\n", Some("2"), "ok"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked", chunks, None, chunks),
    ] {
        let response = format!("{head}\r\n\r\n{body}");
        let reply = scripted.reply("GET", &response).await;
        assert_eq!((reply.status, reply.header("content-length"), &*reply.body), (200, length, expected), "{head}");
        assert!(reply.head.starts_with("http/1.1"));
        assert_eq!(scripted.reply_over_http2("GET", &response).await.1, "ok", "{head}");
    }
    for head in [
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3",
        "HTTP/1.1 200 OK\r\nContent-Length: two",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked",
        "HTTP/1.1 200 OK\r\nFolded: a\r\n b",
        "HTTP/1.1 200 OK\r\nBare: a\rb",
        "HTTP/1.1 2000 OK",
    ] {
        assert_eq!(scripted.reply("POST", &format!("{head}\r\n\r\n")).await.status, 502, "{head}");
    }
    let chunked = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}");
    let (seen, reply) = scripted.exchange("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", &chunked).await;
    assert!(seen.starts_with("get / http/1.1\r\n") && seen.contains("\r\nhost:"), "{seen}");
    assert_eq!((reply.header("transfer-encoding"), &*reply.body), (None, "ok"));
}

#[tokio::test]
async fn responses_without_a_body_get_none() {
    let scripted = Scripted::new();
    for (method, status, fields, length) in [
        ("HEAD", 200, "Content-Length: 5", Some("5")),
        ("HEAD", 200, "Content-Length: 5\r\nContent-Length: 5", Some("5")),
        ("HEAD", 200, "Content-Length: 5, 6", None),
        ("HEAD", 200, "Transfer-Encoding: chunked", None),
        ("GET", 204, "Content-Length: 5", None),
        ("HEAD", 204, "Content-Length: 0", None),
        ("GET", 204, "Transfer-Encoding: chunked", None),
        ("GET", 304, "Transfer-Encoding: chunked", None),
    ] {
        let (response, case) = (format!("HTTP/1.1 {status} X\r\n{fields}\r\n\r\nstray"), (method, status, fields));
        let reply = scripted.reply(method, &response).await;
        let framing = ["content-length", "transfer-encoding"].map(|name| reply.header(name));
        assert_eq!((reply.status, framing, &*reply.body), (status, [length, None], ""), "{case:?}");
        let (head, body, _) = scripted.reply_over_http2(method, &response).await;
        let own = head.headers().get("content-length").map(|value| value.to_str().unwrap());
        assert_eq!((head.status().as_u16(), own, body.len()), (status, length, 0), "{case:?}");
    }
    let reply = scripted.reply("GET", "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\nstray").await;
    assert_eq!((reply.status, &*reply.body), (304, ""));
    let refusal = scripted.fixture.ask("HEAD /..", "Host: a\r\n", "").await;
    assert_eq!((refusal.status, &*refusal.body), (400, ""));
}

#[tokio::test]
async fn trailers_pass_without_those_of_one_hop() {
    let scripted = Scripted::new();
    let message = "Transfer-Encoding: chunked\r\nConnection: close, x-hop\r\nTrailer: x-sum, x-hop, keep-alive, x-real-ip\r\n\r\n\
                   2\r\nhi\r\n0\r\nX-Hop: 1\r\nKeep-Alive: 1\r\nContent-Length: 1\r\n";
    let request = format!("POST / HTTP/1.1\r\nHost: a\r\nTE: trailers\r\n{message}X-Real-IP: 1\r\nX-Sum: end\r\n\r\n");
    let response = format!("HTTP/1.1 200 OK\r\n{message}X-Sum: end\r\n\r\n");
    let (seen, reply) = tokio::join!(scripted.respond("end\r\n\r\n", &response), send(scripted.fixture.http, &request));
    assert!(seen.ends_with("\r\n\r\n2\r\nhi\r\n0\r\nx-sum: end\r\n\r\n"), "{seen}");
    assert_eq!(reply.body, "2\r\nhi\r\n0\r\nX-Sum: end\r\n\r\n");
    let (_, body, trailers) = scripted.reply_over_http2("GET", &response).await;
    assert_eq!((&*body, format!("{trailers:?}").as_str()), (&b"hi"[..], r#"{"x-sum": "end"}"#));
    assert_eq!(scripted.reply("GET", &response).await.body, "2\r\nhi\r\n0\r\n\r\n", "the client has not sent TE");
}

#[tokio::test]
async fn a_backend_may_switch_only_to_the_protocol_that_was_offered() {
    let scripted = Scripted::new();
    let offer = "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade, close\r\nUpgrade: websocket\r\n\r\n";
    let switch = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n";
    assert_eq!(scripted.exchange(offer, switch).await.1.status, 502);
    let (seen, _) = scripted.exchange(&offer.replace("1.1", "1.0"), OK).await;
    assert!(!seen.contains("upgrade"), "{seen}");

    let demand =
        "HTTP/1.1 426 Upgrade Required\r\nConnection: upgrade\r\nUpgrade: websocket\r\nContent-Length: 0\r\n\r\n";
    let reply = scripted.reply("GET", demand).await;
    assert_eq!((reply.status, reply.header("upgrade")), (426, Some("websocket")));
    assert_eq!(scripted.reply_over_http2("GET", demand).await.0.status(), 426);
}

#[tokio::test]
async fn pipelined_requests_get_their_responses_in_order() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let ambiguous = "POST /3 HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n";
    let plain = |line: &str| format!("{line} HTTP/1.1\r\nHost: a\r\n\r\n");
    let reply =
        send(fixture.http, &[plain("HEAD /1"), plain("GET /2"), ambiguous.into(), plain("GET /4")].concat()).await;
    let served: Vec<&str> = reply.body.lines().filter(|line| line.starts_with("web ")).collect();
    assert!(served.starts_with(&["web GET /2"]) && !served.contains(&"web GET /4"), "{served:?}");
}
