//! Matching, and what a rule does to a request.

use super::*;
use crate::route_table::{Cors, HeaderChanges, Redirect, ValueMatch};

fn matching(matches: Match, action: Action) -> Rule {
    Rule { matches, ..prefix("", action) }
}

fn on_path(path: PathMatch, action: Action) -> Rule {
    matching(Match { path, ..Match::default() }, action)
}

#[tokio::test]
async fn the_most_specific_host_decides_unless_it_falls_through() {
    let fixture = Fixture::new();
    let host = |host, path, status, fall_through| VirtualHost {
        host,
        rules: vec![prefix(path, Action::Respond(status))],
        fall_through,
    };
    fixture.hosts(vec![
        host(Host::Exact("a.test".into()), "/x", 201, false),
        host(Host::Label("test".into()), "/x", 202, true),
        host(Host::Suffix("test".into()), "", 203, false),
    ]);
    for (name, path, status) in [
        ("A.test:80", "/x", 201),
        ("a.test", "/y", 404),
        ("b.test", "/x", 202),
        ("b.test", "/y", 203),
        ("c.b.test", "/x", 203),
        ("other", "/x", 404),
    ] {
        let reply = fixture.ask(&format!("GET {path}"), &format!("Host: {name}\r\n"), "").await;
        assert_eq!(reply.status, status, "{name}{path}");
    }
    assert_eq!(fixture.ask("GET http://b.test/x", "Host: a.test\r\n", "").await.status, 202);
}

#[tokio::test]
async fn paths_methods_headers_and_queries_match() {
    let fixture = Fixture::new();
    let headers = vec![("version".into(), ValueMatch::Regex("^v[12]$".into()))];
    let query = vec![("animal".into(), ValueMatch::Exact("blue whale".into()))];
    fixture.rules(vec![
        on_path(PathMatch::Exact("/café".into()), Action::Respond(201)),
        prefix("/a", Action::Respond(202)),
        on_path(PathMatch::StartsWith("/b".into()), Action::Respond(203)),
        on_path(PathMatch::Regex("^/[0-9]+$".into()), Action::Respond(204)),
        matching(Match { method: Some("PUT".into()), headers, ..Match::default() }, Action::Respond(205)),
        matching(Match { query, ..Match::default() }, Action::Respond(206)),
    ]);
    for (line, header, status) in [
        ("GET /caf%c3%a9?x", "", 201),
        ("GET /caf%c3%a9/", "", 404),
        ("GET /a", "", 202),
        ("GET /a/b", "", 202),
        ("GET /ab", "", 404),
        ("GET /bc", "", 203),
        ("GET /42", "", 204),
        ("PUT /", "Version: v0\r\nVersion: v2\r\n", 205),
        ("PUT /", "Version: v3\r\n", 404),
        ("GET /", "Version: v2\r\n", 404),
        ("GET /?x=1&animal=blue%20whale", "", 206),
        ("GET /?animal=cat&animal=blue%20whale", "", 404),
    ] {
        assert_eq!(fixture.ask(line, &format!("Host: a\r\n{header}"), "").await.status, status, "{line} {header}");
    }
}

#[tokio::test]
async fn a_backend_and_a_redirect_get_the_path_that_the_client_sent() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    let redirect = Redirect { status: 308, scheme: Some("https".into()), ..Redirect::default() };
    fixture.rules(vec![prefix("/old", Action::Redirect(redirect)), prefix("/café", to("web")), prefix("", to("web"))]);
    let targets = "/bucket//key /resize/https://example.org/a.png?x=//y /a%7eb%2fc;d //key /a/./b /caf%c3%a9//";
    for target in targets.split(' ') {
        for form in ["", "http://a.test"] {
            assert_eq!(fixture.get(&format!("{form}{target}")).await.summary(), format!("web GET {target}"));
        }
    }
    assert_eq!(fixture.get("/old//%7e").await.header("location"), Some("https://a.test/old//%7e"));
}

#[tokio::test]
async fn a_redirect_keeps_a_path_and_a_query_outside_ascii() {
    let fixture = Fixture::new();
    let redirect = Redirect { status: 308, scheme: Some("https".into()), ..Redirect::default() };
    fixture.rules(vec![prefix("", Action::Redirect(redirect))]);

    let reply = fixture.get("/café?in=köln").await;
    assert_eq!(reply.header("location"), Some("https://a.test/café?in=köln"));
}

#[tokio::test]
async fn paths_are_rewritten_and_keep_their_query() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    let rewrite = |change: PathChange| to_with("web", |forward| forward.path = Some(change));
    fixture.rules(vec![
        prefix("/strip", rewrite(PathChange::Prefix(String::new()))),
        prefix("/old", rewrite(PathChange::Prefix("/new".into()))),
        prefix("/full", rewrite(PathChange::Full("/one".into()))),
        on_path(PathMatch::Regex("^/api(.*)".into()), rewrite(PathChange::Template("/v1/${1}?cost=$$1".into()))),
    ]);
    for (target, expected) in [
        ("/strip", "web GET /"),
        ("/strip/a?b=%2e", "web GET /a?b=%2e"),
        ("/old/a/", "web GET /new/a/"),
        ("/full/a?b", "web GET /one?b"),
        ("/apiusers?b", "web GET /v1/users?cost=$1&b"),
        ("/api../private", "400"),
    ] {
        assert_eq!(fixture.get(target).await.summary(), expected, "{target}");
    }
}

#[tokio::test]
async fn redirects_take_from_the_request_what_they_do_not_name() {
    let fixture = Fixture::new();
    let base = Redirect { status: 308, ..Redirect::default() };
    let same_port = format!("http://b.test:{}/new/x?q", fixture.http.port());
    let path = Some(PathChange::Prefix("/new".into()));
    for (redirect, location) in [
        (Redirect { scheme: Some("https".into()), ..base.clone() }, "https://a.test/old/x?q"),
        (Redirect { scheme: Some("https".into()), port: Some(8443), ..base.clone() }, "https://a.test:8443/old/x?q"),
        (Redirect { port: Some(80), ..base.clone() }, "http://a.test/old/x?q"),
        (Redirect { host: Some("b.test".into()), path, ..base.clone() }, same_port.as_str()),
        (Redirect { location: Some("/app".into()), ..base }, "/app"),
    ] {
        fixture.rules(vec![prefix("/old", Action::Redirect(redirect))]);
        let reply = fixture.get("/old/x?q").await;
        assert_eq!((reply.status, reply.header("location")), (308, Some(location)));
    }
}

#[tokio::test]
async fn a_backend_learns_the_client_from_the_proxy_alone() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let forged = "Host: a.test:81\r\nX-Forwarded-For: 192.0.2.1\r\nX_Forwarded_For: 192.0.2.1\r\nX-Real-IP: 192.0.2.1\r\n\
                  Forwarded: for=192.0.2.1\r\nX-Forwarded-Prefix: 192.0.2.1\r\nProxy: 192.0.2.1\r\n\
                  X-Forwarded-Proto: https\r\nConnection: x-real-ip, host, private\r\nPrivate: 192.0.2.1\r\n";
    let reply = fixture.ask("GET /", forged, "").await;
    assert!(!reply.body.contains("192.0.2.1"), "{reply:?}");
    for (name, value) in [
        ("host", "a.test:81"),
        ("x-forwarded-for", "127.0.0.1"),
        ("x-real-ip", "127.0.0.1"),
        ("x-forwarded-host", "a.test:81"),
        ("x-forwarded-proto", "http"),
        ("x-forwarded-port", fixture.http.port().to_string().as_str()),
    ] {
        assert_eq!(reply.seen(name), [value], "{name}");
    }
}

#[tokio::test]
async fn headers_are_changed_in_both_directions() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    let pair = |name: &str| vec![(name.to_owned(), "new".to_owned())];
    let changes = |gone: &str| HeaderChanges { remove: vec![gone.into()], set: pair("set"), add: pair("add") };
    let action = to_with("web", |forward| {
        forward.host = Some("inner.test".into());
        forward.request_headers = changes("gone");
        forward.backends[0].request_headers.set = pair("own");
        forward.backends[0].response_headers.set = pair("own");
    });
    fixture.rules(vec![Rule { response_headers: changes("x-backend"), ..prefix("", action) }]);
    let reply = fixture.ask("GET /", "Host: a.test\r\nGone: old\r\nSet: old\r\nAdd: old\r\n", "").await;
    let seen = ["host", "gone", "set", "add", "own"].map(|name| reply.seen(name).join(","));
    assert_eq!(seen, ["inner.test", "", "new", "old,new", "new"]);
    assert_eq!(["x-backend", "set", "own"].map(|name| reply.header(name)), [None, Some("new"), Some("new")]);
}

#[tokio::test]
async fn cors_is_granted_to_listed_origins_only() {
    let mut fixture = Fixture::new();
    let web = fixture.backend("web");
    let rule = |path: &str, origin: &str| {
        let (origins, methods, headers) = (vec![origin.to_owned()], "GET, PUT".to_owned(), "*".to_owned());
        let cors = Cors { origins, methods, headers, credentials: true, max_age: 9, ..Cors::default() };
        Rule { cors: Some(Box::new(cors)), ..prefix(path, to("web")) }
    };
    fixture.rules(vec![rule("/all", "*"), rule("", "https://*.a.test")]);
    let preflight = "Host: a\r\nOrigin: https://x.y.a.test\r\nAccess-Control-Request-Method: PUT\r\n\
                     Access-Control-Request-Headers: x-token\r\n";
    let reply = fixture.ask("OPTIONS /", preflight, "").await;
    let allowed =
        |reply: &Reply, what: &str| reply.header(&format!("access-control-allow-{what}")).unwrap_or("").to_owned();
    assert_eq!(["methods", "headers"].map(|what| allowed(&reply, what)), ["get, put", "x-token"]);
    assert_eq!((reply.status, web.requests.load(Ordering::Relaxed)), (204, 0));
    for (path, origin, expected) in [
        ("/", "https://x.a.test", ["https://x.a.test", "true"]),
        ("/", "https://xa.test", ["", ""]),
        ("/", "https://b.test/.a.test", ["", ""]),
        ("/", "http://x.a.test", ["", ""]),
        ("/all", "https://b.test", ["*", ""]),
    ] {
        let reply = fixture.ask(&format!("GET {path}"), &format!("Host: a\r\nOrigin: {origin}\r\n"), "").await;
        assert_eq!(["origin", "credentials"].map(|what| allowed(&reply, what)), expected, "{origin}");
        assert_eq!((reply.status, reply.header("vary")), (200, Some("origin")));
    }
}

#[tokio::test]
async fn weights_divide_the_requests_and_an_invalid_backend_keeps_its_share() {
    let mut fixture = Fixture::new();
    let (old, new) = (fixture.backend("old"), fixture.backend("new"));
    let share = |weight, name: Option<&str>| Backend { weight, service: name.map(Into::into), ..Backend::default() };
    let backends = vec![share(7, Some("old")), share(2, Some("new")), share(1, None)];
    fixture.rules(vec![prefix("", to_with("", |forward| forward.backends = backends))]);
    let mut failed = 0;
    for _ in 0..100 {
        failed += u64::from(fixture.get("/").await.status == 500);
    }
    let counts = [old.requests.load(Ordering::Relaxed), new.requests.load(Ordering::Relaxed), failed];
    assert!(counts.iter().zip([70, 20, 10]).all(|(count, share)| count.abs_diff(share) <= 4), "{counts:?}");
}
