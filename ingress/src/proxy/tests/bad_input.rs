//! Malformed, oversized and slow requests get their status code, and reach no backend.

use super::*;

#[tokio::test]
async fn malformed_heads_are_refused_and_end_the_connection() {
    let mut fixture = Fixture::new();
    let web = fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let long = format!("Host: a\r\nLong: {}\r\n", "x".repeat(40_000));
    let huge = format!("Host: a\r\nLong: {}\r\n", "x".repeat(1 << 20));
    let many = format!("Host: a\r\n{}", "A: b\r\n".repeat(200));
    for (line, headers, status) in [
        ("GET /", long.as_str(), 431),
        ("GET /", huge.as_str(), 431),
        ("GET /", many.as_str(), 431),
        ("GET /", "", 400),
        ("GET /", "Host: a\r\nHost: b\r\n", 400),
        ("GET /", "Host: a/b\r\n", 400),
        ("GET /", "Host: a\r\nFolded: a\r\n b\r\n", 400),
        ("POST /", "Host: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n", 400),
        ("POST /", "Host: a\r\nTransfer-Encoding: chunked\r\ncontent-LENGTH: 5\r\n", 400),
        ("POST /", "Host: a\r\nContent-Length: 5\r\nContent-Length: 6\r\n", 400),
        ("POST /", "Host: a\r\nContent-Length: +5\r\n", 400),
        ("POST /", "Host: a\r\nTransfer-Encoding : chunked\r\n", 400),
        ("POST /", "Host: a\r\nTransfer-Encoding: chunked, identity\r\n", 400),
        ("POST /", "Host: a\r\nTransfer-Encoding: gzip, chunked\r\n", 501),
        ("CONNECT a.test:443", "Host: a\r\n", 405),
    ] {
        let rest = "0\r\n\r\nGET /second HTTP/1.1\r\nHost: a\r\n\r\n";
        let reply = send(fixture.http, &format!("{line} HTTP/1.1\r\n{headers}\r\n{rest}")).await;
        assert_eq!(reply.status, status, "{line} {headers:.80}");
    }
    assert_eq!(web.requests.load(Ordering::Relaxed), 0);
    assert_eq!(fixture.get("/").await.status, 200);
}

#[tokio::test]
async fn each_request_of_a_connection_has_its_own_framing() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let mut stream = open(fixture.http, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi").await;
    read_until(&mut stream, "body: hi\n.\n").await;
    let chunked = "GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n";
    stream.write_all(format!("{chunked}\r\n11\r\nContent-Length: 1\r\n0\r\n\r\n").as_bytes()).await.unwrap();
    read_until(&mut stream, "body: Content-Length: 1\n.\n").await;
    stream.write_all(format!("{chunked}Content-Length: 5\r\n\r\n0\r\n\r\n").as_bytes()).await.unwrap();
    assert_eq!(Reply::read(&mut stream).await.status, 400);
}

#[tokio::test]
async fn no_spelling_of_a_path_gets_around_its_rule() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![
        prefix("/admin/open", to("web")),
        Rule { allow_sources: vec!["192.0.2.0/24".into()], ..prefix("/admin", to("web")) },
        Rule { deny_sources: vec!["127.0.0.0/8".into()], ..prefix("/denied", to("web")) },
        Rule { allow_sources: vec!["::1/128".into(), "127.0.0.1/32".into()], ..prefix("/local", to("web")) },
        Rule { allow_sources: vec!["nonsense".into()], ..prefix("/invalid", to("web")) },
        prefix("", to("web")),
    ]);
    for (expected, targets) in [
        ("403", "/admin /denied //admin /a/../admin /a/%2e%2E/admin /./admin /%61dmin /admin%2Fx /admin;x/y /%2fadmin"),
        ("400", "/.. /a/../../b /%2e%2e/b /a/..%2fadmin /a/..;/admin /a%5c..%5cadmin /a%00 /a%zz"),
        ("500", "/invalid"),
        ("web GET /local/", "/local/ /admin/../local/ /local//x/%2e%2e"),
        ("web GET /admin/open", "/admin//open /admin/./open /admin/%6Fpen"),
        ("web GET /x/admin", "//x/admin ///x/admin /x/y//../admin"),
    ] {
        for target in targets.split(' ') {
            let reply = fixture.ask(&format!("GET {target}"), "Host: a\r\nX-Forwarded-For: 192.0.2.1\r\n", "").await;
            assert_eq!(reply.summary(), expected, "{target}");
        }
    }
}

#[tokio::test]
async fn bodies_are_limited_in_size_and_time() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![
        prefix("/slow", to_with("web", |forward| forward.timeouts.idle = Some(1000))),
        prefix("", to_with("web", |forward| forward.body_bytes_max = Some(4))),
    ]);
    let (chunked, large) = ("Transfer-Encoding: chunked", "x".repeat(1 << 20));
    for (path, framing, body, status) in [
        ("/", "Content-Length: 4", "1234", 200),
        ("/", "Content-Length: 1048576", large.as_str(), 413),
        ("/", "Content-Length: 5\r\nExpect: 100-continue", "", 413),
        ("/", chunked, "2\r\n12\r\n2\r\n34\r\n0\r\n\r\n", 200),
        ("/", chunked, "2\r\n12\r\n3\r\n345\r\n0\r\n\r\n", 413),
        ("/", chunked, "zz\r\n", 400),
        ("/slow", "Content-Length: 4", "12", 408),
    ] {
        let reply = fixture.ask(&format!("POST {path}"), &format!("Host: a\r\n{framing}\r\n"), body).await;
        assert_eq!(reply.status, status, "{framing} {body:.20}");
    }
}

#[tokio::test]
async fn slow_and_silent_clients_lose_their_place_to_others() {
    let fixture = Fixture::with(|options| {
        options.header_timeout = Duration::from_millis(500);
        options.connections_max = 4;
    });
    fixture.rules(vec![prefix("", Action::Respond(204))]);
    let mut slow = open(fixture.http, "GET / HTTP/1.1\r\nHost: a\r\nSlow: ").await;
    let silent = [
        open(fixture.http, "").await,
        open(fixture.https, "").await,
        open(fixture.http, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await,
    ];
    assert_eq!(fixture.get("/").await.status, 204);
    assert_eq!(Reply::read(&mut slow).await.status, 408);
    for mut stream in silent {
        timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.expect("the connection is closed").ok();
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_holds_back_the_backend() {
    let mut fixture = Fixture::new();
    let web = fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let _stream = open(fixture.http, "GET /endless HTTP/1.1\r\nHost: a\r\n\r\n").await;
    web.has_got(1).await;
    // The kernel's buffers fill, and then nothing moves while other requests are served.
    eventually(TIMEOUT, async || {
        let before = web.bytes.load(Ordering::Relaxed);
        for _ in 0..20 {
            assert_eq!(fixture.get("/").await.status, 200);
        }
        assert!(before < 128 << 20, "the proxy took {before} bytes that nobody reads");
        (web.bytes.load(Ordering::Relaxed) == before).then_some(()).ok_or("the backend still sends")
    })
    .await;
}
