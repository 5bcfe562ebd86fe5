//! Who the client is behind a CDN or a load balancer.

use super::*;
use crate::route_table::Redirect;

const REQUEST: &str = "GET / HTTP/1.0\r\nHost: a.test\r\n\r\n";

fn ranges(text: &str) -> Vec<IpNet> {
    text.split(' ').map(|range| range.parse().unwrap()).collect()
}

/// The client's address, scheme and port as the backend saw them; or else the status.
fn origin(reply: &Reply) -> String {
    let seen = ["for", "proto", "port"].map(|name| reply.seen(&format!("x-forwarded-{name}")).join(","));
    if reply.status == 200 { seen.join(" ") } else { reply.status.to_string() }
}

#[tokio::test]
async fn a_trusted_proxy_names_the_client_but_the_client_cannot() {
    let mut fixture = Fixture::with(|options| options.trusted_proxies = ranges("127.0.0.0/8 10.0.0.0/8"));
    fixture.backend("web");
    fixture.rules(vec![Rule { deny_sources: vec!["192.0.2.66/32".into()], ..prefix("", to("web")) }]);
    for (host, forwarded, scheme, expected) in [
        ("a", "192.0.2.1", "https", "192.0.2.1 https 443"),
        ("a:8443", "192.0.2.1:5000", "HTTPS", "192.0.2.1 https 8443"),
        ("a", "forged, 10.0.0.9, 2001:db8::1, 10.0.0.1", "http", "2001:db8::1 http 80"),
        ("a", "192.0.2.66\r\nX-Forwarded-For: 192.0.2.1", "http", "192.0.2.1 http 80"),
        ("a", "", "http", "127.0.0.1 http 80"),
        ("a", "192.0.2.1, ::ffff:192.0.2.66", "http", "403"),
        ("a", "192.0.2.1, unknown", "http", "400"),
    ] {
        let headers = format!("Host: {host}\r\nX-Forwarded-For: {forwarded}\r\nX-Forwarded-Proto: {scheme}\r\n");
        assert_eq!(origin(&fixture.ask("GET /", &headers, "").await), expected, "{forwarded}");
    }
}

#[tokio::test]
async fn the_redirect_to_https_follows_the_scheme_that_a_trusted_proxy_reports() {
    for (trusted, expected) in [("127.0.0.1/32", [200, 308, 200, 308]), ("10.0.0.0/8", [308, 308, 200, 200])] {
        let mut fixture = Fixture::with(|options| options.trusted_proxies = ranges(trusted));
        fixture.backend("web");
        let (scheme, port) = (Some("https".into()), Some(fixture.https.port()));
        let redirect = Action::Redirect(Redirect { status: 308, scheme, port, ..Redirect::default() });
        let listener = |address: SocketAddr, tls, action| {
            let hosts = vec![VirtualHost { rules: vec![prefix("", action)], ..VirtualHost::default() }];
            Listener { port: address.port(), tls, hosts, ..Listener::default() }
        };
        let listeners = vec![listener(fixture.http, false, redirect), listener(fixture.https, true, to("web"))];
        fixture.proxy.serve(&Table { listeners, endpoints: fixture.endpoints.clone() }, &Credentials::default());
        let request = |scheme| format!("GET / HTTP/1.0\r\nHost: a.test\r\nX-Forwarded-Proto: {scheme}\r\n\r\n");
        let statuses = [
            send(fixture.http, &request("https")).await.status,
            send(fixture.http, &request("http")).await.status,
            fixture.over_tls("", "a.test", &request("https")).await.unwrap().status,
            fixture.over_tls("", "a.test", &request("http")).await.unwrap().status,
        ];
        assert_eq!(statuses, expected, "{trusted}");
    }
}

#[tokio::test]
async fn the_proxy_protocol_is_required_of_the_listed_peers_and_refused_from_others() {
    let mut fixture = Fixture::with(|options| options.proxy_protocol_from = ranges("127.0.0.0/8"));
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let binary = |rest: &[u8]| [b"\r\n\r\n\0\r\nQUIT\n", rest].concat();
    let own = format!("127.0.0.1 http {}", fixture.http.port());
    let ipv6 = [&[0x21, 0x21, 0, 36, 0x20, 1][..], &[0; 13], &[1], &[0; 18], &[0, 81]].concat();
    let text = "PROXY TCP4 192.0.2.1 192.0.2.2 5000 443\r\n";
    for (header, expected) in [
        (text.into(), "192.0.2.1 http 443"),
        (b"PROXY TCP6 2001:db8::1 ::1 5000 80\r\n".into(), "2001:db8::1 http 80"),
        (b"PROXY UNKNOWN\r\n".into(), &*own),
        (binary(&[0x21, 0x11, 0, 15, 192, 0, 2, 3, 192, 0, 2, 2, 9, 9, 0, 80, 4, 0, 0]), "192.0.2.3 http 80"),
        (binary(&ipv6), "2001::1 http 81"),
        (binary(&[0x20, 0, 0, 0]), &*own),
        (Vec::new(), "closed"),
        (b"PROXY TCP4 somebody 192.0.2.2 5000 80\r\n".into(), "closed"),
        (format!("PROXY UNKNOWN {}\r\n", "x".repeat(100)).into(), "closed"),
        (binary(&[0x21, 0x11, 0, 4, 192, 0, 2, 3]), "closed"),
        (binary(&[0x21, 0x11, 255, 255]), "closed"),
        (binary(&[0x31, 0, 0, 0]), "closed"),
    ] {
        let mut stream = open(fixture.http, "").await;
        stream.write_all(&[&header, REQUEST.as_bytes()].concat()).await.unwrap();
        let responds = timeout(TIMEOUT, stream.peek(&mut [0])).await.unwrap().is_ok_and(|length| length > 0);
        let seen = if responds { origin(&Reply::read(&mut stream).await) } else { "closed".to_owned() };
        assert_eq!(seen, expected, "{header:?}");
    }
    assert_eq!(origin(&fixture.over_tls(text, "a.test", REQUEST).await.unwrap()), "192.0.2.1 https 443");

    let other = Fixture::with(|options| options.proxy_protocol_from = ranges("10.0.0.0/8"));
    other.rules(vec![prefix("", Action::Respond(204))]);
    assert_eq!(send(other.http, &format!("{text}{REQUEST}")).await.status, 400);
    assert_eq!(send(other.http, REQUEST).await.status, 204);
}
