//! nginx, Redis, PostgreSQL and Perl are pulled from a private registry beyond a NAT router, run as charts run them, and
//! keep working while the leader is killed. PostgreSQL's data is on a volume of the default class.

mod durability;

use std::{fs, path::Path};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::run,
    offline::image_archive,
};
use nix::sys::signal::Signal;
use testing::eventually_blocking;

use crate::outside::{PASSWORD, PUBLIC, Registry, USER, on_machine, up};

const SHOP: &str = include_str!("real_software/shop.yaml");
/// The clients of `shop.yaml`. Each logs one line for a round of requests: `ok`, a count that the server keeps, and details.
const CLIENTS: [&str; 2] = ["client", "writer"];
/// Pulling 200 MB to each of two nodes, on a busy machine.
const PULLS: &str = "--timeout=300s";

#[test]
fn real_software_is_pulled_and_keeps_running_when_the_leader_is_killed() {
    on_machine(|| {
        let mut registry = Registry::start();
        for name in ["nginx", "redis", "postgresql", "perl"] {
            registry.push(&image_archive(name), &format!("shop/{name}"), "1");
        }
        registry.push(&image_archive("nginx"), "library/nginx", "1.7.9");
        registry.push(&image_archive("perl"), "library/perl", "latest");

        let cluster = up(&[]);
        let kubectl = cluster.kubectl("kubectl");
        configure_registries(&cluster, &registry);
        start_shop(&kubectl);
        let before = CLIENTS.map(|client| rounds(&kubectl, client, 1).len());

        let manifests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/manifests");
        for name in ["deployment", "service", "job"] {
            kubectl.ok(&format!("apply -f {}", manifests.join(name).with_extension("yaml").display()));
        }
        let leader = cluster.leader();
        cluster.signal(&leader, "server", Signal::SIGKILL);
        assert_ne!(cluster.leader(), leader);
        check_users_manifests(&kubectl);

        for (client, before) in CLIENTS.into_iter().zip(before) {
            let now = rounds(&kubectl, client, before).len();
            let lines = rounds(&kubectl, client, now + 3);
            let details = if client == "client" { format!(" welcome {PUBLIC} {PUBLIC} shop") } else { String::new() };
            let expected: Vec<String> = (1..=lines.len()).map(|round| format!("ok {round}{details}")).collect();
            assert_eq!(lines, expected, "no request of {client} failed, and no write was lost");
        }
        let restarts = kubectl.ok("-n shop get pods -o jsonpath={.items[*].status.containerStatuses[*].restartCount}");
        assert_eq!(restarts, "0 0 0 0 0 0");
        durability::no_committed_row_is_lost(&cluster, &kubectl);
    });
}

/// Nodes know the CA, and the mirror's password. That of the registry is for pods to bring.
fn configure_registries(cluster: &Cluster, registry: &Registry) {
    fs::copy(registry.ca(), cluster.dir().join("ca.crt")).expect("the certificate is copied");
    let config = format!(
        "mirrors:
  docker.io: {{endpoint: ['https://mirror.example.test']}}
configs:
  registry.example.test: {{tls: {{ca_file: ca.crt}}}}
  mirror.example.test: {{tls: {{ca_file: ca.crt}}, auth: {{username: {USER}, password: {PASSWORD}}}}}
"
    );
    fs::write(cluster.dir().join("registries.yaml"), config).expect("the file is written");
}

fn start_shop(kubectl: &Kubectl) {
    kubectl.ok("create namespace shop");
    kubectl.ok("label namespace shop pod-security.kubernetes.io/enforce=restricted");
    let login = format!("--docker-server=registry.example.test --docker-username={USER} --docker-password={PASSWORD}");
    kubectl.ok(&format!("-n shop create secret docker-registry registry {login}"));
    kubectl.with_input("-n shop apply -f -", SHOP);
    for workload in ["deployment/web", "deployment/cache", "statefulset/db", "deployment/client", "deployment/writer"] {
        await_success(kubectl, "shop", &format!("rollout status {workload} {PULLS}"));
    }
    let status = kubectl.ok("-n shop exec db-0 -- grep -E ^(Uid|CapEff|CapBnd|NoNewPrivs): /proc/1/status");
    let status = status.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(status, "Uid: 999 999 999 999 CapEff: 0000000000000000 CapBnd: 0000000000000000 NoNewPrivs: 1");
    assert!(kubectl.fails("-n shop exec db-0 -- touch /var/tmp/x").contains("Read-only file system"));
}

fn check_users_manifests(kubectl: &Kubectl) {
    await_success(kubectl, "default", &format!("rollout status deployment/nginx-deployment {PULLS}"));
    await_success(kubectl, "default", &format!("wait --for=condition=Complete job/pi {PULLS}"));
    let pi = kubectl.ok("logs job/pi");
    assert!(pi.starts_with("3.14159265358979323846") && pi.trim().len() == 2001, "{pi}");
    // The Service selects a label that the Deployment's pods do not have.
    kubectl.ok("label pods -l app=nginx run=my-nginx");
    eventually_blocking(TIMEOUT, || {
        let fetch = "print(HTTP::Tiny->new(timeout=>5)->get('http://my-nginx.default/')->{content})";
        let said =
            run(&mut kubectl.command(&format!("-n shop exec deployment/client -- perl -MHTTP::Tiny -e {fetch}")));
        if said.out.contains("Welcome to nginx") { Ok(()) } else { Err(said.all()) }
    });
}

/// Runs a command that waits; if it fails, shows the pods' state and logs.
fn await_success(kubectl: &Kubectl, namespace: &str, words: &str) {
    let said = |words: &str| run(&mut kubectl.command(&format!("-n {namespace} {words}")));
    let waited = said(words);
    let state = || ["get pods -o wide", "get events", "logs -l app --prefix"].map(|words| said(words).all()).concat();
    assert!(waited.success, "{words}: {}\n{}", waited.all(), state());
}

/// A client's log, once it has so many lines.
fn rounds(kubectl: &Kubectl, client: &str, at_least: usize) -> Vec<String> {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command(&format!("-n shop logs deployment/{client} -c {client}")));
        let lines: Vec<String> = said.out.lines().map(str::to_owned).collect();
        if lines.len() >= at_least { Ok(lines) } else { Err(format!("{client}: {}", said.all())) }
    })
}
