//! `kontiki doctor` on this machine, and on a cluster with planted faults.

use std::{fs, process::Command};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{Said, run},
    offline::close_network,
};
use nix::sys::signal::Signal;
use serde_json::Value;
use testing::eventually_blocking;

use crate::{outside::sh, program};

/// The report, whose verdict must agree with the exit code.
fn report(said: &Said) -> Value {
    let report: Value = serde_json::from_str(&said.out).unwrap_or_else(|_| panic!("{}", said.all()));
    assert_eq!(said.code, Some(i32::from(report["ok"] != true)), "{}", said.all());
    report
}

/// Waits until the cluster's failures are these, each given by the beginning of `check: message`.
fn fails_with(cluster: &Cluster, expected: &[&str]) -> Value {
    eventually_blocking(TIMEOUT, || {
        let report = report(&cluster.kontiki_said("doctor", &["-o", "json"]));
        let failures = report["cluster"].as_array().into_iter().flatten().filter(|it| it["status"] == "failed");
        let text = |value: &Value| value.as_str().expect("a failure has a check, a message and a fix").to_owned();
        let failures: Vec<String> =
            failures.map(|it| [&it["check"], &it["message"], &it["fix"]].map(text).join(": ")).collect();
        let matches = failures.iter().zip(expected).all(|(failure, start)| failure.starts_with(start));
        if matches && failures.len() == expected.len() { Ok(report) } else { Err(failures.join("\n")) }
    })
}

/// Replaces the planted rule of a host.
fn plant(cluster: &Cluster, host: &str, hook: &str, rule: &str) {
    let chain = format!("chain faults {{ type filter hook {hook} priority 0; {rule}; }};");
    let script = format!("add table ip planted; delete table ip planted; table ip planted {{ {chain} }}");
    sh(&format!("ip netns exec kontiki-{}-{host} nft '{script}'", cluster.tag()));
}

/// Ruins a cluster of one master and two workers, step by step.
pub(crate) fn finds_planted_faults(cluster: &Cluster) {
    let healthy = fails_with(cluster, &[]);
    assert_eq!(healthy["matrix"][0]["peers"][0]["node"], "w2", "{healthy:#}");
    let gravest = &healthy["nodeLoss"]["machines"][0];
    assert!(gravest["name"] == "m1" && gravest["risks"][0]["kind"] == "quorum", "{healthy:#}");
    let text = cluster.kontiki("doctor", &[]);
    for part in ["one more failure", "4 of 4 paths", "4 clocks", "the first of 5 expires", "FROM \\ TO"] {
        assert!(text.contains(part), "{part}:\n{text}");
    }

    let strict = cluster.kontiki_said("doctor", &["--hardened"]);
    assert!(text.contains("`kontiki doctor --hardened` lists them") && strict.code == Some(1), "{text}");
    for part in ["audit-policy-file differs on: master m1", "pod-max-pids differs on: node w1, node w2"] {
        assert!(strict.out.contains(part) && !text.contains(part), "{part}:\n{}", strict.all());
    }

    let w1 = cluster.kubectl("kubectl").ok("get node w1 -o jsonpath={.spec.podCIDR}");
    plant(cluster, "w2", "forward", &format!("ip saddr {w1} meta length > 1000 drop"));
    plant(cluster, "w1", "input", "udp dport 10053 drop");
    fs::write(cluster.dir().join("hosts/w2/clock"), "600000").expect("the host has a directory");
    let expected = [
        "clocks: node w2 is ",
        "traffic: w1 -> w2: pod traffic fails: small packets arrive",
        "dns: w1: pods resolve no names: queries",
    ];
    fails_with(cluster, &expected);
    let why = cluster.kontiki_said("why", &[]);
    assert!(why.code == Some(1) && why.out.contains("cluster/clocks: node w2 is "), "{}", why.all());

    fs::remove_file(cluster.dir().join("hosts/w2/clock")).expect("it was written");
    plant(cluster, "w2", "forward", &format!("ip saddr {w1} drop"));
    plant(cluster, "w1", "input", "accept");
    fails_with(
        cluster,
        &["traffic: w1 -> w2: pod traffic fails: no response", "traffic: w2 -> w1: pod traffic fails: no response"],
    );

    // A closed port is no fault: the master reaches the agent through its tunnel.
    plant(cluster, "w2", "input", "tcp dport 10250 reject with tcp reset");
    let tunnelled = fails_with(cluster, &[]);
    assert_eq!(tunnelled["matrix"][1]["node"], "w2", "{tunnelled:#}");

    cluster.signal("w2", "agent", Signal::SIGKILL);
    fails_with(cluster, &["agents: the masters cannot reach node w2"]);

    let clock = cluster.dir().join("hosts/m1/clock");
    fs::write(&clock, (-50 * 365 * 86_400_000_i64).to_string()).expect("the host has a directory");
    fails_with(cluster, &["clocks: machine m1 has a wrong clock"]);
    fs::remove_file(clock).expect("it was written");

    cluster.signal("m1", "server", Signal::SIGKILL);
    fails_with(cluster, &["masters: no master responds"]);
}

#[test]
fn a_final_reject_rule_is_reported_until_the_fix_is_run() {
    close_network();
    sh("iptables-nft -A INPUT -i lo -j ACCEPT && iptables-nft -A INPUT -j REJECT && iptables-nft -A FORWARD -j REJECT");
    sh("nft 'table inet own { chain input { type filter hook input priority 0; iif lo accept; counter reject; }; }'");
    let dir = tempfile::tempdir().expect("a directory");
    let firewall = || {
        let mut command = Command::new(program());
        command.env("KONTIKI_CONFIG", dir.path().join("absent.yaml"));
        let report = report(&run(command.args(["doctor", "--role", "agent", "-o", "json", "--dir"]).arg(dir.path())));
        report["machine"].as_array().unwrap().iter().find(|it| it["check"] == "firewall").unwrap().clone()
    };
    let found = firewall();
    let chains = "iptables' chain INPUT and iptables' chain FORWARD and nftables' chain inet own input";
    assert!(found["status"] == "warning" && found["message"].as_str().unwrap().contains(chains), "{found:#}");
    sh(found["fix"].as_str().and_then(|fix| fix.split('`').nth(1)).expect("the fix has commands"));
    assert_eq!(firewall()["status"], "ok");
}

#[test]
fn a_machine_runs_a_test_container_and_keeps_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let doctor = |agent: &str| {
        let mut command = Command::new(program());
        command.env("KONTIKI_CONFIG", dir.path().join("absent.yaml"));
        report(&run(command.args(["doctor", "--role", "agent", "-o", "json", "--dir"]).arg(dir.path().join(agent))))
    };
    let fine = doctor("agent");
    let last = fine["machine"].as_array().and_then(|findings| findings.last());
    assert!(last.is_some_and(|it| it["check"] == "container" && it["status"] == "ok"), "{fine:#}");
    assert_eq!(fs::read_dir(dir.path()).expect("it is there").count(), 0);

    fs::write(dir.path().join("file"), "").expect("a file");
    assert_eq!(doctor("file/agent")["ok"], false);
}
