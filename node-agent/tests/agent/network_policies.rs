//! An agent that cannot enforce NetworkPolicies says so, and starts no pod that they select.

use std::io::Write;
use std::process::{Command, Stdio};

use client::built_in::Component;
use serde_json::json;

use super::{Host, NODE, TIMEOUT, demo, has_phase, on_a_host};

const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies";

fn nft() -> Command {
    let mut command = Command::new("nft");
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

/// As `nft` names it: `table inet NAME`.
fn table() -> Option<String> {
    let tables = String::from_utf8(nft().args(["list", "tables"]).output().unwrap().stdout).unwrap();
    tables.lines().find(|line| line.contains("kontiki-policies")).map(str::to_owned)
}

async fn has_event(host: &Host, name: &str, reason: &str) {
    testing::eventually(TIMEOUT, async || {
        let reasons = host.api.reasons(name);
        if reasons.iter().any(|found| found == reason) { Ok(()) } else { Err(format!("no {reason} in {reasons:?}")) }
    })
    .await;
}

#[test]
fn an_agent_says_when_it_cannot_enforce_policies_and_keeps_pods_waiting() {
    on_a_host(|| async {
        let mut host = Host::new();
        let pod = json!({ "terminationGracePeriodSeconds": 1, "containers": [demo(&["serve"])] });
        host.create("early", pod.clone());
        host.until("early", "running", has_phase("Running")).await;

        let ports = vec![json!({ "port": 80 }); 2000];
        host.api
            .create(POLICIES, json!({ "metadata": { "name": "huge" }, "spec": { "ingress": [{ "ports": ports }] } }));
        has_event(&host, "huge", "NetworkPolicyUnusable").await;
        let name = testing::eventually(TIMEOUT, async || table().ok_or("no table")).await;

        // The kernel lets no other process change a table that has an owner, and removes it with its owner.
        let mut owner = nft().arg("-i").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        writeln!(owner.stdin.as_ref().unwrap(), "delete {name}; add {name} {{ flags owner; }}").unwrap();
        let is_owned = || nft().arg("list ruleset").output().unwrap().stdout.windows(11).any(|it| it == b"flags owner");
        testing::eventually(TIMEOUT, async || if is_owned() { Ok(()) } else { Err("no owner") }).await;
        host.create("late", pod);
        has_event(&host, "late", "FailedCreatePodSandBox").await;
        has_event(&host, NODE, "NetworkPolicyFailed").await;
        assert_eq!(host.pod("late")["status"]["phase"], "Pending");
        drop(owner.stdin.take());
        owner.wait().unwrap();
        host.until("late", "running", has_phase("Running")).await;
        has_event(&host, NODE, "NetworkPolicyRecovered").await;

        host.stop().await;
        assert!(table().is_some(), "the rules outlive the agent");
        host.disabled = Component::NetworkPolicy.into();
        host.start();
        testing::eventually(TIMEOUT, async || table().map_or(Ok(()), Err)).await;
        host.end().await;
    });
}
