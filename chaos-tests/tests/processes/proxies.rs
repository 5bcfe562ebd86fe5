//! Requests from outside reach a pod through the real proxies, on one installed machine without an address pool.

use std::{fs, net::Ipv4Addr};

use chaos_tests::{
    cluster::{Kubectl, TIMEOUT},
    command::run,
    offline::close_network,
};
use testing::eventually_blocking;

use crate::{
    gateway_kinds,
    hosts::Host,
    pebble::{Pebble, curl},
    traffic::await_output,
    volume_steps::install,
};

const GATEWAY_PAGE: &str = include_str!("../../../docs/how-to/gateway-api.md");
const MACHINE: &str = "10.0.0.1";
const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);
const GREETING: &str = "pod: hello\n";

/// Installs a cluster with these flags, and starts the pod and the Service `hello`.
fn serve_hello(host: &Host, flags: &str) -> Kubectl {
    install(&[host], flags, &[]);
    let kubeconfig = host.var_lib().join("kubeconfig");
    fs::write(&kubeconfig, host.ok("kontiki kubeconfig")).expect("the kubeconfig is written");
    let kubectl = Kubectl::new("kubectl", kubeconfig).against(host.name);
    kubectl.ok("run hello --image=kontiki.io/demo:1");
    kubectl.ok("expose pod hello --port=80 --target-port=8080");
    kubectl
}

/// Repeats a request, with these flags for curl, until the head or the body of its response has this text.
fn await_response(host: &str, flags: &[&str], text: &str) {
    let mut request = curl();
    request.args(["--include", "--header", &format!("Host: {host}"), &format!("http://{MACHINE}/")]).args(flags);
    eventually_blocking(TIMEOUT * 2, || {
        let said = run(&mut request);
        if said.out.contains(text) { Ok(()) } else { Err(format!("{host} sends no {text:?}: {}", said.all())) }
    });
}

#[test]
fn a_gateway_routes_requests_as_the_page_says() {
    close_network();
    let m1 = Host::boot("m1", 0, 1);
    let kubectl = serve_hello(&m1, "");
    gateway_kinds::define(&kubectl);
    let example = GATEWAY_PAGE.split("```").find_map(|block| block.strip_prefix("yaml\n")).expect("an example");
    kubectl.with_input("create --validate=false -f -", example);

    kubectl.ok("wait gateway/public --for=condition=Programmed --timeout=120s");
    assert_eq!(kubectl.ok("get gateway public -o jsonpath={.status.addresses[0].value}"), MACHINE);
    await_response("hello.test", &[], GREETING);
    await_response("other.test", &[], "HTTP/1.1 404");

    kubectl.ok(r#"patch httproute hello --type=merge -p {"spec":{"hostnames":["other.test"]}}"#);
    await_response("other.test", &[], GREETING);
    await_response("hello.test", &[], "HTTP/1.1 404");

    kubectl.ok("delete service hello");
    await_response("other.test", &[], "HTTP/1.1 500");
    await_output(&kubectl, "get httproute hello -o jsonpath={.status}", "BackendNotFound");
}

#[test]
fn an_ingress_gets_a_certificate_by_acme_and_asks_for_a_password() {
    close_network();
    let (m1, pebble) = (Host::boot("m1", 0, 1), Pebble::start(ROUTER));
    let kubectl = serve_hello(&m1, &pebble.server_flags().join(" "));
    pebble.resolve("hello.test", MACHINE);
    kubectl.ok("create ingress hello --rule=hello.test/*=hello:80");
    await_response("hello.test", &[], GREETING);

    kubectl.ok("annotate ingress hello kontiki.io/acme=true");
    eventually_blocking(TIMEOUT, || {
        let body = pebble.await_https("hello.test", MACHINE);
        if body.contains(GREETING) { Ok(()) } else { Err(body) }
    });
    assert_eq!(kubectl.ok("get secret hello-acme -o jsonpath={.type}"), "kubernetes.io/tls");
    kubectl.ok("wait acmecertificate/hello-acme --for=condition=Ready --timeout=60s");
    let table = kubectl.ok("get acmecertificates");
    assert!(table.contains("CertificateIssued") && table.contains("hello.test"), "{table}");
    assert_eq!(kubectl.ok("get acmecertificate hello-acme -o jsonpath={.status.orders[*].countsWeekly}"), "true");
    kubectl.fails("-n kube-system get configmap kontiki-acme-default");

    kubectl.ok("create secret generic staff --from-literal=auth=ann:{PLAIN}sesame");
    let prefix = "nginx.ingress.kubernetes.io";
    kubectl.ok(&format!("annotate ingress hello {prefix}/auth-type=basic {prefix}/auth-secret=staff"));
    let root = pebble.file("root.crt");
    let address = format!("hello.test:443:{MACHINE}");
    let over_https = |user| {
        ["--location-trusted", "--cacert", root.to_str().expect("a path"), "--resolve", &address, "--user", user]
    };
    await_response("hello.test", &over_https("ann:guess"), " 401 ");
    await_response("hello.test", &over_https("ann:sesame"), GREETING);
    await_response("hello.test", &["--user", "ann:sesame"], "HTTP/1.1 308");
}
