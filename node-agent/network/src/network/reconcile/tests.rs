//! Three nodes in a real kernel: `a` and `b` share a link, and `c` is behind a router that drops packets with pod addresses.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::network::tests::{inside, sh};
use crate::network::{PodAddress, Settings};

mod probing;

const TIMEOUT: Duration = Duration::from_secs(20);
const NODES: [(&str, &str, &str); 3] = [
    ("a", "192.168.1.2", "10.244.1.0/24"),
    ("b", "192.168.1.3", "10.244.2.0/24"),
    ("c", "192.168.2.2", "10.244.3.0/24"),
];

/// What Docker adds to the filter table.
const DOCKER: &str = "iptables-nft -P FORWARD DROP; iptables-nft -N DOCKER-USER; iptables-nft -A DOCKER-USER -j RETURN
    iptables-nft -N DOCKER; iptables-nft -A FORWARD -j DOCKER-USER
    iptables-nft -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
    iptables-nft -A FORWARD -o docker0 -j DOCKER; iptables-nft -A FORWARD -i docker0 -j ACCEPT";
/// The policies and the deciding rules of `ufw enable`.
const UFW: &str = "for chain in INPUT FORWARD; do
        own=$(echo $chain | tr A-Z a-z); iptables-nft -P $chain DROP
        iptables-nft -N ufw-before-$own; iptables-nft -N ufw-user-$own; iptables-nft -A $chain -j ufw-before-$own
        iptables-nft -A ufw-before-$own -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        iptables-nft -A ufw-before-$own -p icmp --icmp-type destination-unreachable -j ACCEPT
        iptables-nft -A ufw-before-$own -j ufw-user-$own
    done
    iptables-nft -I ufw-before-input 2 -m conntrack --ctstate INVALID -j DROP";
/// The deciding rules of firewalld's public zone.
const FIREWALLD: &str = "nft add table inet firewalld; for chain in INPUT FORWARD; do
        nft add chain inet firewalld filter_$chain \"{ type filter hook $(echo $chain | tr A-Z a-z) priority 10; }\"
        nft add rule inet firewalld filter_$chain ct state established,related accept
        nft add rule inet firewalld filter_$chain ct status dnat accept
        nft add rule inet firewalld filter_$chain reject with icmpx admin-prohibited
    done";

struct Namespace(PathBuf);

impl Namespace {
    fn new(path: PathBuf) -> Self {
        netns::create(&path).unwrap();
        Self(path)
    }

    fn sh(&self, script: &str) -> String {
        let script = script.to_owned();
        inside(&self.0, move || sh(&script))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        netns::remove(&self.0).unwrap();
    }
}

struct Node {
    network: Arc<PodNetwork>,
    /// Its threads are all started in the node's namespace.
    runtime: Arc<tokio::runtime::Runtime>,
    topology: Topology,
    host: Namespace,
}

impl Node {
    fn new(host: Namespace, (name, address, cidr): (&str, &str, &str), routing: PodRouting) -> Self {
        let dir = host.0.with_extension("d");
        let settings = Settings {
            agent: name.to_owned(),
            run_dir: dir.clone(),
            state_dir: dir,
            node_ip: address.parse().unwrap(),
            routing,
            mtu: None,
        };
        let runtime = Arc::new(tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
        let opener = runtime.clone();
        let network = inside(&host.0, move || opener.block_on(PodNetwork::open(settings)).unwrap());
        let others = NODES.iter().filter(|node| node.0 != name);
        let topology = Topology {
            own: vec![cidr.parse().unwrap()],
            peers: others.map(|node| (node.2.parse().unwrap(), (node.0.to_owned(), node.1.parse().unwrap()))).collect(),
            unmasqueraded: NODES.iter().map(|node| node.2.parse().unwrap()).collect(),
            ..Topology::default()
        };
        let node = Self { network: Arc::new(network), runtime, topology, host };
        node.reconcile();
        node
    }

    fn run<F: Future<Output: Send + 'static>>(
        &self,
        work: impl FnOnce(Arc<PodNetwork>) -> F + Send + 'static,
    ) -> F::Output {
        let (runtime, network) = (self.runtime.clone(), self.network.clone());
        inside(&self.host.0, move || runtime.block_on(work(network)))
    }

    fn reconcile(&self) -> bool {
        let topology = self.topology.clone();
        self.run(move |network| async move { network.reconcile(&topology).await.unwrap().is_complete })
    }

    fn pod(&self) -> PodAddress {
        self.run(|network| async move { network.attach("pod").await.unwrap() })
    }

    /// Probes the peers with these names.
    fn diagnose(&self, names: &'static [&'static str]) -> Value {
        self.run(move |network| async move {
            let mut peers = network.probed_peers().unwrap();
            peers.retain(|peer| names.contains(&peer.node.as_str()));
            serde_json::to_value(network.diagnose(&peers, [].into(), None).await.unwrap()).unwrap()
        })
    }

    fn clean_up(&self) {
        self.run(|network| async move { network.clean_up().await.unwrap() });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        netns::remove(&self.network.namespace("pod")).unwrap();
    }
}

struct Cluster {
    nodes: [Node; 3],
    router: Namespace,
    _dir: tempfile::TempDir,
}

fn cluster(routing: [PodRouting; 3]) -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    let router = Namespace::new(dir.path().join("router"));
    router.sh("echo 1 >/proc/sys/net/ipv4/ip_forward; ip route add blackhole 10.244.0.0/16
        echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter
        for n in 1 2; do ip link add net$n up address 02:00:00:00:00:fe type bridge; ip addr add 192.168.$n.1/24 dev net$n; done");
    let nodes = [0, 1, 2].map(|at| {
        let ((name, address, _), net) = (NODES[at], at / 2 + 1);
        let host = Namespace::new(dir.path().join(name));
        router.sh(&format!("ip link add to-{name} up master net{net} type veth peer name up0 netns {}", host.0.display()));
        host.sh(&format!(
            "ip link set lo up; ip link set up0 up; ip addr add {address}/24 dev up0; ip route add default via 192.168.{net}.1
            echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter"
        ));
        Node::new(host, NODES[at], routing[at])
    });
    Cluster { nodes, router, _dir: dir }
}

/// Sends many full packets to a pod and back, and returns the source that the pod saw.
fn exchange(from: &FilePath, to: &PodAddress, family: usize) -> IpAddr {
    let address = to.addresses[family];
    let listener = inside(&to.namespace, move || TcpListener::bind((address, 0)).unwrap());
    let target = SocketAddr::new(address, listener.local_addr().unwrap().port());
    let client = inside(from, move || TcpStream::connect_timeout(&target, TIMEOUT).unwrap());
    let (server, source) = listener.accept().unwrap();
    for (mut sender, mut receiver) in [(&client, &server), (&server, &client)] {
        receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
        sender.write_all(&[7; 8000]).unwrap();
        receiver.read_exact(&mut [0; 8000]).unwrap();
    }
    source.ip()
}

fn assert_connected(nodes: &[Node]) {
    let pods: Vec<PodAddress> = nodes.iter().map(Node::pod).collect();
    for (node, from) in nodes.iter().zip(&pods) {
        for to in &pods {
            for (family, source) in from.addresses.iter().enumerate() {
                assert_eq!(exchange(&from.namespace, to, family), *source);
                exchange(&node.host.0, to, family);
            }
        }
    }
}

fn problem(check: &Value) -> &str {
    check["problem"].as_str().unwrap_or_else(|| panic!("no problem in {check}"))
}

#[test]
fn each_peer_gets_a_direct_route_or_the_tunnel() {
    let mut cluster = cluster([PodRouting::Auto; 3]);
    assert_connected(&cluster.nodes);
    let [a, _, c] = &mut cluster.nodes;
    // `b` has no probe namespaces, like an agent of the last release.
    c.diagnose(&[]);
    let peers = json!([
        { "node": "b", "address": "192.168.1.3", "path": "direct", "ok": true },
        { "node": "c", "address": "192.168.2.2", "path": "vxlan", "ok": true },
    ]);
    assert_eq!(a.diagnose(&["b", "c"]), json!({ "mtu": 1450, "local": { "ok": true }, "dns": null, "peers": peers }));

    for _ in 0..5 {
        assert_eq!(a.diagnose(&["b"])["peers"][0]["ok"], true, "the kernel rations the responses of `b`");
    }

    // The node's connections to a Service have its own address as their source.
    let pod = c.pod();
    let listener = inside(&pod.namespace, || TcpListener::bind("0.0.0.0:80").unwrap());
    a.host.sh(&format!(
        "nft add table ip t; nft add chain ip t o '{{ type nat hook output priority -100; }}'
        nft add rule ip t o ip daddr 10.96.0.7 dnat to {}",
        pod.addresses[0]
    ));
    let _client = inside(&a.host.0, || TcpStream::connect_timeout(&([10, 96, 0, 7], 80).into(), TIMEOUT).unwrap());
    assert_eq!(listener.accept().unwrap().1.ip().to_string(), "10.244.1.0");

    let state = "ip route; ip neigh show nud permanent; bridge fdb; nft list ruleset";
    a.topology.peers.get_mut(&NODES[2].2.parse().unwrap()).unwrap().1 = [192, 168, 2, 9].into();
    a.reconcile();
    let moved = a.host.sh(state);
    assert!(moved.contains("dst 192.168.2.9") && !moved.contains("192.168.2.2"), "{moved}");
    a.topology.peers.pop_last();
    a.topology.unmasqueraded.pop_last();
    a.reconcile();
    let gone = a.host.sh(state);
    assert!(!gone.contains("192.168.2.9") && !gone.contains("10.244.3.0"), "{gone}");
    a.clean_up();
    let left = a.host.sh(&format!("nft delete table ip t; ip link; {state}"));
    assert!(!left.contains("kontiki") && !left.contains(": kt") && !left.contains("10.244."), "{left}");
}

#[test]
fn forced_modes_work_or_say_why_not() {
    let cluster = cluster([PodRouting::Vxlan, PodRouting::Auto, PodRouting::Direct]);
    let [a, _, c] = &cluster.nodes;
    // One end tunnels and the other does not, as while the flag is changed node by node.
    assert_connected(&cluster.nodes[..2]);
    assert_eq!(a.diagnose(&["b"])["peers"][0]["path"], "vxlan");
    assert!(!c.reconcile());
    let found = c.diagnose(&["a"]);
    assert_eq!(found["mtu"], 1500);
    assert!(problem(&found["peers"][0]).contains("--pod-routing=auto"), "{found}");
    assert_eq!(c.host.sh("ip link show type vxlan"), "");
    let settings = Settings { routing: PodRouting::Auto, mtu: Some(1451), ..a.network.settings.clone() };
    let error = a.run(move |_| PodNetwork::open(settings)).unwrap_err();
    assert!(error.to_string().contains("at most 1450"), "{error}");
}

#[test]
fn what_another_program_removes_is_restored() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let a = &cluster.nodes[0];
    a.host.sh(UFW);
    a.pod();
    a.reconcile();
    let (tunnel, link) = (&a.network.tunnel, veth::link_name(&a.network.prefix, "pod"));
    let table = format!("kontiki-pods-{}", veth::hex("a", 4));
    let state = format!(
        "(ip route; ip neigh show nud permanent; ip -br -4 addr show {tunnel}; bridge fdb show dev {tunnel}; iptables-nft -S
        nft list table ip {table}; nft list table ip6 {table}; grep . /proc/sys/net/ipv4/conf/*/forwarding) | sed 's/ linkdown//' | sort"
    );
    let before = a.host.sh(&state);
    for damage in [
        "ip route flush proto 75; echo 0 >/proc/sys/net/ipv4/ip_forward; iptables-nft -D INPUT 2".to_owned(),
        format!("ip link del {tunnel}; ip link del {link}; nft flush table ip {table}"),
        format!("ip link set {tunnel} down; ip link set {link} down; nft flush set ip {table} nodes"),
        format!(
            "ip addr flush dev {tunnel}; nft delete table ip6 {table}; echo 0 >/proc/sys/net/ipv4/conf/up0/forwarding"
        ),
        format!("bridge fdb del 02:4b:0a:f4:03:00 dev {tunnel}; ip neigh del 10.244.3.0 dev {tunnel}"),
    ] {
        a.host.sh(&damage);
        // A pass reads the routes first, so it misses those that go with a device that it replaces.
        a.reconcile();
        a.reconcile();
        assert_eq!(a.host.sh(&state), before, "{damage}");
    }
    assert_connected(&cluster.nodes);
    let handles = a.host.sh("nft -a list ruleset | grep -v counter");
    a.reconcile();
    assert_eq!(a.host.sh("nft -a list ruleset | grep -v counter"), handles, "an intact table is left alone");
}

#[test]
fn vxlan_is_accepted_only_from_nodes() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, _, c] = &cluster.nodes;
    let (pod, target) = (a.pod(), c.pod());
    let server = inside(&target.namespace, || UdpSocket::bind("0.0.0.0:53").unwrap());
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    // On one CPU the datagrams arrive in order: the last one shows that the others were dropped.
    let mut one = nix::sched::CpuSet::new();
    one.set(nix::sched::sched_getcpu().unwrap()).unwrap();
    nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &one).unwrap();
    assert_eq!(target.addresses[0].to_string(), "10.244.3.2");
    for (from, text) in [(&cluster.router.0, b'r'), (&pod.namespace, b'p'), (&a.host.0, b'n')] {
        let [_, vni @ ..] = vxlan::VNI.to_be_bytes();
        let ethernet = [2, 0x4b, 10, 244, 3, 0, 2, 0x4b, 10, 244, 1, 0, 8, 0];
        let ip = [0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0x60, 0xde, 10, 244, 1, 9, 10, 244, 3, 2];
        let packet = [[8, 0, 0, 0].as_slice(), &vni, &[0], &ethernet, &ip, &[0, 53, 0, 53, 0, 9, 0, 0, text]].concat();
        inside(from, move || {
            UdpSocket::bind("0.0.0.0:0").unwrap().send_to(&packet, (NODES[2].1, vxlan::PORT)).unwrap()
        });
    }
    let mut first = [0];
    server.recv(&mut first).unwrap();
    assert_eq!(first, [b'n']);
}

#[test]
fn docker_and_ufw_need_no_rule() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, _, c] = &cluster.nodes;
    for (node, rules) in [(a, DOCKER), (c, UFW)] {
        node.host.sh(rules);
        node.reconcile();
    }
    assert_connected(&cluster.nodes);
    // A Service leads to the node itself, as cluster DNS does.
    c.host.sh("nft add table ip t; nft add chain ip t p '{ type nat hook prerouting priority -100; }'
        nft add rule ip t p ip daddr 10.96.0.10 dnat to 192.168.2.2");
    let _listener = inside(&c.host.0, || TcpListener::bind("0.0.0.0:53").unwrap());
    inside(&c.pod().namespace, || TcpStream::connect_timeout(&([10, 96, 0, 10], 53).into(), TIMEOUT).unwrap());
    c.clean_up();
    assert!(!c.host.sh("iptables-nft -S").contains("kontiki"));
}

#[test]
fn other_firewalls_are_named_with_the_missing_rule() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let rules = [
        FIREWALLD,
        "nft add table inet filter; nft add chain inet filter through '{ type filter hook forward priority 0; policy drop; }'",
        "iptables-nft -I FORWARD -j REJECT",
    ];
    let found = std::thread::scope(|scope| {
        let threads = [0, 1, 2].map(|at| {
            let node = &cluster.nodes[at];
            node.host.sh(rules[at]);
            node.reconcile();
            scope.spawn(move || node.diagnose(&[]))
        });
        threads.map(|thread| thread.join().unwrap())
    });
    let commands = found.each_ref().map(|found| problem(&found["local"]).split('`').nth(1).unwrap());
    assert_eq!(
        commands[0],
        "firewall-cmd --permanent --zone=trusted --add-source=10.244.0.0/16 && firewall-cmd --reload"
    );
    for (node, commands) in cluster.nodes.iter().zip(commands).skip(1) {
        node.host.sh(&commands.replace("iptables ", "iptables-nft "));
        assert_eq!(node.diagnose(&[])["local"], json!({ "ok": true }), "{commands}");
    }
    assert_connected(&cluster.nodes[1..]);
}

#[test]
fn a_closed_port_and_a_small_mtu_on_the_way_are_told_apart() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, b, c] = &cluster.nodes;
    b.diagnose(&[]);
    cluster.router.sh("ip link set to-b mtu 1300
        nft add table ip t; nft add chain ip t f '{ type filter hook forward priority 0; }'; nft add rule ip t f udp dport 8472 reject");
    c.diagnose(&[]);
    let found = a.diagnose(&["b", "c"]);
    assert!(problem(&found["peers"][0]).contains("lower --pod-mtu"), "{found}");
    assert!(problem(&found["peers"][1]).contains("allow UDP port 8472"), "{found}");
    assert_eq!(found["local"]["ok"], true);
}

#[test]
fn ipv6_takes_a_direct_route_on_one_link_and_the_ipv4_tunnel_elsewhere() {
    let mut cluster = cluster([PodRouting::Auto; 3]);
    let cidr = |at: usize| format!("fd42:0:0:{at}::/64").parse::<Cidr>().unwrap();
    // `c` and the router have no IPv6 address.
    let addresses = ["fd77::a", "fd77::b", NODES[2].1].map(|address| address.parse::<IpAddr>().unwrap());
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        if addresses[at].is_ipv6() {
            node.host.sh(&format!(
                "ip addr add {}/64 dev up0 nodad; ip addr add fe80::1:{at}/64 dev up0 nodad",
                addresses[at]
            ));
        }
        node.host.sh("ip6tables-nft -P FORWARD DROP");
        node.topology.own.push(cidr(at));
        node.topology.unmasqueraded.extend((0..3).map(cidr));
        let others = (0..3).filter(|other| *other != at);
        node.topology.peers.extend(others.map(|other| (cidr(other), (NODES[other].0.to_owned(), addresses[other]))));
        assert!(node.reconcile());
    }
    let [a, b, c] = &cluster.nodes;
    assert_eq!(a.network.node_addresses()[1..], addresses[..1]);
    assert_eq!(c.network.node_addresses().len(), 1);
    assert_eq!(a.host.sh("cat /proc/sys/net/ipv6/conf/up0/accept_ra"), "2\n", "it keeps its default route");
    let routes = a.host.sh("ip -6 route");
    assert!(
        routes.contains("fd42:0:0:1::/64 via fd77::b") && routes.contains("fd42:0:0:2::/64 via fe80::"),
        "{routes}"
    );
    assert_connected(&cluster.nodes);

    // A host port, and masquerading on the way to it.
    let (client, server) = (a.pod(), b.pod());
    let ports =
        json!({ "spec": { "containers": [{ "name": "c", "ports": [{ "containerPort": 80, "hostPort": 8080 }] }] } });
    let ports = crate::network::host_ports::of(&serde_json::from_value(ports).unwrap(), &server.addresses);
    let ports: Vec<_> = ports.into_iter().map(Result::unwrap).collect();
    b.run(|network| async move { network.set_host_ports("pod", &ports).await.unwrap() });
    let listener = inside(&server.namespace, || TcpListener::bind("[::]:80").unwrap());
    let connect = |from: &FilePath, to: &'static str| {
        inside(from, move || TcpStream::connect_timeout(&to.parse().unwrap(), TIMEOUT))
    };
    for (from, source) in [(&client.namespace, addresses[0]), (&server.namespace, addresses[1])] {
        let _connection = connect(from, "[fd77::b]:8080").unwrap();
        let seen = listener.accept().unwrap().1.ip();
        assert!(seen == source || (from == &server.namespace && seen == cidr(1).network()), "{seen}");
    }
    assert_eq!(connect(&b.host.0, "[::1]:8080").unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    b.clean_up();
    let left = b.host.sh("ip -6 route; nft list ruleset");
    assert!(!left.contains("fd42") && !left.contains("kontiki"), "{left}");
}
