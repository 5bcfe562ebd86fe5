//! Certificates from Pebble, which validates each host through the real proxies.

use std::{net::Ipv4Addr, process::Command, time::Duration};

use chaos_tests::{Cluster, cluster::Kubectl, command::run};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::{gateway_kinds, pebble::Pebble, program, traffic::attempt};

const PATIENCE: Duration = Duration::from_secs(180);
const ANNOTATED: &str = "--annotation=kontiki.io/acme=true";

/// The output of a kubectl command, once it has this text.
fn shown(kubectl: &Kubectl, words: &str, text: &str) -> String {
    eventually_blocking(PATIENCE, || {
        let out = attempt(kubectl, words)?;
        if out.contains(text) { Ok(out) } else { Err(format!("kubectl {words} has no {text:?}: {out}")) }
    })
}

fn await_event(kubectl: &Kubectl, namespace: &str, reason: &str, text: &str) {
    shown(kubectl, &format!("-n {namespace} get events --field-selector=reason={reason} -o json"), text);
}

fn apply(kubectl: &Kubectl, object: &Value) {
    kubectl.with_input("apply --validate=false -f -", &object.to_string());
}

#[test]
fn pebble_issues_renews_and_refuses_through_the_proxies() {
    let cluster = Cluster::up(program(), &["--masters", "3", "--workers", "2"]);
    let [a, b, c, _] = cluster.masters()[0].1.parse::<Ipv4Addr>().expect("an address").octets();
    let (pebble, kubectl) = (Pebble::start(Ipv4Addr::new(a, b, c, 1)), cluster.kubectl("kubectl"));
    let guards = "--annotation=nginx.ingress.kubernetes.io/ssl-redirect=true \
                  --annotation=nginx.ingress.kubernetes.io/allowlist-source-range=192.0.2.0/24";
    kubectl.ok(&format!(
        "create ingress shop --rule=shop.test/*=web:80 --rule=www.shop.test/*=web:80 {ANNOTATED} {guards}"
    ));
    kubectl.ok("create service clusterip web --tcp=80");
    await_event(&kubectl, "default", "CertificateRefused", "--acme-directory");
    let address = shown(&kubectl, "get ingress shop -o jsonpath={.status.loadBalancer.ingress[0].ip}", ".");
    pebble.resolve("shop.test", &address);
    pebble.resolve("www.shop.test", &address);

    let flags = pebble.server_flags().map(|flag| format!("--server-arg={flag}"));
    cluster.kontiki("up", &flags.each_ref().map(String::as_str));
    pebble.await_https("shop.test", &address);
    pebble.await_https("www.shop.test", &address);
    let chain = r"get secret shop-acme -o jsonpath={.data.tls\.crt}";
    let first = shown(&kubectl, chain, "LS0t");

    a_gateways_proof_serves_no_other_namespace(&kubectl, &pebble);
    a_refusal_is_explained(&cluster, &kubectl);

    let ledger = "-n late get acmecertificates -o jsonpath={..orders}{..attempt}";
    let before = shown(&kubectl, ledger, "rejectedIdentifier");
    cluster.signal(&cluster.leader(), "server", Signal::SIGKILL);
    let last = shown(&kubectl, chain, "LS0t");
    eventually_blocking(PATIENCE, || match attempt(&kubectl, chain)? {
        renewed if renewed != first && renewed != last => Ok(()),
        _ => Err("the new leader has not renewed the certificate".to_owned()),
    });
    pebble.await_https("shop.test", &address);
    assert_eq!(shown(&kubectl, ledger, "retryTime"), before, "the new leader waits as the old one would have");
}

/// The account has proven `blog.test`, which goes on leading to the Gateway.
fn a_gateways_proof_serves_no_other_namespace(kubectl: &Kubectl, pebble: &Pebble) {
    gateway_kinds::define(kubectl);
    kubectl.ok("create namespace blog");
    kubectl.ok("create namespace late");
    let http = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    let tls = json!({"certificateRefs": [{"name": "blog-tls"}]});
    let https = json!({"name": "https", "port": 443, "protocol": "HTTPS", "hostname": "blog.test", "tls": tls});
    let gateway = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": "blog", "namespace": "blog"},
        "spec": {"gatewayClassName": "kontiki", "listeners": [http, https]},
    });
    apply(kubectl, &gateway);
    let address = shown(kubectl, "-n blog get gateway blog -o jsonpath={.status.addresses[0].value}", ".");
    pebble.resolve("blog.test", &address);
    kubectl.ok("-n blog annotate gateway blog kontiki.io/acme=true");
    pebble.await_https("blog.test", &address);

    kubectl.ok(&format!("-n late create ingress copy --rule=blog.test/*=web:80 {ANNOTATED}"));
    await_event(kubectl, "late", "CertificateRefused", "has a certificate in namespace blog");
    kubectl.ok("-n blog annotate gateway blog kontiki.io/acme-");
    await_event(kubectl, "late", "CertificateFailed", "the CA refuses (unauthorized)");
    kubectl.fails("-n late get secret copy-acme");
}

fn a_refusal_is_explained(cluster: &Cluster, kubectl: &Kubectl) {
    kubectl.ok(&format!(
        "-n late create ingress bad --rule=blocked.test/*=web:80 --rule=*.late.test/*=web:80 {ANNOTATED}"
    ));
    await_event(kubectl, "late", "CertificateRefused", "*.late.test is a wildcard");
    await_event(kubectl, "late", "CertificateFailed", "rejectedIdentifier");
    // The Event can come first, because the condition is not written until the order's task has ended.
    shown(kubectl, "-n late get acmecertificate bad-acme -o jsonpath={.status.conditions}", "CertificateFailed");
    let mut why = Command::new(program());
    why.env("KUBECONFIG", cluster.dir().join("kubeconfig")).args(["why", "ingress/bad", "-n", "late"]);
    let said = run(&mut why).all();
    assert!(said.contains("gets no certificate from the CA") && said.contains("forbidden by policy"), "{said}");
}
