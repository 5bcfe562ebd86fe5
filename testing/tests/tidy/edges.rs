//! Which of our crates may depend on which.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{complain, packages};

/// Any crate may use this one, as it may use rustls.
const FOR_ALL: &str = "tls-provider";
/// Each crate, and the only other ones that it may use outside its tests.
const EDGES: &str = "
    all-features:;
    api: apimachinery cel;
    apimachinery:;
    apiserver: api apimachinery cel client-base corefile kontiki-api store tls-verifier;
    bench: client kontiki-access kontiki-allocator kontiki-chaos kontiki-pki proto test-cluster testing;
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
    kontiki: apimachinery client kontiki-access kontiki-admin kontiki-agent kontiki-allocator kontiki-api kontiki-backup
        kontiki-chaos kontiki-config kontiki-host kontiki-inspect kontiki-local-cluster kontiki-master kontiki-pki
        kontiki-preflight kontiki-proxy kontiki-simulate kontiki-upgrade node-agent node-agent-network
        node-agent-runtime node-agent-wireguard sys;
    kontiki-access: apimachinery client client-base kontiki-api kontiki-host kontiki-pki proto store;
    kontiki-admin: api apimachinery apiserver client client-base kontiki-access kontiki-agent kontiki-api kontiki-backup
        kontiki-config kontiki-host kontiki-master kontiki-pki kontiki-preflight kontiki-problems kontiki-upgrade node-agent
        node-agent-runtime proto scheduler store;
    kontiki-agent: api apimachinery client kontiki-access kontiki-api kontiki-host kontiki-pki kontiki-upgrade
        node-agent;
    kontiki-allocator:;
    kontiki-api: apimachinery;
    kontiki-backup: apimachinery kontiki-host kontiki-pki;
    kontiki-chaos: apimachinery client client-base kontiki-access kontiki-host kontiki-local-cluster kontiki-proxy linux
        node-agent-network node-agent-runtime proto;
    kontiki-config: apimachinery kontiki-access kontiki-agent kontiki-host kontiki-master kontiki-upgrade;
    kontiki-host: apimachinery;
    kontiki-inspect: api apimachinery client client-base ingress kontiki-access kontiki-admin kontiki-api kontiki-host
        kontiki-problems node-agent-network scheduler store;
    kontiki-local-cluster: apimachinery apiserver client controllers kontiki-access kontiki-admin kontiki-agent
        kontiki-config kontiki-host kontiki-master kontiki-pki kontiki-preflight kontiki-proxy linux node-agent
        node-agent-network node-agent-runtime sys;
    kontiki-master: api apimachinery apiserver client client-base controllers ingress kontiki-access kontiki-api
        kontiki-backup kontiki-host kontiki-pki kontiki-problems kontiki-upgrade linux proto scheduler store sys;
    kontiki-pki: apimachinery client client-base kontiki-api kontiki-host store;
    kontiki-preflight: apimachinery kontiki-api linux;
    kontiki-problems: apimachinery apiserver client client-base kontiki-access kontiki-api kontiki-host kontiki-preflight
        kontiki-upgrade store;
    kontiki-proxy: client ingress kontiki-access kontiki-host kontiki-pki;
    kontiki-shim:;
    kontiki-simulate: apimachinery client kontiki-access kontiki-api kontiki-host;
    kontiki-upgrade: apimachinery kontiki-access kontiki-host store;
    linux:;
    node-agent: apimachinery client client-base kontiki-api linux node-agent-network node-agent-runtime proto sys;
    node-agent-network: apimachinery client corefile kontiki-api linux node-agent-wireguard sys;
    node-agent-runtime: apimachinery kontiki-api linux sys tls-verifier;
    node-agent-wireguard: apimachinery kontiki-api;
    proto:;
    scheduler: apimachinery cel client kontiki-api;
    simulation:;
    store: proto;
    sys:;
    test-cluster: testing;
    testing:;
    tls-provider:;
    tls-verifier:;
";
/// Each crate, and what it may not use even through others. `node-agent` also stands for the crates whose names begin with it.
const APART: &str = "
    apiserver: node-agent;
    controllers: apiserver node-agent;
    ingress: apiserver node-agent;
    kontiki-access: apiserver node-agent;
    kontiki-agent: apiserver;
    kontiki-master: node-agent;
    kontiki-pki: apiserver node-agent;
    scheduler: apiserver node-agent;
";

type Edges<'a> = BTreeMap<&'a str, Vec<&'a str>>;

fn parse(table: &str) -> Edges<'_> {
    let rows = table.split(';').filter_map(|row| row.trim().split_once(':'));
    rows.map(|(name, used)| (name, used.split_whitespace().collect())).collect()
}

/// The crates that `name` uses, directly or not.
fn below<'a>(edges: &Edges<'a>, name: &'a str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut pending = vec![name];
    while let Some(next) = pending.pop() {
        pending.extend(edges[next].iter().filter(|used| found.insert(**used)));
    }
    found
}

/// The pairs of `apart` that `edges` connect.
fn connected(edges: &str, apart: &str) -> Vec<String> {
    let edges = parse(edges);
    let mut offences = Vec::new();
    for (name, forbidden) in parse(apart) {
        let is_forbidden = |used: &&str| forbidden.iter().any(|prefix| used.starts_with(prefix));
        offences.extend(below(&edges, name).into_iter().filter(is_forbidden).map(|used| format!("{name} -> {used}")));
    }
    offences
}

#[test]
fn no_server_is_built_on_another() {
    complain("move what both need to a crate below both (docs/decisions/0170)", &connected(EDGES, APART));
}

#[test]
fn a_planted_dependency_is_found_through_other_crates() {
    let edges = "master: pki; pki: agent-network; agent-network:;";
    assert_eq!(connected(edges, "master: agent; agent-network: master;"), ["master -> agent-network"]);
}

#[test]
fn crates_depend_only_along_the_drawn_edges() {
    let edges = parse(EDGES);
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
