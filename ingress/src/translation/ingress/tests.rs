//! Ingresses in; responses of a real proxy, and warnings, out.

use expect_test::expect;
use serde_json::{Value, json};

use super::*;
use crate::translation::testing::{Given, Served};

mod advisories;
mod bounds;
mod challenges;
mod guards;
mod tenants;

/// An Ingress with nginx annotations. Each path is `HOST TYPE PATH SERVICE`; the host `-` is none.
fn ingress(name: &str, annotations: &[(&str, &str)], paths: &[&str]) -> Value {
    let rule = |path: &&str| {
        let words: Vec<&str> = path.split(' ').collect();
        let path = json!({"pathType": words[1], "path": words[2], "backend": to(words[3])});
        json!({"host": words[0].trim_matches('-'), "http": {"paths": [path]}})
    };
    let key = |key: &str| if key.contains('/') { key.to_owned() } else { format!("nginx.ingress.kubernetes.io/{key}") };
    let annotations: BTreeMap<String, &str> = annotations.iter().map(|(name, value)| (key(name), *value)).collect();
    let rules: Vec<Value> = paths.iter().map(rule).collect();
    json!({"kind": "Ingress", "metadata": {"name": name, "annotations": annotations}, "spec": {"rules": rules}})
}

fn to(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

fn with(mut ingress: Value, field: &str, value: Value) -> Value {
    ingress["spec"][field] = value;
    ingress
}

fn translated(objects: &[Value]) -> (Configuration, String) {
    let given = Given::new(&json!(objects).to_string());
    let mut ingresses: Vec<Ingress> = given.all("Ingress");
    // Age decides, not the order of the input.
    ingresses.reverse();
    let Translation { configuration, warnings, .. } =
        translate(&ingresses, &given, &Claims::default(), Timestamp::UNIX_EPOCH);
    let line = |warning: &Warning<'_>| format!("{} {}: {}\n", warning.about.name, warning.reason, warning.message);
    (configuration, warnings.iter().map(line).collect())
}

/// Checks the cases, and returns the warnings.
async fn serves(objects: &[Value], cases: &str) -> String {
    let (configuration, warnings) = translated(objects);
    Served::new(&configuration).await.expect(cases).await;
    warnings
}

#[tokio::test]
async fn the_longest_path_wins_and_an_exact_one_before_a_prefix() {
    let paths = [
        "a.test Prefix / root",
        "a.test Prefix /foo foo",
        "a.test Exact /foo exact",
        "a.test Prefix /foo/bar/ bar",
        "a.test ImplementationSpecific /img images",
        "b.test Exact /only/ exact",
    ];
    let cases = "
        a.test/ -> root
        a.test/foo -> exact
        a.test/foo?q=1 -> exact
        a.test/foo/ -> foo
        a.test/foobar -> root
        a.test/FOO -> root
        a.test/foo/bar -> bar
        a.test/foo/bar/baz -> bar
        a.test/foo/barn -> foo
        a.test/imgs/1 -> images
        b.test/only/ -> exact
        b.test/only -> 404";
    assert_eq!(serves(&[ingress("one", &[], &paths)], cases).await, "");
}

#[tokio::test]
async fn a_wildcard_is_one_label_and_default_backends_come_last() {
    let paths = ["a.test Prefix /a exact", "*.w.test Prefix / wild", "x.w.test Prefix /x own", "- Prefix /any any"];
    let objects = [
        ingress("hosts", &[], &paths),
        with(ingress("first", &[], &[]), "defaultBackend", to("default")),
        with(ingress("second", &[], &["b.test Prefix /b bee"]), "defaultBackend", to("local")),
        with(ingress("third", &[], &[]), "defaultBackend", to("late")),
    ];
    let cases = "
        A.test:80/a -> exact
        a.test/any -> any
        a.test/other -> default
        v.w.test/ -> wild
        x.w.test/x -> own
        x.w.test/other -> wild
        u.v.w.test/ -> default
        w.test/ -> default
        b.test/other -> local
        b.test:443/b -> bee";
    expect![[r"
        third RouteConflict: The default backend of host * is served by Ingress a/first, which has it first
    "]]
    .assert_eq(&serves(&objects, cases).await);
}

#[tokio::test]
async fn a_faulty_route_gets_503_and_the_others_go_on() {
    let alias = json!({"kind": "Service", "metadata": {"name": "alias"}, "spec": {"type": "ExternalName"}});
    let other = json!({"kind": "Service", "metadata": {"name": "other"}, "spec": {"ports": [{"port": 81}]}});
    let objects = [
        ingress("good", &[], &["a.test Prefix / web"]),
        ingress("bad", &[], &["a.test Prefix /1 missing", "a.test Prefix /2 alias", "a.test Prefix /3 other"]),
        ingress("late", &[], &["a.test Prefix / thief"]),
        ingress("regex", &[("use-regex", "true")], &["a.test ImplementationSpecific /r/(?!x) web"]),
        alias,
        other,
    ];
    let cases = "a.test/ -> web\n a.test/1 -> 503\n a.test/2 -> 503\n a.test/3 -> 503\n a.test/r/y -> 503";
    expect![[r#"
        bad InvalidBackend: Service a/missing does not exist
        bad InvalidBackend: Service a/alias is of type ExternalName, which is not supported as a backend: use a Service without a selector, and an EndpointSlice
        bad InvalidBackend: Service a/other has no TCP port 80
        late RouteConflict: Path "/" of host a.test is served by Ingress a/good, which has it first
        regex RouteRefused: Requests for "/r/"... get 503: the regular expression "/r/(?!x)" is not valid: look-around, including look-ahead and look-behind, is not supported
    "#]]
    .assert_eq(&serves(&objects, cases).await);
}

#[tokio::test]
async fn protection_that_cannot_be_honoured_refuses_the_route() {
    let large = format!("{}::1", "10.0.0.0/8,".repeat(2000));
    for annotation in [
        ("auth-signin", "http://auth.test"),
        ("auth-type", "basic"),
        ("auth-tls-secret", "a/ca"),
        ("configuration-snippet", "deny all;"),
        ("enable-modsecurity", "true"),
        ("ssl-passthrough", "true"),
        ("whitelist-source-range", "127.0.0.0/8, office"),
        ("whitelist-source-range", ""),
        ("whitelist-source-ranges", "10.0.0.0/8"),
        ("whitelist-source-range", large.as_str()),
        ("ssl-redirect", "yes"),
        ("rewrite-target", "/$host"),
        ("traefik.ingress.kubernetes.io/router.middlewares", "a-auth@kubernetescrd"),
        ("ingress.kubernetes.io/auth-type", "basic"),
        ("nginx.org/basic-auth-secret", "users"),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "internal"),
        ("traefik.ingress.kubernetes.io/router.entryPoints", "websecure, none"),
        ("traefik.ingress.kubernetes.io/frontend-entry-points", "lan"),
        ("alb.ingress.kubernetes.io/scheme", "internal"),
        ("alb.ingress.kubernetes.io/security-groups", "sg-1"),
        ("appgw.ingress.kubernetes.io/use-private-ip", "true"),
        ("nginx.org/listen-ports", "8081"),
        ("projectcontour.io/ingress.class", "internal"),
        ("k8s.apisix.apache.org/blocklist-source-range", "10.0.0.0/8"),
        ("haproxy.router.openshift.io/ip_allowlist", "10.0.0.0/8"),
        ("ingress.pomerium.io/allowed_domains", "[a.test]"),
        ("zalando.org/skipper-predicate", "ClientIP(\"10.0.0.0/8\")"),
        ("own-prefix.example.com/auth-url", "http://auth.test"),
    ] {
        let paths: Vec<String> =
            (0..if annotation.1 == large { 200 } else { 1 }).map(|n| format!("a.test Prefix /{n} admin")).collect();
        let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
        let objects = [ingress("open", &[], &["a.test Prefix / web"]), ingress("admin", &[annotation], &paths)];
        let warnings = serves(&objects, "a.test/0/x -> 503\n a.test:443/0 -> 503\n a.test/ -> web").await;
        assert!(warnings.starts_with("admin RouteRefused: Requests get 503"), "{}: {warnings}", annotation.0);
    }
}

#[tokio::test]
async fn other_annotations_that_have_no_effect_are_reported() {
    let annotations = [
        ("affinity", "cookie"),
        ("cors-allow-origin", "*"),
        ("enable-modsecurity", "false"),
        ("proxy-body-size", "much"),
        ("proxy-buffering", "off"),
        ("cert-manager.io/cluster-issuer", "acme"),
        ("example.com/author", "me"),
        ("external-dns.alpha.kubernetes.io/internal-hostname", "a.lan"),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "websecure , web"),
        ("alb.ingress.kubernetes.io/scheme", "internet-facing"),
    ];
    expect![[r#"
        one AnnotationIgnored: Ignored: annotation nginx.ingress.kubernetes.io/proxy-body-size: "much" is not a size such as 512k, 8m or 1g
        one AnnotationIgnored: Ignored: annotation nginx.ingress.kubernetes.io/affinity is not supported
        one AnnotationIgnored: Ignored: annotation nginx.ingress.kubernetes.io/cors-allow-origin is unknown, or needs nginx.ingress.kubernetes.io/enable-cors: "true"
        one AnnotationIgnored: Ignored: annotation nginx.ingress.kubernetes.io/enable-modsecurity is not supported
    "#]]
    .assert_eq(&serves(&[ingress("one", &annotations, &["a.test Prefix / web"])], "a.test/ -> web").await);
}

#[tokio::test]
async fn annotations_rewrite_redirect_and_restrict() {
    let tls = json!([{"hosts": ["*.tls.test"], "secretName": "cert"}]);
    let objects = [
        ingress("strip", &[("rewrite-target", "/$2")], &["a.test ImplementationSpecific /app(/|$)(.*) web"]),
        ingress("fixed", &[("rewrite-target", "/")], &["a.test Prefix /fixed web"]),
        ingress("regex", &[("use-regex", "true")], &["a.test ImplementationSpecific /v[0-9]+/ api"]),
        ingress("root", &[("app-root", "/ui")], &["root.test Prefix / web"]),
        ingress("moved", &[("permanent-redirect", "https://new.test/here")], &["old.test Prefix / missing"]),
        ingress("kept", &[("temporal-redirect", "https://new.test$request_uri")], &["www.test Prefix / web"]),
        with(ingress("tls", &[], &["x.tls.test Prefix / web", "plain.test Prefix / web"]), "tls", tls),
        ingress("forced", &[("force-ssl-redirect", "true")], &["forced.test Prefix / web"]),
        ingress(
            "traefik",
            &[("traefik.ingress.kubernetes.io/router.entrypoints", "websecure")],
            &["t.test Prefix / web"],
        ),
        ingress("inside", &[("whitelist-source-range", "10.0.0.1, 127.0.0.0/8")], &["ip.test Prefix /in web"]),
        ingress("outside", &[("allowlist-source-range", "10.0.0.0/8")], &["ip.test Prefix /out web"]),
        ingress("denied", &[("denylist-source-range", "127.0.0.0/8")], &["ip.test Prefix /denied web"]),
        ingress("small", &[("proxy-body-size", "1k")], &["small.test Prefix / web"]),
    ];
    let cases = "
        a.test/app/x/y?q=1 -> web /x/y?q=1
        a.test/APP -> web /
        a.test/apple -> 404
        a.test/fixed/x -> web /
        a.test/fixedly -> 404
        a.test/v12/x -> api
        a.test/x/v12/ -> 404
        root.test/ -> 302 /ui
        root.test/ui -> web
        old.test/x -> 301 https://new.test/here
        www.test/x?q=1 -> 302 https://new.test/x?q=1
        x.tls.test/x -> 308 https://x.tls.test/x
        x.tls.test:443/x -> web
        plain.test/x -> web
        forced.test/x -> 308 https://forced.test/x
        t.test/x -> 308 https://t.test/x
        ip.test/in -> web
        ip.test/out -> 403
        ip.test/denied -> 403
        POST small.test/ content-length=1025 -> 413";
    assert_eq!(serves(&objects, cases).await, "");
}

#[tokio::test]
async fn annotations_shape_the_forwarded_request() {
    let objects = [
        ingress("host", &[("upstream-vhost", "inner.test"), ("x-forwarded-prefix", "/p")], &["a.test Prefix / web"]),
        ingress("grpc", &[("backend-protocol", "grpc"), ("proxy-read-timeout", "600")], &["b.test Prefix / web"]),
        ingress(
            "cors",
            &[("enable-cors", "true"), ("cors-allow-origin", "https://*.o.test")],
            &["c.test Prefix / web"],
        ),
    ];
    let (configuration, warnings) = translated(&objects);
    assert_eq!(warnings, "");
    assert!(json!(configuration.table).to_string().contains(r#""idle":600000"#));
    let served = Served::new(&configuration).await;
    let seen = served.send("a.test/").await;
    assert!(seen.contains("saw host: inner.test\n") && seen.contains("saw x-forwarded-prefix: /p\n"), "{seen}");
    assert!(served.send("b.test/").await.contains("\nHTTP/2.0\n"));
    let allowed = "access-control-allow-origin: https://x.o.test";
    assert!(served.send("c.test/ origin=https://x.o.test").await.contains(allowed));
    assert!(!served.send("c.test/ origin=https://evil.test").await.contains("access-control-allow-origin"));
}

#[tokio::test]
async fn a_canary_takes_requests_by_header_cookie_and_weight() {
    let marks =
        [("canary", "true"), ("canary-by-header", "X-New"), ("canary-by-cookie", "new"), ("canary-weight", "30")];
    let mut foreign = ingress("foreign", &[("canary", "true"), ("canary-weight", "100")], &["a.test Prefix / thief"]);
    foreign["metadata"]["namespace"] = "b".into();
    let objects =
        [foreign, ingress("canary", &marks, &["a.test Prefix / new"]), ingress("main", &[], &["a.test Prefix / old"])];
    let (configuration, warnings) = translated(&objects);
    assert!(warnings.starts_with("foreign RouteConflict") && warnings.lines().count() == 1, "{warnings}");
    let served = Served::new(&configuration).await;
    assert_eq!(served.share("a.test/ x-new=always cookie=new=never", "new").await, 100);
    assert_eq!(served.share("a.test/ cookie=a=b;new=never", "old").await, 100);
    assert!((25..=35).contains(&served.share("a.test/ cookie=renew=always", "new").await));
}

#[test]
fn only_valid_certificates_that_are_used_reach_the_proxy() {
    let secure = |name: &str, host: &str, secret: &str| {
        with(ingress(name, &[], &[]), "tls", json!([{"hosts": [host], "secretName": secret}]))
    };
    let objects = [
        secure("first", "a.test", "cert-1"),
        secure("second", "a.test", "cert-2"),
        with(ingress("implied", &[], &["*.b.test Prefix / web"]), "tls", json!([{"secretName": "cert-3"}])),
        secure("absent", "c.test", "absent"),
        secure("mismatched", "d.test", "mismatched"),
        secure("garbage", "e.test", "garbage"),
    ];
    let (configuration, warnings) = translated(&objects);
    assert_eq!(configuration.credentials.certificates.keys().collect::<Vec<_>>(), ["a/cert-1", "a/cert-3"]);
    let names = configuration.table.listeners[1].certificates.iter().map(|name| host_text(&name.host));
    assert_eq!(names.collect::<Vec<_>>(), ["a.test", "*.b.test"]);
    let reasons: Vec<&str> = warnings.lines().map(|line| line.split(':').next().unwrap()).collect();
    let invalid = ["absent InvalidCertificate", "mismatched InvalidCertificate", "garbage InvalidCertificate"];
    assert_eq!((reasons[0], &reasons[1..]), ("second CertificateConflict", &invalid[..]));
}

#[test]
fn endpoints_are_the_ready_ones_or_else_those_that_drain() {
    let slice = |service: &str, endpoints: &[(&str, bool, bool)]| {
        let endpoint = |(address, ready, terminating): &(&str, bool, bool)| {
            let conditions = json!({"ready": ready, "serving": *ready || *terminating, "terminating": terminating});
            json!({"addresses": [address], "conditions": conditions})
        };
        let endpoints: Vec<Value> = endpoints.iter().map(endpoint).collect();
        let ports = json!([{"name": "metrics", "port": 9090}, {"name": "http", "port": 8080}]);
        json!({"kind": "EndpointSlice", "metadata": {"name": service}, "ports": ports, "endpoints": endpoints})
    };
    let by_name = json!({"service": {"name": "old", "port": {"name": "http"}}});
    let objects = [
        with(ingress("one", &[], &["a.test Prefix / web"]), "defaultBackend", by_name),
        slice("web", &[("10.0.0.1", true, false), ("10.0.0.2", false, false), ("10.0.0.3", false, true)]),
        slice("web", &[("10.0.0.1", true, false)]),
        slice("web", &[("fd00::1", true, false)]),
        slice("old", &[("10.0.0.4", false, false), ("10.0.0.5", false, true)]),
    ];
    let endpoints = json!(translated(&objects).0.table.endpoints);
    assert_eq!(endpoints, json!({"a/old:80": ["10.0.0.5:8080"], "a/web:80": ["10.0.0.1:8080"]}));
}

#[test]
fn a_services_annotations_choose_the_scheme_or_are_reported() {
    use crate::route_table::Protocol;

    const SCHEME: &str = "traefik.ingress.kubernetes.io/service.serversscheme";
    for (key, value, protocol, is_reported) in [
        (SCHEME, "https", Protocol::Http1Tls, false),
        (SCHEME, "h2c", Protocol::Http2, false),
        (SCHEME, "ftp", Protocol::Http1, true),
        ("traefik.ingress.kubernetes.io/service.sticky.cookie", "true", Protocol::Http1, true),
        ("konghq.com/protocol", "https", Protocol::Http1, true),
        ("service.beta.kubernetes.io/load-balancer-source-ranges", "10.0.0.0/8", Protocol::Http1, false),
    ] {
        let metadata = json!({"name": "web", "annotations": {key: value}});
        let service = json!({"kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 80}]}});
        let (configuration, warnings) = translated(&[service, ingress("web", &[], &["a.test Prefix / web"])]);
        let mut rules = configuration.table.listeners[0].hosts.iter().flat_map(|host| &host.rules);
        let Action::Forward(forward) = &rules.next().unwrap().action else { panic!("{key} closes the route") };
        assert_eq!(forward.backends[0].protocol, protocol, "{key}: {value}");
        assert_eq!(warnings.contains("AnnotationIgnored") && warnings.contains(key), is_reported, "{key}: {warnings}");
    }
}
