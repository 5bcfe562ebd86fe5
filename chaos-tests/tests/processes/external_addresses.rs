//! `--external-address` and `--node-external-address`, as docs/how-to/behind-nat.md describes them.
//!
//! ```text
//!  m1 10.0.0.1 ── 1:1 NAT 198.51.100.1 ─┐
//!                                       ├─ the test's namespace ── w1 10.0.1.2, a public address
//!  w2 10.0.9.2 ─── router 198.51.100.2 ─┘
//! ```

use std::{
    fs::{self, File},
    os::fd::AsRawFd as _,
    thread,
};

use chaos_tests::{
    cluster::{Kubectl, TIMEOUT},
    command::succeed,
    offline::close_network,
};
use testing::{eventually_blocking, reachability::inside};

use crate::{
    hosts::Host,
    traffic::{HERE, Pod, SHOW_NETWORK, attempt, await_output, await_paths, describe, shell, step},
};

const NODES: [&str; 3] = ["m1", "w1", "w2"];
/// The external addresses of `m1` and `w2`.
const CLOUD: &str = "198.51.100.1";
const SHOP: &str = "198.51.100.2";

/// Packets for the private networks vanish, as on the Internet.
const INTERNET: &str = "
    ip link add routers address 02:00:00:00:00:fe type bridge
    ip address add 198.51.100.254/24 dev routers
    ip link set routers up
    ip route add blackhole 10.0.0.0/24
    ip route add blackhole 10.0.9.0/24";

const ONE_TO_ONE: &str = "nft 'table ip router {
    chain prerouting { type nat hook prerouting priority -100; iifname wan dnat to 10.0.0.1; }
    chain postrouting { type nat hook postrouting priority 100; oifname wan snat to 198.51.100.1; }
}'";

/// Nothing new comes in but WireGuard.
const FORWARDED_PORTS: &str = "nft 'table ip router {
    chain prerouting { type nat hook prerouting priority -100; iifname wan udp dport 51830-51831 dnat to 10.0.9.2; }
    chain postrouting { type nat hook postrouting priority 100; oifname wan masquerade; }
    chain forward { type filter hook forward priority 0; ct status dnat accept; iifname wan ct state new drop; }
    chain input { type filter hook input priority 0; iifname wan ct state new drop; }
}'";

#[test]
fn nodes_outside_join_a_master_behind_nat_and_reach_every_pod() {
    let site = &Site::install();
    step(site, nodes_show_their_external_addresses);
    step(site, logs_and_exec_reach_every_node);
    step(site, pods_reach_each_other_through_wireguard);
    step(site, pods_reach_the_api_at_its_service);
}

struct Site {
    pods: [Pod; 3],
    kubectl: Kubectl,
    hosts: [Host; 3],
    _routers: [File; 2],
    _home: tempfile::TempDir,
}

impl Site {
    fn install() -> Self {
        close_network();
        succeed(&mut shell(HERE, INTERNET));
        let (cloud, m1) = behind_router("m1", 0, 1, CLOUD, ONE_TO_ONE);
        let (shop, w2) = behind_router("w2", 9, 2, SHOP, FORWARDED_PORTS);
        let w1 = Host::boot("w1", 1, 2);

        let printed = m1.ok(&format!("kontiki install server --init --external-address {CLOUD}"));
        let join = line_for_outside(&printed);
        w1.ok(&join);
        w2.ok(&format!("{join} --node-external-address {SHOP}"));

        let home = tempfile::tempdir().expect("a directory");
        let kubeconfig = home.path().join("kubeconfig");
        fs::write(&kubeconfig, m1.ok("kontiki kubeconfig")).expect("the kubeconfig is written");
        let kubectl = Kubectl::new("kubectl", kubeconfig).against("m1-external");
        kubectl.ok("wait --for=condition=Ready node/m1 node/w1 node/w2 --timeout=60s");
        let hosts = [m1, w1, w2];
        let pods = Pod::on_each(&kubectl, NODES, |node| {
            let host = hosts.iter().find(|host| host.name == node).expect("a host of the site");
            host.root().join("var/lib/kontiki/agent")
        });
        Self { pods, kubectl, hosts, _routers: [cloud, shop], _home: home }
    }
}

impl Drop for Site {
    /// Each host adds its logs.
    fn drop(&mut self) {
        if thread::panicking() {
            for host in &self.hosts {
                eprintln!("{}\n{}", describe(&self.kubectl, host.name), host.run(SHOW_NETWORK).all());
            }
        }
    }
}

/// Boots a machine at `10.0.<network>.<number>`, and returns it with the network namespace of its router.
fn behind_router(name: &'static str, network: u8, number: u8, address: &str, rules: &str) -> (File, Host) {
    let boot = thread::spawn(move || {
        close_network();
        (File::open(HERE).expect("this namespace"), Host::boot(name, network, number))
    });
    let (router, host) = boot.join().expect("the machine boots");
    let path = format!("/proc/{}/fd/{}", std::process::id(), router.as_raw_fd());
    let cable = format!("ip link add to-{name} type veth peer name wan netns {path}");
    succeed(&mut shell(HERE, &format!("{cable}; ip link set to-{name} master routers up")));
    let uplink = format!("ip link set wan up; ip address add {address}/24 dev wan");
    succeed(&mut shell(path, &format!("{uplink}; ip route add default via 198.51.100.254; {rules}")));
    (router, host)
}

/// The printed line for a node, with the address that is printed for those outside.
fn line_for_outside(printed: &str) -> String {
    let line = |words: &str| {
        printed.lines().find(|line| line.contains(words)).unwrap_or_else(|| panic!("no {words:?} in: {printed}"))
    };
    let [usual, outside] = ["agent --join", "A node outside"].map(line);
    let [private, external] =
        [usual, outside].map(|text| text.split(' ').find(|word| word.starts_with("https://")).expect("a URL"));
    assert_eq!(external, format!("https://{CLOUD}:6443"));
    usual.replace(private, external)
}

fn nodes_show_their_external_addresses(site: &Site) {
    let field = r#"jsonpath={.status.addresses[?(@.type=="ExternalIP")].address}"#;
    for (node, expected) in NODES.into_iter().zip([CLOUD, "", SHOP]) {
        eventually_blocking(TIMEOUT, || {
            let shown = attempt(&site.kubectl, &format!("get node {node} -o {field}"))?;
            if shown.trim() == expected { Ok(()) } else { Err(format!("the ExternalIP of {node} is {shown:?}")) }
        });
    }
}

fn logs_and_exec_reach_every_node(site: &Site) {
    for pod in NODES.map(|node| format!("on-{node}")) {
        await_output(&site.kubectl, &format!("logs {pod}"), &format!("of pod {pod} listens"));
        await_output(&site.kubectl, &format!("exec {pod} -- /demo cat /proc/sys/kernel/hostname"), &pod);
    }
}

fn pods_reach_each_other_through_wireguard(site: &Site) {
    await_paths(&site.kubectl, &NODES, |_, _| "wireguard");
    for from in &site.pods {
        site.pods.iter().filter(|to| to.node != from.node).for_each(|to| from.reaches(to));
    }
}

fn pods_reach_the_api_at_its_service(site: &Site) {
    let address = site.kubectl.ok("get service kubernetes -o jsonpath={.spec.clusterIP}");
    let words = format!("--server=https://{} get --raw /version", address.trim());
    for pod in &site.pods {
        let ask = || {
            await_output(&site.kubectl, &words, "gitVersion");
            Ok(())
        };
        inside(&pod.network, ask).expect("the pod's network");
    }
}
