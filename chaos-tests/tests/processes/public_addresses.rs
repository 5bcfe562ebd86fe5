//! Nodes at public addresses have WireGuard or no path. A pair that had clear traffic keeps it until its tunnel works.

use std::fs;

use chaos_tests::{
    cluster::{Kubectl, TIMEOUT},
    command::succeed,
    offline::close_network,
};
use testing::eventually_blocking;

use crate::{
    hosts::Host,
    traffic::{Flow, HERE, HTTP_PORT, MARKER, Pod, await_paths, await_peer, fetch, shell},
};

const NODES: [&str; 2] = ["m1", "w1"];
/// Counts the clear pod packets that arrive, and drops WireGuard's.
const RULES: &str = "nft 'table ip watch { chain clear { type filter hook prerouting priority -400;
    iifname eth0 ip daddr 10.244.0.0/16 counter; iifname eth0 udp dport 8472 counter; }; }'
nft 'table ip blocked { chain wireguard { type filter hook input priority 0; udp dport 51830 drop; }; }'";

/// Boots a machine at `198.51.100.<number>`.
fn boot(name: &'static str, number: u8) -> Host {
    let host = Host::boot(name, 0, number);
    succeed(&mut shell(HERE, "ip address replace 198.51.100.254/24 dev net0"));
    let address = format!("ip -4 address flush dev eth0; ip address add 198.51.100.{number}/24 dev eth0");
    host.ok(&format!("{address}; ip route add default via 198.51.100.254; {RULES}"));
    host
}

/// Waits until `kontiki status` and `kontiki why`, which has the fixes, say all of this.
fn await_status(master: &Host, parts: &[&str]) {
    eventually_blocking(TIMEOUT, || {
        let status = master.run("kontiki status || true; kontiki why").all();
        if parts.iter().all(|part| status.contains(part)) { Ok(()) } else { Err(status) }
    });
}

#[test]
fn a_new_pair_sends_nothing_in_the_clear_and_an_earlier_one_switches_without_a_break() {
    close_network();
    let hosts = [boot("m1", 1), boot("w1", 2)];
    let [master, worker] = &hosts;
    let printed = master.ok("kontiki install server --init");
    worker.ok(printed.lines().find(|line| line.contains("agent --join")).expect("a line to join with"));

    let home = tempfile::tempdir().expect("a directory");
    let kubeconfig = home.path().join("kubeconfig");
    fs::write(&kubeconfig, master.ok("kontiki kubeconfig")).expect("the kubeconfig is written");
    let kubectl = Kubectl::new("kubectl", kubeconfig).against("m1");
    let agent_dir = |node: &str| hosts[usize::from(node == "w1")].root().join("var/lib/kontiki/agent");
    let [near, far] = Pod::on_each(&kubectl, NODES, agent_dir);

    // The pair is new, and WireGuard is blocked.
    fetch(&near.network, far.at(0, HTTP_PORT), MARKER).expect_err("there is no path");
    await_peer(&kubectl, "m1", "w1", |peer| peer["ok"] == false && peer["path"] == "wireguard");
    await_status(master, &["no response through it: m1 -> w1, w1 -> m1", "allow UDP ports 51830"]);
    for host in &hosts {
        let counters = host.ok("nft list table ip watch");
        assert_eq!(counters.matches("packets 0 ").count(), 2, "clear packets have reached {}: {counters}", host.name);
    }

    // With this flag, an agent treats public addresses as those of 0.5.0 do.
    worker.ok("kontiki install agent --pod-routing=direct");
    near.reaches(&far);
    await_status(master, &["not encrypted in spite of NAT or a public address: m1 -> w1", "upgrade the agents"]);
    let stream = Flow::stream(near.connect(&far, 0), MARKER);

    worker.ok("kontiki install agent --pod-routing=auto");
    await_status(master, &["public address: m1 -> w1, w1 -> m1", "allow UDP ports 51830"]);
    stream.goes_on(20);

    for host in &hosts {
        host.ok("nft delete table ip blocked");
    }
    await_paths(&kubectl, &NODES, |_, _| "wireguard");
    stream.end();
    await_status(master, &["Pod traffic: encrypted on all 2 paths"]);
}
