//! Which of our crates may depend on which.

use std::{collections::BTreeMap, path::Path};

use crate::{complain, packages};

/// Any crate may use this one, as it may use rustls.
const FOR_ALL: &str = "tls-provider";
/// Each crate, and the only other ones that it may use outside its tests.
const EDGES: &str = "
    all-features:;
    api: apimachinery cel;
    apimachinery:;
    apiserver: api apimachinery cel client-base corefile kontiki-api store tls-verifier;
    base2histogram:;
    bench: kontiki proto test-cluster testing;
    cel: apimachinery;
    chaos-tests: bench kontiki test-cluster;
    client: apimachinery client-base kontiki-api;
    client-base: apimachinery;
    controllers: apimachinery client ingress kontiki-api;
    corefile:;
    demo:;
    differential: testing;
    fuzz: apimachinery corefile linux;
    ingress: apimachinery client kontiki-api sys;
    kontiki: api client kontiki-access kontiki-admin kontiki-agent kontiki-allocator kontiki-chaos kontiki-config
        kontiki-host kontiki-inspect kontiki-local-cluster kontiki-master kontiki-pki kontiki-preflight kontiki-proxy
        kontiki-backup kontiki-simulate kontiki-upgrade node-agent;
    kontiki-access: api apiserver client client-base kontiki-host kontiki-pki proto store;
    kontiki-admin: api apiserver client kontiki-access kontiki-agent kontiki-api kontiki-config kontiki-host kontiki-master
        kontiki-backup kontiki-pki kontiki-preflight kontiki-proxy kontiki-upgrade node-agent proto scheduler store;
    kontiki-agent: api apiserver client kontiki-access kontiki-host kontiki-pki kontiki-upgrade node-agent;
    kontiki-allocator:;
    kontiki-api: apimachinery;
    kontiki-backup: kontiki-host kontiki-pki;
    kontiki-chaos: api client node-agent kontiki-access kontiki-admin kontiki-host kontiki-local-cluster kontiki-proxy linux proto;
    kontiki-config: apimachinery kontiki-agent kontiki-host kontiki-master;
    kontiki-host: apimachinery;
    kontiki-inspect: api client node-agent ingress kontiki-access kontiki-admin kontiki-api kontiki-host scheduler store;
    kontiki-local-cluster: api apiserver client controllers kontiki-access kontiki-admin kontiki-agent kontiki-config
        kontiki-host kontiki-master kontiki-pki kontiki-preflight kontiki-proxy node-agent linux sys;
    kontiki-master: api apiserver client controllers ingress kontiki-access kontiki-host kontiki-pki node-agent proto
        scheduler store kontiki-api kontiki-backup kontiki-upgrade linux sys;
    kontiki-pki: api apiserver client kontiki-host store;
    kontiki-preflight: apimachinery linux;
    kontiki-proxy: client ingress kontiki-access kontiki-host kontiki-pki;
    kontiki-shim:;
    kontiki-simulate: api apimachinery client kontiki-access kontiki-host;
    kontiki-upgrade: kontiki-access kontiki-host store;
    node-agent: apimachinery client kontiki-api linux node-agent-network node-agent-runtime sys proto;
    linux:;
    node-agent-network: apimachinery client corefile linux sys node-agent-wireguard;
    node-agent-runtime: apimachinery linux sys tls-verifier;
    sys:;
    node-agent-wireguard: apimachinery;
    proto:;
    scheduler: apimachinery cel client kontiki-api;
    simulation:;
    store: proto;
    test-cluster: testing;
    testing:;
    tls-provider:;
    tls-verifier:;
";

#[test]
fn crates_depend_only_along_the_drawn_edges() {
    let rows = EDGES.split(';').filter_map(|row| row.trim().split_once(':'));
    let edges: BTreeMap<&str, Vec<&str>> = rows.map(|(name, used)| (name, used.split_whitespace().collect())).collect();
    let mut offences = Vec::new();
    for package in packages(Path::new("Cargo.toml")) {
        let name = package["name"].as_str().expect("a name");
        let Some(allowed) = edges.get(name) else {
            offences.push(format!("{name} is not in the table of edges"));
            continue;
        };
        for dependency in package["dependencies"].as_array().expect("a list of dependencies") {
            let used = dependency["name"].as_str().expect("a name");
            let for_tests = dependency["kind"] == "dev";
            if edges.contains_key(used) && !for_tests && used != FOR_ALL && !allowed.contains(&used) {
                offences.push(format!("{name} -> {used}"));
            }
        }
    }
    complain("these crates may not depend on each other", &offences);
}
