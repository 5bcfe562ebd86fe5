//! A node reports the pods that it cannot reach, and stays Ready.

use std::process::Command;

use chaos_tests::{Cluster, cluster::PATIENCE, command::succeed};
use testing::eventually_blocking;

use crate::program;

#[test]
fn a_firewall_is_reported_with_the_rule_that_cures_it() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--agent-arg=--pod-routing=vxlan"]);
    let kubectl = cluster.kubectl("kubectl");
    let on_w2 = |script: &str| {
        succeed(Command::new("ip").args([
            "netns",
            "exec",
            &format!("kontiki-{}-w2", cluster.tag()),
            "sh",
            "-ec",
            script,
        ]))
    };
    let condition = |node: &str, kind: &str, field: &str| {
        kubectl.ok(&format!(r#"get node {node} -o jsonpath={{.status.conditions[?(@.type=="{kind}")].{field}}}"#))
    };
    let has_event = |reason: &str| {
        eventually_blocking(PATIENCE, || {
            let events =
                kubectl.ok(&format!("get events --field-selector=involvedObject.name=w1,reason={reason} -o name"));
            if events.is_empty() { Err(format!("no Event {reason}")) } else { Ok(()) }
        });
    };
    on_w2(
        "nft add table inet filter; nft add chain inet filter input '{ type filter hook input priority 0; policy drop; }'
        nft add rule inet filter input ct state established,related accept
        nft add rule inet filter input iifname lo accept; nft add rule inet filter input tcp dport 10250 accept",
    );
    kubectl.ok("wait --for=condition=PodNetworkDegraded node/w1 node/w2 --timeout=60s");
    has_event("PodNetworkDegraded");
    let message = condition("w1", "PodNetworkDegraded", "message");
    assert!(message.contains("the pods of w2 (VXLAN to") && message.contains("UDP port 8472"), "{message}");
    for node in ["w1", "w2"] {
        assert_eq!(condition(node, "Ready", "status"), "True");
        assert_eq!(kubectl.ok(&format!("get node {node} -o jsonpath={{.spec.taints}}")), "");
    }

    // One rule for cluster DNS, and one for VXLAN.
    let message = condition("w2", "PodNetworkDegraded", "message");
    let commands: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    assert_eq!(commands.len(), 2, "{message}");
    on_w2(&commands.join("\n"));
    kubectl.ok("wait --for=condition=PodNetworkDegraded=false node/w1 node/w2 --timeout=60s");
    has_event("PodNetworkRecovered");
}
