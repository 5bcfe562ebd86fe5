//! Some mechanisms exist once, so that a fix reaches all of their users.

use std::path::Path;

use crate::{complain, sources};

/// The lines of the product that have one of the patterns, outside the places that are allowed. Tests and benchmarks are left out.
fn uses(patterns: &[&str], allowed: &[&str]) -> Vec<String> {
    let is_exempt = |name: &Path| {
        name.to_string_lossy().contains("test") || allowed.iter().chain(&["bench"]).any(|place| name.starts_with(place))
    };
    let mut found = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| !is_exempt(name)) {
        let code = text.split("\nmod tests {").take(1).flat_map(str::lines);
        let lines = code.filter(|line| patterns.iter().any(|pattern| line.contains(pattern)));
        found.extend(lines.map(|line| format!("{}: {}", name.display(), line.trim())));
    }
    found
}

#[test]
fn http_connections_are_opened_in_one_place() {
    // The balancer and the proxy tune their connections and keep them in pools.
    let mut found = uses(&["client::conn"], &["client/base", "client/src/balancer.rs", "ingress/src/proxy"]);
    found.retain(|line| !line.contains("::SendRequest") && !line.contains("client::connect"));
    complain("open the connection with `http1` or `http2` of client/base", &found);
}

#[test]
fn http_requests_are_not_written_by_hand() {
    // The demo image's program uses only the standard library.
    let found = uses(&[" HTTP/1.0\\r\\n", " HTTP/1.1\\r\\n"], &["node-agent/demo"]);
    complain("send the request with `http1` of client/base", &found);
}

#[test]
fn files_become_text_in_one_place() {
    // Manifests that were joined have further byte order marks within their text.
    let mut found = uses(&["\\u{feff}", "from_utf16", "encoding_rs"], &["apimachinery/src/text.rs"]);
    found.retain(|line| {
        !line.starts_with("client/src/manifests/documents.rs") && !line.starts_with("api/src/round_trip.rs")
    });
    complain("read the file with `read` or `decode` of apimachinery/src/text.rs", &found);
}

#[test]
fn kubeconfigs_are_parsed_in_one_place() {
    let found = uses(&["Kubeconfig::from_yaml", "Kubeconfig::read_from", "[\"current-context\"]"], &["client/base"]);
    complain("parse the file with `kubeconfig::parse` of client/base", &found);
}

#[test]
fn yaml_is_parsed_in_one_place() {
    let found = uses(&["serde_saphyr::from_"], &["apimachinery/src/codec"]);
    complain("read it with `to_json` or `file::read` of apimachinery/src/codec/yaml", &found);
}

#[test]
fn facts_that_guards_check_are_read_in_one_place() {
    let keys = [
        "\"volume.beta.kubernetes.io/storage-class",
        "\"kubernetes.io/ingress.class",
        "\"storageclass.kubernetes.io/is-default-class",
        "\"storageclass.beta.kubernetes.io/is-default-class",
        "\"ingressclass.kubernetes.io/is-default-class",
        "\"kubernetes.io/config.mirror",
        "\"container.apparmor.security",
        "\"container.seccomp.security",
        "\"seccomp.security",
        "\"service.beta.kubernetes.io/load-balancer-source-ranges",
        "\"net.ipv4.tcp_syncookies",
    ];
    complain("call the function in apimachinery/src/facts", &uses(&keys, &["apimachinery/src/facts"]));
}
