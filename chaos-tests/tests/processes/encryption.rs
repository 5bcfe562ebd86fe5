//! Encryption is turned on and off in a running cluster. While it is on, no pod packet leaves or is accepted in the clear.

mod link;

use std::{
    collections::BTreeSet,
    fs,
    io::{ErrorKind, Read, Write},
    net::{IpAddr, SocketAddr, UdpSocket},
    path::PathBuf,
    process::Command,
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::{run, succeed},
    offline::close_network,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use testing::{eventually_blocking, reachability::inside};

use self::link::{Capture, Clear, Forgeries, Node};
use crate::{
    program,
    traffic::{
        Flow, HERE, HTTP_PORT, MARKER, Pod, RECORD, REPORT, SHOW_NETWORK, TEST_PORT, addresses, await_annotation,
        await_paths, describe, fetch, object, replace_keys, shell, step, transfer,
    },
};

const NODES: [&str; 2] = ["w1", "w2"];
/// Indexes into lists of addresses.
const FAMILIES: [usize; 2] = [0, 1];
/// Of the Service, for the pod's program and for the test's listener. Their payload is in the clear up to the first node.
const HTTP_NODE_PORT: u16 = 30080;
const TEST_NODE_PORT: u16 = 30700;

#[test]
fn encryption_is_turned_on_and_off_under_traffic_and_nothing_passes_in_the_clear() {
    let site = &Site::start();
    step(site, without_encryption_payloads_are_seen_and_forgeries_delivered);
    step(site, connections_survive_turning_it_on);
    step(site, the_link_shows_no_pod_traffic);
    step(site, forgeries_are_dropped);
    step(site, earlier_pods_exchange_large_packets);
    step(site, a_datagram_whose_checksum_is_zero_arrives);
    step(site, a_network_policy_holds);
    step(site, keys_are_replaced_without_loss);
    step(site, traffic_flows_without_the_agent);
    step(site, a_killed_process_is_replaced_and_nothing_leaks);
    step(site, a_node_cannot_claim_anothers_key_or_range);
    step(site, a_wrong_setting_is_refused);
    step(site, a_revoked_node_is_dropped_until_it_joins_again);
    step(site, turning_it_off_removes_the_devices);
}

/// One master, two workers with a pod each, and a Service for the pod on `w2`.
struct Site {
    pods: [Pod; 2],
    nodes: [Node; 2],
    service: Vec<IpAddr>,
    forgeries: [Forgeries; 2],
    kubectl: Kubectl,
    cluster: Cluster,
}

impl Site {
    fn start() -> Self {
        close_network();
        // One step kills the WireGuard process. The kernel's implementation is tested by tools/wireguard-test.
        let cluster = Cluster::up(program(), &["--masters", "1", "--dual-stack", "--agent-arg=--wireguard=userspace"]);
        let kubectl = cluster.kubectl("kubectl").against("m1");
        let ports = json!([
            { "name": "http", "port": HTTP_PORT, "nodePort": HTTP_NODE_PORT },
            { "name": "tcp", "port": TEST_PORT, "nodePort": TEST_NODE_PORT },
            { "name": "udp", "port": TEST_PORT, "nodePort": TEST_NODE_PORT + 1, "protocol": "UDP" },
        ]);
        let spec = json!({
            "type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "selector": { "node": "w2" }, "ports": ports,
        });
        let service = json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": "far" }, "spec": spec });
        let listed =
            kubectl.with_input("create --validate=false -f - -o jsonpath={.spec.clusterIPs[*]}", &service.to_string());
        let service: Vec<IpAddr> = listed.split_whitespace().map(|word| word.parse().expect("an address")).collect();
        let pods = Pod::on_each(&kubectl, NODES, |node| cluster.host_dir(node, "agent"));
        let nodes = NODES.map(|name| eventually_blocking(TIMEOUT, || read_node(&cluster, &kubectl, name)));
        let forgeries = FAMILIES.map(|family| Forgeries::prepare(&pods, &nodes, service[family], family));
        Self { pods, nodes, service, forgeries, kubectl, cluster }
    }

    /// What the link shows during `work`.
    fn capture(&self, work: impl FnOnce()) -> Clear {
        let capture = Capture::start(&network(&self.cluster, "fabric"));
        work();
        capture.end(self.nodes[0].addresses[0], &self.pods)
    }

    #[track_caller]
    fn without_leak(&self, work: impl FnOnce()) {
        assert_eq!(self.capture(work), Clear::default(), "pod traffic on the link");
    }

    /// The ways from `w1` to the pod on `w2`: a client's network namespace, and an address.
    fn routes(&self) -> Vec<(PathBuf, SocketAddr)> {
        let ([near, far], node) = (&self.pods, network(&self.cluster, "w1"));
        let of_family = |family: usize| {
            let (pod, service) = (far.at(family, HTTP_PORT), SocketAddr::new(self.service[family], HTTP_PORT));
            [(near.network.clone(), pod), (near.network.clone(), service), (node.clone(), pod), (node.clone(), service)]
        };
        FAMILIES.into_iter().flat_map(of_family).collect()
    }

    /// On the node that does not have the Service's pod.
    fn node_port(&self, family: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.nodes[0].addresses[family], port)
    }

    /// Traffic that must not lose a packet or a connection.
    fn flows(&self) -> [Flow; 3] {
        let [near, far] = &self.pods;
        let outside = Flow::stream(far.accept(HERE, self.node_port(0, TEST_NODE_PORT)), "from outside");
        [Flow::datagrams(near, far, 0), Flow::datagrams(near, far, 1), outside]
    }

    fn await_encryption(&self) {
        for node in NODES {
            let is_on = |report: &Value| report["enforced"] == true && report["wireguard"] == "userspace";
            await_annotation(&self.kubectl, node, REPORT, is_on);
        }
        await_paths(&self.kubectl, &NODES, |_, _| "wireguard");
    }

    fn record(&self, node: &str) -> Value {
        await_annotation(&self.kubectl, node, RECORD, |_| true)
    }

    /// Those in the node's network namespace.
    fn wireguard_processes(&self, node: &str) -> BTreeSet<i32> {
        let name = format!("kontiki-{}-{node}", self.cluster.tag());
        let listed = succeed(Command::new("ip").args(["netns", "pids", &name]));
        let is_ours = |pid: &i32| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it == "kontiki-wg\n");
        listed.lines().filter_map(|line| line.parse().ok()).filter(is_ours).collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for node in NODES {
            let script = format!("{SHOW_NETWORK}; tail -n 40 ../agent.log run/*.log");
            let mut show = shell(network(&self.cluster, node), &script);
            let shown = run(show.current_dir(self.cluster.host_dir(node, "agent"))).all();
            eprintln!("{}\n{shown}", describe(&self.kubectl, node));
        }
    }
}

fn network(cluster: &Cluster, host: &str) -> PathBuf {
    format!("/run/netns/kontiki-{}-{host}", cluster.tag()).into()
}

fn read_node(cluster: &Cluster, kubectl: &Kubectl, name: &str) -> Result<Node, String> {
    let addresses = addresses(&object(kubectl, &format!("nodes/{name}"))?["status"]["addresses"], "address");
    let links = succeed(&mut shell(network(cluster, name), "ip -json link show type vxlan"));
    let parsed: Value = serde_json::from_str(&links).unwrap_or_default();
    let mac = parsed.as_array().into_iter().flatten().find_map(|link| link["address"].as_str()).unwrap_or_default();
    let mac: Vec<u8> = mac.split(':').filter_map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    if addresses.len() == 2 && mac.len() == 6 {
        Ok(Node { addresses, mac })
    } else {
        Err(format!("{name} has the addresses {addresses:?} and the VXLAN devices {links}"))
    }
}

/// This proves the two checks that later steps rely on.
fn without_encryption_payloads_are_seen_and_forgeries_delivered(site: &Site) {
    await_paths(&site.kubectl, &NODES, |_, _| "direct");
    for (from, to) in site.routes() {
        let clear = site.capture(|| drop(site.pods[1].serves(&from, to, MARKER)));
        assert!(clear.with_marker > 0 && clear.with_pod_address > 0, "from {} to {to}: {clear:?}", from.display());
    }
    for forgeries in &site.forgeries {
        eventually_blocking(TIMEOUT, || {
            let delivered = forgeries.delivered();
            let are_all = Forgeries::NAMES.iter().all(|name| delivered.contains(*name));
            if are_all { Ok(()) } else { Err(format!("only {delivered:?} of {:?} arrive", Forgeries::NAMES)) }
        });
    }
    for node in NODES {
        assert_eq!(site.wireguard_processes(node), BTreeSet::new(), "WireGuard runs on {node} without a need");
    }
}

fn connections_survive_turning_it_on(site: &Site) {
    let [near, far] = &site.pods;
    let streams = FAMILIES.map(|family| Flow::stream(near.connect(far, family), MARKER));
    // They have agreed on a segment size that the tunnel has no room for.
    let idle = FAMILIES.map(|family| near.connect(far, family));
    let of_the_node = FAMILIES.map(|family| open_flows_of_the_node(site, family));
    site.cluster.kontiki("network", &["encryption", "always"]);
    site.await_encryption();
    streams.into_iter().for_each(Flow::end);
    idle.iter().for_each(transfer);
    site.without_leak(|| of_the_node.into_iter().for_each(|check| check()));
}

/// They begin with the node's address, which WireGuard does not carry. Returns a check that UDP goes on, and TCP is reset.
fn open_flows_of_the_node(site: &Site, family: usize) -> impl FnOnce() {
    let (far, node, address) = (&site.pods[1], network(&site.cluster, "w1"), site.nodes[0].addresses[family]);
    let mut ends = far.accept(&node, far.at(family, TEST_PORT));
    let (sender, receiver) = (inside(&node, || UdpSocket::bind((address, 0))).expect("a port"), far.socket(family, 0));
    receiver.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    let deliver = move || {
        receiver.local_addr().and_then(|to| sender.send_to(b"?", to)).expect("the datagram is sent");
        receiver.recv(&mut [0]).expect("the node's datagram arrives");
    };
    deliver();
    move || {
        ends[1].write_all(MARKER.as_bytes()).expect("the pod sends to the address that it knows");
        deliver();
        let outcome = ends[0].write_all(b"?").and_then(|()| ends[0].read_exact(&mut [0]));
        assert_eq!(outcome.map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    }
}

fn the_link_shows_no_pod_traffic(site: &Site) {
    let [near, far] = &site.pods;
    site.without_leak(|| {
        near.reaches(far);
        far.reaches(near);
        for (from, to) in site.routes() {
            far.serves(from, to, MARKER);
        }
        for family in FAMILIES {
            far.serves(HERE, site.node_port(family, HTTP_NODE_PORT), "from-outside");
        }
    });
}

fn forgeries_are_dropped(site: &Site) {
    for (forgeries, family) in site.forgeries.iter().zip(["IPv4", "IPv6"]) {
        assert_eq!(forgeries.delivered(), BTreeSet::new(), "forged {family} packets reach the pod");
    }
}

fn earlier_pods_exchange_large_packets(site: &Site) {
    let [near, far] = &site.pods;
    site.without_leak(|| near.exchanges_large_packets(far));
    for family in FAMILIES {
        far.forget_paths();
        transfer(&far.accept(HERE, site.node_port(family, TEST_NODE_PORT)));
    }
}

fn a_network_policy_holds(site: &Site) {
    let [near, far] = &site.pods;
    let admit = |node: &str| {
        let pods = |node: &str| json!({ "matchLabels": { "node": node } });
        let spec = json!({ "podSelector": pods("w2"), "ingress": [{ "from": [{ "podSelector": pods(node) }] }] });
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": { "name": "far" }, "spec": spec,
        });
        site.kubectl.with_input("apply --validate=false -f -", &policy.to_string());
    };
    admit("another");
    for family in FAMILIES {
        eventually_blocking(TIMEOUT, || match fetch(&near.network, far.at(family, HTTP_PORT), MARKER) {
            Ok(response) => Err(format!("the policy admits the pod on w1: {response}")),
            Err(_) => Ok(()),
        });
    }
    admit("w1");
    near.reaches(far);
    site.kubectl.ok("delete networkpolicy far --wait=false");
    far.serves(HERE, site.node_port(0, HTTP_NODE_PORT), "from-outside");
}

fn a_datagram_whose_checksum_is_zero_arrives(site: &Site) {
    const UDP: u32 = 17;
    const LENGTH: u32 = 8 + 2;
    let [from, to] = site.pods.each_ref().map(|pod| pod.socket(1, 0));
    // The sum over the pseudo-header and the header, each of which has the length. The payload is its complement.
    let mut sum = UDP + 2 * LENGTH;
    for socket in [&from, &to] {
        let Ok(SocketAddr::V6(address)) = socket.local_addr() else { panic!("{socket:?} is not on IPv6") };
        sum += address.ip().segments().into_iter().chain([address.port()]).map(u32::from).sum::<u32>();
    }
    let payload = (!u16::try_from(sum % 0xffff).expect("16 bits")).to_be_bytes();
    to.local_addr().and_then(|address| from.send_to(&payload, address)).expect("the datagram is sent");
    to.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    let mut received = [0; 2];
    to.recv(&mut received).expect("the datagram arrives");
    assert_eq!(received, payload);
}

fn keys_are_replaced_without_loss(site: &Site) {
    site.without_leak(|| {
        let flows = site.flows();
        replace_keys(&site.kubectl, &NODES, || drop(site.cluster.kontiki("rotate", &["wireguard-keys"])));
        site.await_encryption();
        flows.into_iter().for_each(Flow::end);
    });
}

fn traffic_flows_without_the_agent(site: &Site) {
    let before = site.record("w2");
    site.without_leak(|| {
        let flows = site.flows();
        site.cluster.signal("w2", "agent", Signal::SIGKILL);
        // Longer than the other node takes to give up a path that does not respond.
        flows[0].goes_on(900);
        site.cluster.kontiki("up", &[]);
        site.await_encryption();
        flows.into_iter().for_each(Flow::end);
    });
    assert_eq!(site.record("w2")["keys"], before["keys"], "the restarted agent has another key");
}

fn a_killed_process_is_replaced_and_nothing_leaks(site: &Site) {
    let ([near, far], killed) = (&site.pods, site.wireguard_processes("w2"));
    assert!(!killed.is_empty(), "w2 has no WireGuard process");
    let stream = Flow::stream(near.connect(far, 0), MARKER);
    site.without_leak(|| {
        let attempts = FAMILIES.map(|family| Flow::attempts(near, far, family));
        site.cluster.signal("w2", "agent", Signal::SIGSTOP);
        for pid in &killed {
            // That of the former key may have ended by itself.
            kill(Pid::from_raw(*pid), Signal::SIGKILL).ok();
        }
        attempts[0].goes_on(100);
        site.cluster.signal("w2", "agent", Signal::SIGCONT);
        near.reaches(far);
        attempts.into_iter().for_each(Flow::end);
    });
    stream.end();
    let running = site.wireguard_processes("w2");
    assert!(!running.is_empty() && running.is_disjoint(&killed), "{running:?} follow {killed:?}");
}

fn a_node_cannot_claim_anothers_key_or_range(site: &Site) {
    let (own, master) = (site.cluster.host_dir("w1", "agent").join("pki"), site.cluster.masters().swap_remove(0).1);
    let authority = site.cluster.host_dir("m1", "server").join("pki/cluster-ca.crt");
    let cluster = json!({ "server": format!("https://{master}:6443"), "certificate-authority": authority });
    let user = json!({ "client-certificate": own.join("client.crt"), "client-key": own.join("client.key") });
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "w1",
        "clusters": [{ "name": "w1", "cluster": cluster }],
        "users": [{ "name": "w1", "user": user }],
        "contexts": [{ "name": "w1", "context": { "cluster": "w1", "user": "w1" } }],
    });
    let w1 = site.kubectl.with_config("as-w1", &config.to_string());
    let key = json!({ "metadata": { "annotations": { RECORD: site.record("w2").to_string() } } });
    let theirs = object(&site.kubectl, "nodes/w2").expect("the node");
    let range = json!({ "spec": { "podCIDR": theirs["spec"]["podCIDR"], "podCIDRs": theirs["spec"]["podCIDRs"] } });
    for (patch, what) in [(key, "key"), (range, "pod CIDR")] {
        let said = w1.fails(&format!("patch node w1 --type=merge --patch={patch}"));
        assert!(["Forbidden", "w2", what].iter().all(|part| said.contains(*part)), "{patch}: {said}");
    }
}

fn a_wrong_setting_is_refused(site: &Site) {
    let said = site.cluster.kontiki_said("network", &["encryption", "on"]);
    assert!(!said.success && said.err.contains("always"), "{}", said.all());
    let patch = json!({ "data": { "encryption": "true" } });
    let said = site.kubectl.fails(&format!("-n kube-system patch configmap kontiki-network --patch={patch}"));
    assert!(said.contains("always") && said.contains("auto"), "{said}");
    let setting = object(&site.kubectl, "namespaces/kube-system/configmaps/kontiki-network").expect("the setting");
    assert_eq!(setting["data"]["encryption"], "always");
}

fn a_revoked_node_is_dropped_until_it_joins_again(site: &Site) {
    let [near, far] = &site.pods;
    site.without_leak(|| {
        site.cluster.kontiki("revoke", &["node", "w2"]);
        near.loses(far);
        site.cluster.kontiki("up", &[]);
        site.await_encryption();
        near.reaches(far);
    });
}

fn turning_it_off_removes_the_devices(site: &Site) {
    let [near, far] = &site.pods;
    let streams = FAMILIES.map(|family| Flow::stream(near.connect(far, family), MARKER));
    site.cluster.kontiki("network", &["encryption", "auto"]);
    await_paths(&site.kubectl, &NODES, |_, _| "direct");
    for node in NODES {
        await_annotation(&site.kubectl, node, RECORD, |record| record["keys"][0].is_null());
        await_annotation(&site.kubectl, node, REPORT, |report| report["enforced"] != true);
        eventually_blocking(TIMEOUT, || {
            let shown = succeed(&mut shell(network(&site.cluster, node), SHOW_NETWORK));
            let processes = site.wireguard_processes(node);
            let is_clean = !shown.contains("kontiki-wg") && processes.is_empty();
            if is_clean { Ok(()) } else { Err(format!("{node} has the processes {processes:?}, and:\n{shown}")) }
        });
    }
    streams.into_iter().for_each(Flow::end);
}
