//! Cluster DNS resolves Services and pods from every container.

use chaos_tests::{
    cluster::{Kubectl, TIMEOUT},
    command::run,
};
use nix::sys::signal::Signal;
use serde_json::json;
use testing::eventually_blocking;

use crate::streaming;

/// Asks the C library in the pod of tools until it says this.
#[track_caller]
fn becomes(kubectl: &Kubectl, question: &str, expected: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command(&format!("exec tools -- getent {question}")));
        let words: Vec<&str> = said.out.split_whitespace().collect();
        if words.join(" ") == expected { Ok(()) } else { Err(format!("{question}: {}", said.all())) }
    });
}

#[test]
fn pods_find_services_and_each_other_by_name() {
    let (cluster, kubectl) = streaming::cluster(&["--masters", "1", "--workers", "1"]);
    kubectl.ok("expose pod web --port=80 --target-port=8080");
    let service = kubectl.ok("get service web -o jsonpath={.spec.clusterIP}");

    let full = "web.default.svc.cluster.local";
    for name in ["web", "web.default", "web.default.svc", full] {
        becomes(&kubectl, &format!("hosts {name}"), &format!("{service} {full}"));
    }
    becomes(&kubectl, &format!("hosts {service}"), &format!("{service} {full}"));

    // A headless Service leads to the pods themselves, a stateful pod has a name of its own.
    let own = kubectl.ok("get pod web -o jsonpath={.status.podIP}");
    let headless = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "direct" },
        "spec": { "clusterIP": "None", "selector": { "run": "web" } },
    });
    kubectl.with_input("create -f -", &headless.to_string());
    becomes(&kubectl, "hosts direct", &format!("{own} direct.default.svc.cluster.local"));
    let alias = format!("create service externalname other --external-name {full}");
    kubectl.ok(&alias);
    becomes(&kubectl, "hosts other", &format!("{service} {full} other.default.svc.cluster.local"));

    // What is gone has no name, and an agent that comes back answers as before.
    kubectl.ok("delete service direct");
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("exec tools -- getent hosts direct"));
        if said.code == Some(2) { Ok(()) } else { Err(said.all()) }
    });
    cluster.signal("w1", "agent", Signal::SIGKILL);
    cluster.kontiki("up", &[]);
    becomes(&kubectl, "hosts web", &format!("{service} {full}"));
}
