//! The nodes watch each other.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net as unix;

use testing::eventually_blocking;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;
use crate::network::peer_health::nodes_that;
use crate::pod_health::{PodId, ReadinessOverrides};

/// Runs the probes of a node, and the passes and resets that follow from them, until the guard is dropped.
fn watch(node: &Node) -> DropGuard {
    let stop = CancellationToken::new();
    let (runtime, network, topology) = (node.runtime.clone(), node.network.clone(), node.topology.clone());
    let work = stop.clone().run_until_cancelled_owned(async move {
        let passes = async {
            loop {
                network.routes_in_doubt.notified().await;
                network.reconcile(&topology).await.ok();
            }
        };
        let resets = crate::service_proxy::lost_nodes::run("services", &network);
        tokio::join!(crate::reachability::keep_watching(&network, network.agent(), &|| true), passes, resets)
    });
    inside(&node.host.0, move || drop(std::thread::spawn(move || runtime.block_on(work).is_none())));
    stop.drop_guard()
}

fn await_avoided(node: &Node, names: &[&str]) {
    eventually_blocking(TIMEOUT, || {
        let silent = node.network.unreachable_peers();
        silent.iter().eq(names.iter().copied()).then_some(()).ok_or_else(|| format!("{silent:?}"))
    });
}

/// Shows that messages pass in both directions.
fn await_report(from: &Node, to: &Node) {
    let name = from.network.agent();
    let pods = ReadinessOverrides::from([(PodId::of("web"), false)]);
    from.network.set_pod_health(name, pods.clone());
    eventually_blocking(TIMEOUT, || {
        (to.network.pod_health.borrow().get(name) == Some(&pods)).then_some(()).ok_or("none")
    });
}

#[test]
fn a_cut_node_is_avoided_and_one_without_an_agent_is_not() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, _, c] = &cluster.nodes;
    // A new link passes nothing for a moment.
    assert_eq!(a.diagnose(&["b"])["peers"][0]["ok"], true);
    let _running = [a, c].map(watch);
    await_report(c, a);
    cluster.router.sh("ip link set to-c nomaster");
    await_avoided(a, &["c"]);
    await_avoided(c, &["a", "b"]);
    cluster.router.sh("ip link set to-c master net2");
    await_avoided(a, &[]);
    let timeouts = a.host.sh("cd /proc/sys/net/netfilter; cat *tcp_timeout_close_wait *tcp_timeout_established");
    assert_eq!(timeouts, "3600\n86400\n");
}

/// An idle connection to an address that leads to the server's pod, as its client's and its server's socket.
fn connect(client: &PodAddress, server: &PodAddress, address: IpAddr) -> [TcpStream; 2] {
    let listener = inside(&server.namespace, || TcpListener::bind("0.0.0.0:0").unwrap());
    let target = SocketAddr::new(address, listener.local_addr().unwrap().port());
    let client = inside(&client.namespace, move || TcpStream::connect_timeout(&target, TIMEOUT).unwrap());
    [client, listener.accept().unwrap().0]
}

fn await_reset(socket: &TcpStream) {
    let error = eventually_blocking(TIMEOUT, || socket.take_error().unwrap().ok_or("still open"));
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}

#[test]
fn only_a_verdict_resets_connections_and_the_far_ends_learn_of_it_when_their_node_returns() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, b, c] = &cluster.nodes;
    let [near, bystander, far] = [a, b, c].map(Node::pod);
    let service = IpAddr::from([10, 96, 0, 7]);
    let translate = format!("ip daddr {service} dnat to {}", far.addresses[0]);
    a.host.sh(&format!("nft 'table ip t {{ chain c {{ type nat hook prerouting priority 0; {translate}; }}; }}'"));
    let _running = [a, c].map(watch);
    await_report(c, a);

    let [client, far_server] = connect(&near, &far, far.addresses[0]);
    let [service_client, far_endpoint] = connect(&near, &far, service);
    let [far_client, server] = connect(&far, &near, near.addresses[0]);
    let untouched = connect(&near, &bystander, bystander.addresses[0]);
    let near_ends = [client, service_client, server];
    let far_ends = [far_server, far_endpoint, far_client];
    let is_open = |socket: &TcpStream| socket.take_error().unwrap().is_none();

    cluster.router.sh("ip link set to-c nomaster");
    eventually_blocking(TIMEOUT, || {
        a.network.observations().borrow().missed.contains("c").then_some(()).ok_or("heard")
    });
    assert!(near_ends.iter().all(is_open), "one node's silence resets nothing");

    let address = SocketAddr::new(far.addresses[0], 80);
    let namespace = near.namespace.clone();
    let keep_dialling = move || {
        let dial = |_| TcpStream::connect_timeout(&address, Duration::from_millis(10)).unwrap_err().kind();
        (0..200).map(dial).any(|kind| kind == std::io::ErrorKind::ConnectionRefused)
    };
    let was_refused = std::thread::spawn(move || inside(&namespace, keep_dialling));

    // The verdict on b has no effect, since a reaches it.
    for name in ["b", "c"] {
        let node = json!({ "metadata": { "name": name, "annotations": { "kontiki.io/lost": "true" } } });
        a.network.take_verdicts(&client::changes::Change::Applied(serde_json::from_value(node).unwrap()));
    }
    near_ends.iter().for_each(await_reset);
    assert!(far_ends.iter().all(is_open));
    assert!(!was_refused.join().unwrap(), "attempts to connect only time out");

    cluster.router.sh("ip link set to-c master net2");
    far_ends.iter().for_each(await_reset);
    assert!(untouched.iter().all(is_open));
}

#[test]
fn a_node_that_drops_large_packets_is_named_in_the_metrics_and_to_ingress_proxies() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, b, c] = &cluster.nodes;
    let (pod, name) = (a.pod(), unix::SocketAddr::from_abstract_name("kontiki/impaired-ranges").unwrap());
    let proxy = inside(&pod.namespace, move || unix::UnixDatagram::bind_addr(&name).unwrap());
    for node in [b, c] {
        assert_eq!(node.diagnose(&["a"])["peers"][0]["ok"], true);
    }
    b.host
        .sh("nft 'table ip narrow { chain in { type filter hook prerouting priority 0; meta length > 1400 drop; }; }'");
    let _running = watch(a);
    proxy.set_read_timeout(Some(TIMEOUT * 4)).unwrap();
    let mut advice = [0; 64];
    let length = proxy.recv(&mut advice).unwrap();
    assert_eq!(String::from_utf8_lossy(&advice[..length]), b.topology.own[0].to_string());
    let metrics = crate::network::impairment::metrics_text();
    assert!(metrics.contains("kontiki_node_peer_impaired{peer=\"b\",symptom=\"large-packets\"} 1\n"), "{metrics}");
    assert!(metrics.contains("kontiki_node_peer_loss_ratio{peer=\"b\"} 1\n"), "{metrics}");
}

#[test]
fn only_a_booted_node_doubts_the_others_until_they_report_or_for_a_while() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, _, c] = &cluster.nodes;
    let await_unheard = |names: &[&str]| {
        eventually_blocking(TIMEOUT, || {
            let unheard = nodes_that(&a.network.peer_health().borrow(), |it| it.is_unheard);
            unheard.iter().eq(names.iter().copied()).then_some(()).ok_or_else(|| format!("{unheard:?}"))
        });
    };
    // A new link passes nothing for a moment.
    assert_eq!(c.diagnose(&["b"])["peers"][0]["ok"], true);
    assert_eq!(a.diagnose(&["c"])["peers"][0]["ok"], true);
    // Only the kernel of b replies.
    let running = [c, a].map(watch);
    await_unheard(&["b"]);
    await_unheard(&[]);
    drop(running);
    let (settings, topology) = (a.network.settings.clone(), a.topology.clone());
    let has_booted = a.run(|_| async move {
        let restarted = PodNetwork::open(settings).await.unwrap();
        restarted.reconcile(&topology).await.unwrap();
        restarted.has_booted.into_inner()
    });
    assert!(!has_booted);
}

#[test]
fn a_node_without_an_agent_replies_although_its_input_policy_is_drop() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, b, c] = &cluster.nodes;
    // The route to b is direct, and that to c is the tunnel. Neither has a probe namespace.
    for node in [b, c] {
        node.host.sh(UFW);
        node.reconcile();
    }
    let pod = a.pod();
    for node in [b, c] {
        let kernel = a.network.targets.borrow().peers.iter().find(|it| it.node == node.network.agent()).unwrap().kernel;
        eventually_blocking(TIMEOUT, || replies_to_echo(&pod.namespace, kernel).then_some(()).ok_or("no reply"));
    }
    let address = b.network.settings.node_ip;
    assert!(!replies_to_echo(&cluster.router.0, address), "the policy still holds for other machines");
}

fn replies_to_echo(from: &std::path::Path, to: std::net::IpAddr) -> bool {
    use rustix::net::{AddressFamily, SocketType, ipproto, socket};
    inside(from, move || {
        std::fs::write("/proc/sys/net/ipv4/ping_group_range", "0 0").unwrap();
        let echoes = UdpSocket::from(socket(AddressFamily::INET, SocketType::DGRAM, Some(ipproto::ICMP)).unwrap());
        echoes.set_read_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
        echoes.send_to(&[8, 0, 0, 0, 0, 0, 0, 0], (to, 0)).unwrap();
        echoes.recv(&mut [0; 8]).is_ok()
    })
}

#[test]
fn a_link_that_drops_pod_addresses_gets_the_tunnel_which_the_next_agent_keeps() {
    let cluster = cluster([PodRouting::Auto; 3]);
    let [a, b, _] = &cluster.nodes;
    for node in [a, b] {
        node.host.sh("nft 'table ip cloud { chain out { type filter hook postrouting priority 500; \
            oifname up0 ip saddr 10.244.0.0/16 drop; }; }'");
    }
    let running = [a, b].map(watch);
    await_report(b, a);
    drop(running);
    let (settings, topology) = (a.network.settings.clone(), a.topology.clone());
    a.run(|_| async move { PodNetwork::open(settings).await.unwrap().reconcile(&topology).await.unwrap() });
    assert_connected(&cluster.nodes);
}

#[test]
fn nodes_with_ipv6_alone_watch_each_other() {
    let mut cluster = cluster([PodRouting::Auto; 3]);
    let cidr = |at: usize| format!("fd42:0:0:{at}::/64").parse::<Cidr>().unwrap();
    for (at, node) in cluster.nodes[..2].iter_mut().enumerate() {
        let (own, other) = (NODES[at].0, NODES[1 - at].0);
        node.host.sh(&format!("ip addr add fd77::{own}/64 dev up0 nodad; ip addr add fe80::{own}/64 dev up0 nodad"));
        let peers = [(cidr(1 - at), (other.to_owned(), format!("fd77::{other}").parse().unwrap()))].into();
        node.topology =
            Topology { own: vec![cidr(at)], peers, unmasqueraded: [0, 1].map(cidr).into(), ..Topology::default() };
        node.reconcile();
    }
    let [a, b, _] = &cluster.nodes;
    let _running = [a, b].map(watch);
    await_report(b, a);
    cluster.router.sh("ip link set to-b nomaster");
    await_avoided(a, &["b"]);
    cluster.router.sh("ip link set to-b master net1");
    await_avoided(a, &[]);
}

#[test]
fn the_bridge_of_another_pod_network_is_named_while_in_use_and_then_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let host = Namespace::new(dir.path().join("a"));
    let bridge = |address| format!("ip link add cni0 up type bridge; ip addr add {address}/24 brd + dev cni0");
    host.sh("ip link set lo up; ip link add up0 up type veth; ip addr add 192.168.1.2/24 dev up0");
    host.sh(&format!("{}; ip link add old up master cni0 type veth", bridge("10.244.1.1")));
    let node = Node::new(host, NODES[0], PodRouting::Direct);
    let error =
        node.run(|network| async move { network.diagnose(&[], [].into(), None).await.unwrap_err().to_string() });
    assert!(error.contains("10.244.1.1") && error.ends_with("`ip link delete cni0`"), "{error}");
    // The second has the range of another node.
    for change in ["ip link del old".to_owned(), bridge("10.244.2.1")] {
        node.host.sh(&change);
        assert_eq!(node.diagnose(&[])["local"]["ok"], true, "{change}");
        assert_eq!(node.host.sh("ip link show type bridge"), "", "{change}");
    }
}
