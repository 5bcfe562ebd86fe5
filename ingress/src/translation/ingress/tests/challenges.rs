//! The ACME annotation, and challenges on protected routes.

use super::*;
use crate::acme::ANNOTATION;

fn annotated(hosts: &[&str], annotations: Value, tls: Value) -> Value {
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": to("web")}]);
    let rules: Vec<Value> = hosts.iter().map(|host| json!({"host": host, "http": {"paths": paths}})).collect();
    json!({"kind": "Ingress", "metadata": {"name": "cert", "annotations": annotations}, "spec": {"rules": rules, "tls": tls}})
}

#[test]
fn the_annotation_alone_names_a_secret_for_the_exact_hosts() {
    let hosts = ["a.test", "*.b.test", ""];
    let alone = annotated(&hosts, json!({ANNOTATION: "true"}), json!([]));
    let certificates = serde_json::from_value::<Ingress>(alone.clone()).unwrap().requested_certificates();
    assert_eq!((certificates.len(), certificates[0].secret.as_str()), (1, "cert-acme"));
    assert_eq!(certificates[0].hosts, ["a.test", "*.b.test"]);
    let served = |object: Value| {
        let (configuration, _) = translated(&[object]);
        let names = configuration.table.listeners[1].certificates.iter();
        names.map(|name| format!("{} {}", host_text(&name.host), name.certificate)).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(served(alone), "a.test a/cert-acme");
    let own = json!([{"hosts": ["a.test"], "secretName": "cert-own"}]);
    assert_eq!(served(annotated(&hosts, json!({ANNOTATION: "true"}), own)), "a.test a/cert-own");
    for annotations in [json!({ANNOTATION: "false"}), json!({ANNOTATION: "true", "cert-manager.io/issuer": "x"})] {
        assert_eq!(served(annotated(&hosts, annotations, json!([]))), "");
    }
}

#[tokio::test]
async fn a_host_with_tls_redirects_all_routes_but_challenges_and_those_that_opt_out() {
    let tls = json!([{"hosts": ["a.test"], "secretName": "cert"}]);
    let objects = [
        with(
            ingress("site", &[], &["a.test Prefix / web", "a.test Exact /.well-known/acme-challenge/inline solver"]),
            "tls",
            tls,
        ),
        ingress("solver", &[], &["a.test ImplementationSpecific /.well-known/acme-challenge/token solver"]),
        ingress("staff", &[("auth-url", "http://auth.a.svc.cluster.local/check")], &["a.test Prefix /staff web"]),
        ingress("feed", &[("ssl-redirect", "false")], &["a.test Prefix /feed feed"]),
    ];
    let cases = "
        a.test/x?q=1 -> 308 https://a.test/x?q=1
        a.test:443/x -> web
        a.test/staff -> 308 https://a.test/staff
        a.test/feed -> feed
        a.test/.well-known/acme-challenge/inline -> solver
        a.test/.well-known/acme-challenge/token -> solver";
    serves(&objects, cases).await;
}

#[tokio::test]
async fn a_challenge_comes_before_redirects_and_guards_and_other_tokens_are_routed() {
    let mut solver = annotated(&["open.test"], json!({}), json!([]));
    solver["metadata"]["name"] = "solver".into();
    for (name, value, status) in [
        ("force-ssl-redirect", "true", "308"),
        ("allowlist-source-range", "192.0.2.0/24", "403"),
        ("auth-url", "http://auth.a.svc.cluster.local/check", "308"),
    ] {
        let annotations = json!({ANNOTATION: "true", format!("nginx.ingress.kubernetes.io/{name}"): value});
        let (mut configuration, _) = translated(&[annotated(&["a.test"], annotations, json!([])), solver.clone()]);
        configuration.add_challenge("ours.thumbprint");
        let served = Served::new(&configuration).await;
        let cases = "a.test/.well-known/acme-challenge/ours -> ours.thumbprint
                     open.test/.well-known/acme-challenge/theirs -> web";
        served.expect(cases).await;
        for request in ["a.test/.well-known/acme-challenge/theirs", "POST a.test/.well-known/acme-challenge/ours"] {
            let outcome = served.outcome(request).await;
            assert!(outcome.starts_with(status), "{name}, {request}: {outcome}");
        }
    }
}
