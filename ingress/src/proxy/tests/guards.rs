//! Passthrough, and guards whose users or Service change or are missing.

use super::*;
use crate::route_table::guard::{External, Guard};

fn guarded(path: &str, guard: &Guard, service: &str) -> Rule {
    Rule { guards: vec![guard.clone()], ..prefix(path, to(service)) }
}

#[tokio::test]
async fn passthrough_takes_the_connections_of_its_own_names_alone() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.endpoints.insert("secure".into(), vec![free_address(), Echo::start("secure", true).address]);
    let host = |host, rule| VirtualHost { host, rules: vec![rule], fall_through: false };
    let tunnel = guarded("", &Guard::Passthrough, "secure");
    fixture.hosts(vec![
        host(Host::Label("a.test".into()), tunnel.clone()),
        host(Host::Exact("own.a.test".into()), prefix("", to("web"))),
        host(Host::Exact("closed.test".into()), Rule { deny_sources: vec!["127.0.0.0/8".into()], ..tunnel }),
    ]);
    let request = |host: &str| format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    for (name, host, expected, scheme) in [
        ("x.a.test", "x.a.test", "secure GET /", ""),
        ("own.a.test", "own.a.test", "web GET /", "https"),
        ("own.a.test", "x.a.test", "421", ""),
    ] {
        let reply = fixture.over_tls("", name, &request(host)).await.unwrap();
        assert_eq!((&*reply.summary(), &*reply.seen("x-forwarded-proto").concat()), (expected, scheme));
    }
    assert!(fixture.over_tls("", "closed.test", &request("closed.test")).await.is_err());
    let mut plain = open(fixture.https, &request("x.a.test")).await;
    assert_eq!(timeout(TIMEOUT, plain.read(&mut [0])).await.unwrap().unwrap_or(0), 0);
}

#[tokio::test]
async fn a_changed_password_applies_at_once_and_a_guard_that_cannot_decide_refuses() {
    let mut fixture = Fixture::new();
    let web = fixture.backend("web");
    let basic = Guard::Basic { challenge: "Basic".into(), users: "a/b".into() };
    let (service, method, target) = ("absent".into(), "GET".into(), "/".into());
    let external = Guard::External(External { service, method, target, ..External::default() });
    let unknown = guarded("/unknown", &Guard::Unknown, "web");
    let rules = vec![guarded("/external", &external, "web"), unknown, guarded("", &basic, "web")];
    // ann:one
    let headers = "Host: a\r\nAuthorization: basic YW5uOm9uZQ==\r\n";
    for (file, status) in [(None, 503), (Some("ann:{PLAIN}one"), 200), (Some("ann:{PLAIN}two"), 401)] {
        fixture.users.extend(file.map(|file| ("a/b".to_owned(), file.to_owned())));
        fixture.rules(rules.clone());
        assert_eq!(fixture.ask("GET /", headers, "").await.status, status);
    }
    assert_eq!([fixture.get("/external").await.status, fixture.get("/unknown").await.status], [500, 500]);
    assert_eq!(web.requests.load(Ordering::Relaxed), 1);
}
