//! Agents move running pods to VXLAN, restore what was removed, and report the pods that they cannot reach.

use std::process::Command;

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
};
use testing::eventually_blocking;

use crate::program;

fn on(cluster: &Cluster, host: &str, script: &str) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &format!("kontiki-{}-{host}", cluster.tag()), "sh", "-ec", script]);
    command
}

#[test]
fn services_work_through_vxlan_and_after_their_rules_were_removed() {
    let cluster = Cluster::up(program(), &["--masters", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok(r#"run web --image=kontiki.io/demo:1 --overrides={"spec":{"nodeName":"w2"}}"#);
    kubectl.ok("expose pod web --type=NodePort --port=80 --target-port=8080");
    kubectl.ok("wait --for=condition=Ready pod/web --timeout=60s");
    let service = kubectl.read("get service web -o jsonpath={.spec.clusterIP}");
    let port = kubectl.read("get service web -o jsonpath={.spec.ports[0].nodePort}");
    let node_port = format!("{}:{port}", kubectl.read("get node w1 -o jsonpath={.status.addresses[0].address}"));
    let master = cluster.masters().swap_remove(0).0;
    let works = || {
        for node in ["w1", "w2"] {
            eventually_blocking(TIMEOUT, || {
                let said = kubectl.poll(&format!("get --raw /api/v1/nodes/{node}/proxy/network"));
                let is_well = said.out.contains(r#""path":"vxlan""#) && said.out.matches(r#""ok":true"#).count() == 3;
                if is_well { Ok(()) } else { Err(said.all()) }
            });
        }
        for (host, target) in [("w1", &service), (master.as_str(), &node_port)] {
            eventually_blocking(TIMEOUT, || {
                let said =
                    run(&mut on(&cluster, host, &format!("curl -sS --noproxy '*' --max-time 2 http://{target}/")));
                if said.out.contains("pod: web") { Ok(()) } else { Err(said.all()) }
            });
        }
    };
    cluster.kontiki("up", &["--agent-arg=--pod-routing=vxlan"]);
    works();
    for host in ["w1", "w2"] {
        succeed(&mut on(
            &cluster,
            host,
            "nft flush ruleset; ip route flush proto 75; echo 0 >/proc/sys/net/ipv4/ip_forward",
        ));
    }
    works();
}

#[test]
fn a_firewall_is_reported_with_the_rule_that_cures_it() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--agent-arg=--pod-routing=vxlan"]);
    let kubectl = cluster.kubectl("kubectl");
    let on_w2 = |script: &str| succeed(&mut on(&cluster, "w2", script));
    let condition = |node: &str, kind: &str, field: &str| {
        kubectl.read(&format!(r#"get node {node} -o jsonpath={{.status.conditions[?(@.type=="{kind}")].{field}}}"#))
    };
    let has_event = |reason: &str| {
        eventually_blocking(TIMEOUT, || {
            let events =
                kubectl.read(&format!("get events --field-selector=involvedObject.name=w1,reason={reason} -o name"));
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
        assert_eq!(kubectl.read(&format!("get node {node} -o jsonpath={{.spec.taints}}")), "");
    }

    // One rule for cluster DNS, and one for VXLAN.
    let message = condition("w2", "PodNetworkDegraded", "message");
    let commands: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    assert_eq!(commands.len(), 2, "{message}");
    on_w2(&commands.join("\n"));
    kubectl.ok("wait --for=condition=PodNetworkDegraded=false node/w1 node/w2 --timeout=60s");
    has_event("PodNetworkRecovered");
}
