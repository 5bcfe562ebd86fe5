//! Tests of the proxy on the real packet filter: a host with pods in network namespaces, without a cluster.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::*;
use crate::network::netfilter::Socket;
use crate::network::netfilter::nf_tables::Batch;
use crate::network::tests::sh;
use crate::network::{PodNetwork, Settings, netlink, netns};

mod return_path;
mod unanswered;

const NODE: &str = "192.168.77.1";
const NODE_V6: &str = "fd77::1";
const TABLE: &str = "kontiki-services-test";
const TIMEOUT: Duration = Duration::from_secs(5);

/// A host in a namespace of its own, with pods that tell their names.
struct Host {
    dir: tempfile::TempDir,
}

struct Pod {
    name: &'static str,
    namespace: PathBuf,
    address: String,
    ipv6: String,
}

impl Drop for Host {
    fn drop(&mut self) {
        netns::remove(&self.dir.path().join("host")).unwrap();
    }
}

/// Runs a test on a thread that stands in a new host's namespace.
fn on_a_host<F: Future<Output = ()>>(test: impl FnOnce(Settings) -> F + Send + 'static) {
    let host = Host { dir: tempfile::tempdir().unwrap() };
    let path = host.dir.path().join("host");
    netns::create(&path).unwrap();
    let settings = Settings {
        agent: host.dir.path().display().to_string(),
        run_dir: host.dir.path().join("run"),
        state_dir: host.dir.path().join("state"),
        node_ip: NODE.parse().unwrap(),
        routing: crate::network::PodRouting::Auto,
        mtu: None,
    };
    netns::within(&path, move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(test(settings));
        Ok(())
    })
    .unwrap();
}

/// An uplink with a default route, as every node has one.
async fn uplink() {
    let (handle, _connection) = linux::netlink::open().unwrap();
    handle.link().add(rtnetlink::LinkVeth::new("up0", "up1").build()).execute().await.unwrap();
    netlink::set_up(&handle, "up1").await.unwrap();
    netlink::set_up(&handle, "lo").await.unwrap();
    let index = netlink::set_up(&handle, "up0").await.unwrap();
    handle.address().add_ip(index, NODE.parse().unwrap(), 24).execute().await.unwrap();
    let route =
        rtnetlink::RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(Ipv4Addr::new(192, 168, 77, 254)).build();
    handle.route().add(route).execute().await.unwrap();
    sh(&format!("ip addr add {NODE_V6}/64 dev up0 nodad; ip route add default via fd77::fe"));
}

async fn pod(network: &PodNetwork, name: &'static str) -> Pod {
    let attached = network.attach(name).await.unwrap();
    let pod = Pod {
        name,
        namespace: attached.namespace,
        address: attached.addresses[0].to_string(),
        ipv6: attached.addresses[1].to_string(),
    };
    let listener = netns::within(&pod.namespace, || TcpListener::bind("[::]:8080")).unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || answer(name, client));
        }
    });
    let socket = netns::within(&pod.namespace, || UdpSocket::bind("[::]:5353")).unwrap();
    std::thread::spawn(move || {
        let mut question = [0; 16];
        while let Ok((_, client)) = socket.recv_from(&mut question) {
            drop(socket.send_to(name.as_bytes(), client));
        }
    });
    pod
}

/// Tells its name and the client's address to who asks, and ends.
fn answer(name: &str, mut client: TcpStream) {
    let peer = client.peer_addr().map(|peer| peer.ip().to_canonical().to_string()).unwrap_or_default();
    if client.read_exact(&mut [0]).is_ok() {
        // Who does not wait for the answer is no concern of the server's.
        drop(client.write_all(format!("{name} {peer}").as_bytes()));
    }
}

fn converse(mut connection: TcpStream) -> io::Result<String> {
    connection.set_read_timeout(Some(TIMEOUT))?;
    connection.write_all(b"?")?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Who answered, and whom it took the client for.
fn ask(from: Option<&Pod>, target: &str) -> io::Result<(String, String)> {
    let target: SocketAddr = target.parse().unwrap();
    let ask = move || converse(TcpStream::connect_timeout(&target, TIMEOUT)?);
    let answer = match from {
        Some(pod) => netns::within(&pod.namespace, ask),
        None => ask(),
    }?;
    let (name, peer) = answer.split_once(' ').unwrap();
    Ok((name.to_owned(), peer.to_owned()))
}

/// Everyone who answers within many tries.
fn answerers(from: Option<&Pod>, target: &str) -> BTreeSet<String> {
    (0..40).map(|_| ask(from, target).unwrap().0).collect()
}

fn datagram_socket(namespace: &Path, target: &'static str) -> UdpSocket {
    let connect = move || {
        let socket = UdpSocket::bind(if target.starts_with('[') { "[::]:0" } else { "0.0.0.0:0" })?;
        socket.connect(target)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(socket)
    };
    netns::within(namespace, connect).unwrap()
}

fn ask_by_datagram(socket: &UdpSocket) -> String {
    let mut answer = [0; 16];
    socket.send(b"who?").unwrap();
    let length = socket.recv(&mut answer).unwrap();
    String::from_utf8_lossy(&answer[..length]).into_owned()
}

/// The packet filter as people see it.
fn listed() -> String {
    let output = Command::new("nft").args(["list", "ruleset"]).output();
    let output = output.expect("nft runs: `tools/bootstrap test` installs it");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn refused(outcome: io::Result<(String, String)>) -> bool {
    outcome.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// A proxy to which a test tells what the API would.
struct Proxy {
    known: Known,
    services: Services,
    kernel: Loopback<Kernel>,
}

impl Proxy {
    async fn start() -> Self {
        Self::start_with(&Links::built_in("kt")).await
    }

    async fn start_with(links: &Links) -> Self {
        let place = Place {
            node: "n1".to_owned(),
            addresses: [NODE, NODE_V6].map(|address| address.parse().unwrap()).into(),
            ..Place::default()
        };
        let services = Services::default();
        let kernel = Loopback::new(Kernel::new(TABLE, links));
        let mut proxy = Self { known: Known::new(place), services, kernel };
        proxy.known.take_service(Change::Reset(Vec::new()), &proxy.services);
        proxy.known.take_slice(Change::Reset(Vec::new()));
        proxy.sync(true).await;
        proxy
    }

    async fn sync(&mut self, check: bool) {
        let update = self.known.refresh(&self.services);
        self.kernel.sync(&self.known, update, check).await.unwrap();
    }

    /// The Service at 10.96.0.7 and fd43::7 with these endpoints, at TCP port 80 and UDP port 53.
    async fn serve(&mut self, more: Value, endpoints: &[&Pod]) {
        let ports = json!([
            { "name": "web", "port": 80, "nodePort": 30080 },
            { "name": "dns", "port": 53, "protocol": "UDP" },
        ]);
        let mut spec = json!({ "clusterIPs": ["10.96.0.7", "fd43::7"], "ports": ports });
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let service = json!({ "metadata": { "name": "web", "namespace": "a" }, "spec": spec, "status": { "loadBalancer": { "ingress": [{ "ip": "203.0.113.7" }, { "ip": "2001:db8::7" }] } } });
        self.known.take_service(Change::Applied(serde_json::from_value(service).unwrap()), &self.services);
        self.put_slice("IPv4", endpoints);
        self.put_slice("IPv6", endpoints);
        self.sync(false).await;
    }

    /// The pod `c` counts as one of another node.
    fn put_slice(&mut self, family: &str, endpoints: &[&Pod]) {
        let endpoints: Vec<Value> = endpoints
            .iter()
            .map(|pod| {
                let target = json!({ "kind": "Pod", "name": pod.name });
                let address = if family == "IPv4" { &pod.address } else { &pod.ipv6 };
                let node = if pod.name == "c" { "n2" } else { "n1" };
                json!({ "addresses": [address], "nodeName": node, "targetRef": target, "conditions": { "ready": true } })
            })
            .collect();
        let slice = json!({
            "metadata": { "name": family, "namespace": "a", "labels": { "kubernetes.io/service-name": "web" } },
            "addressType": family, "endpoints": endpoints,
            "ports": [
                { "name": "web", "port": 8080, "protocol": "TCP" },
                { "name": "dns", "port": 5353, "protocol": "UDP" },
            ],
        });
        self.known.take_slice(Change::Applied(serde_json::from_value(slice).unwrap()));
    }
}

async fn pods(settings: Settings) -> (PodNetwork, [Pod; 3]) {
    uplink().await;
    let network = PodNetwork::open(settings).await.unwrap();
    network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap(), "fd42:1::/64".parse().unwrap()]).await.unwrap();
    let pods = [pod(&network, "a").await, pod(&network, "b").await, pod(&network, "c").await];
    (network, pods)
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn connections_reach_the_endpoints_of_now_and_are_refused_when_there_are_none() {
    on_a_host(|settings| async move {
        let (network, [a, b, c]) = pods(settings).await;
        let mut proxy = Proxy::start().await;
        proxy.serve(json!({}), &[&a, &b]).await;
        let service = "10.96.0.7:80";
        assert_eq!(answerers(Some(&c), service), names(&["a", "b"]));
        assert_eq!(answerers(None, service), names(&["a", "b"]), "from the node itself");
        assert_eq!(answerers(Some(&a), service), names(&["a", "b"]), "a pod reaches itself, too");
        assert_eq!(ask(Some(&c), service).unwrap().1, c.address, "the endpoint sees its client");

        let node_port = format!("{NODE}:30080");
        assert_eq!(answerers(Some(&c), &node_port), names(&["a", "b"]));
        assert_eq!(answerers(None, &node_port), names(&["a", "b"]));
        assert_ne!(ask(Some(&c), &node_port).unwrap().1, c.address, "answers come back through the node");

        let held = netns::within(&c.namespace, || TcpStream::connect("10.96.0.7:80")).unwrap();
        proxy.serve(json!({}), &[&b]).await;
        assert_eq!(answerers(Some(&c), service), names(&["b"]));
        proxy.serve(json!({}), &[]).await;
        assert!(refused(ask(Some(&c), service)) && refused(ask(None, service)) && refused(ask(Some(&c), &node_port)));
        let answer = converse(held).unwrap();
        assert!(answer.starts_with(['a', 'b']), "what is established goes on: {answer}");
        for _ in 0..10 {
            assert!(refused(ask(Some(&c), "10.96.0.7:81")), "nobody is at the other ports, and that is said at once");
        }
        network.clean_up().await.unwrap();
    });
}

#[test]
fn a_table_that_is_gone_and_an_agent_that_starts_again_are_no_loss() {
    on_a_host(|settings| async move {
        let (network, [a, b, c]) = pods(settings).await;
        let mut proxy = Proxy::start().await;
        proxy.serve(json!({}), &[&a, &b]).await;
        let mut batch = Batch::new(TABLE);
        batch.delete_table();
        Socket::open().unwrap().commit(batch).unwrap();
        assert!(!Socket::open().unwrap().has_table(TABLE).unwrap());
        proxy.sync(true).await;
        assert_eq!(answerers(Some(&c), "10.96.0.7:80"), names(&["a", "b"]));

        for part in [
            "table ip kontiki-services-test",
            "table ip6 kontiki-services-test",
            "map ip kontiki-services-test endpoints-2",
        ] {
            // Twice, so that the proxy has seen the kernel unchanged.
            proxy.sync(true).await;
            proxy.sync(true).await;
            sh(&format!("nft flush {part}"));
            proxy.sync(true).await;
            assert_eq!(answerers(Some(&c), "10.96.0.7:80"), names(&["a", "b"]), "{part}");
            assert_eq!(answerers(Some(&c), "[fd43::7]:80"), names(&["a", "b"]), "{part}");
        }
        let generation = || Socket::open().unwrap().generation().unwrap();
        sh("nft add table ip other");
        let before = generation();
        proxy.sync(true).await;
        assert_eq!(generation(), before, "an intact table is not rebuilt");

        let mut again = Proxy::start().await;
        again.serve(json!({}), &[&b]).await;
        assert_eq!(answerers(Some(&c), "10.96.0.7:80"), names(&["b"]));
        let mut batch = Batch::new(TABLE);
        batch.delete_table();
        batch.delete_table();
        let twice = Socket::open().unwrap().commit(batch);
        assert_eq!(twice.unwrap_err().kind(), io::ErrorKind::NotFound, "a transaction is refused as a whole");
        assert!(Socket::open().unwrap().has_table(TABLE).unwrap());
        network.clean_up().await.unwrap();
    });
}

#[test]
fn a_copy_serves_while_a_table_is_replaced_and_never_stays() {
    on_a_host(|_| async move {
        let generation = || Socket::open().unwrap().generation().unwrap();
        sh(&format!("nft add table ip {TABLE}-next; nft add table ip6 {TABLE}-next"));
        Proxy::start().await;
        assert!(!listed().contains("-next"), "the copies of a crashed agent");
        let before = generation();
        Proxy::start().await;
        assert_eq!(generation() - before, 3, "the copy, the table, and the end of the copy");
        assert!(!listed().contains("-next"));
    });
}

#[test]
fn a_client_keeps_its_endpoint_until_that_leaves() {
    for service in ["10.96.0.7:80", "[fd43::7]:80"] {
        on_a_host(move |settings| async move {
            let (network, [a, b, c]) = pods(settings).await;
            let mut proxy = Proxy::start().await;
            let sticky = json!({ "sessionAffinity": "ClientIP" });
            proxy.serve(sticky.clone(), &[&a, &b, &c]).await;
            let first = answerers(None, service);
            assert_eq!(first.len(), 1, "{first:?}");
            let others: Vec<&Pod> = [&a, &b, &c].into_iter().filter(|pod| !first.contains(pod.name)).collect();
            proxy.serve(sticky.clone(), &others).await;
            let second = answerers(None, service);
            assert_eq!(second.len(), 1, "{second:?}");
            assert_ne!(first, second);
            // The one that it had comes back, and the client stays.
            proxy.serve(sticky, &[&a, &b, &c]).await;
            assert_eq!(answerers(None, service), second);
            proxy.serve(json!({}), &[&a, &b, &c]).await;
            assert_eq!(answerers(None, service).len(), 3);
            network.clean_up().await.unwrap();
        });
    }
}

#[test]
fn people_can_list_what_is_programmed() {
    on_a_host(|settings| async move {
        let (network, [a, b, _]) = pods(settings).await;
        let mut proxy = Proxy::start().await;
        for (more, chain) in [(json!({}), "endpoints-2"), (json!({ "sessionAffinity": "ClientIP" }), "sticky-2-10800")]
        {
            proxy.serve(more, &[&a, &b]).await;
            // Somebody is remembered, if clients are.
            ask(Some(&a), "10.96.0.7:80").unwrap();
            let listed = listed();
            for line in [
                format!("10.96.0.7 . tcp . 80 : goto {chain}"),
                format!("fd43::7 . tcp . 80 : goto {chain}"),
                format!("{} . 8080", b.address),
            ] {
                assert!(listed.contains(&line), "{line:?} is not in {listed}");
            }
        }
        network.clean_up().await.unwrap();
    });
}

#[test]
fn datagrams_go_to_another_endpoint_when_theirs_has_left() {
    for service in ["10.96.0.7:53", "[fd43::7]:53"] {
        on_a_host(move |settings| async move {
            let (network, [a, b, c]) = pods(settings).await;
            let mut proxy = Proxy::start().await;
            proxy.serve(json!({}), &[&a]).await;
            // The same socket all the time: to the kernel it is one flow.
            let socket = datagram_socket(&c.namespace, service);
            assert_eq!(ask_by_datagram(&socket), "a");
            proxy.serve(json!({}), &[&a, &b]).await;
            assert_eq!(ask_by_datagram(&socket), "a", "a flow stays while its endpoint does");
            proxy.serve(json!({}), &[&b]).await;
            assert_eq!(ask_by_datagram(&socket), "b");
            proxy.serve(json!({}), &[]).await;
            socket.send(b"who?").unwrap();
            let error = socket.recv(&mut [0; 16]).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            network.clean_up().await.unwrap();
        });
    }
}

#[test]
fn a_flow_of_datagrams_stays_on_a_suspected_node_until_its_endpoint_leaves() {
    on_a_host(|settings| async move {
        let (network, [a, b, c]) = pods(settings).await;
        let mut proxy = Proxy::start().await;
        proxy.serve(json!({}), &[&c]).await;
        let established = datagram_socket(&b.namespace, "10.96.0.7:53");
        assert_eq!(ask_by_datagram(&established), "c");

        proxy.known.take_place(Place { silent_nodes: names(&["n2"]), ..proxy.known.place.clone() });
        proxy.serve(json!({}), &[&a, &c]).await;
        assert_eq!(ask_by_datagram(&established), "c");
        assert_eq!(ask_by_datagram(&datagram_socket(&b.namespace, "10.96.0.7:53")), "a");

        proxy.serve(json!({}), &[&a]).await;
        assert_eq!(ask_by_datagram(&established), "a");
        network.clean_up().await.unwrap();
    });
}

#[test]
fn thousands_of_services_are_one_transaction() {
    on_a_host(|settings| async move {
        let (network, [a, b, c]) = pods(settings).await;
        let mut proxy = Proxy::start().await;
        for number in 0..3000_u16 {
            let [high, low] = number.to_be_bytes();
            let name = format!("s{number}");
            let spec = json!({ "clusterIP": Ipv4Addr::new(10, 97, high, low), "ports": [{ "port": 80 }] });
            let service = json!({ "metadata": { "name": name }, "spec": spec });
            let slice = json!({
                "metadata": { "name": name, "labels": { SERVICE_NAME: name } }, "addressType": "IPv4",
                "endpoints": [{ "addresses": [a.address] }, { "addresses": [b.address] }], "ports": [{ "port": 8080 }],
            });
            proxy.known.take_service(Change::Applied(serde_json::from_value(service).unwrap()), &proxy.services);
            proxy.known.take_slice(Change::Applied(serde_json::from_value(slice).unwrap()));
        }
        proxy.sync(false).await;
        assert_eq!(answerers(Some(&c), "10.97.11.183:80"), names(&["a", "b"]));
        // All of them stay while one changes, and when all of it is made again.
        proxy.serve(json!({}), &[&a]).await;
        assert_eq!(answerers(Some(&c), "10.96.0.7:80"), names(&["a"]));
        proxy.put_slice("IPv4", &[&b]);
        let update = proxy.known.refresh(&proxy.services);
        assert_eq!(update.frontends.len(), 10, "only the frontends of that Service are computed again");
        proxy.kernel.sync(&proxy.known, update, false).await.unwrap();
        sh("nft flush ruleset");
        proxy.sync(true).await;
        assert_eq!(answerers(Some(&c), "10.97.0.0:80"), names(&["a", "b"]));
        network.clean_up().await.unwrap();
    });
}

#[test]
fn ipv6_has_its_own_table_while_a_service_needs_it() {
    on_a_host(|settings| async move {
        let (network, [a, b, c]) = pods(settings).await;
        let mut proxy = Proxy::start().await;
        proxy.serve(json!({}), &[&a, &b]).await;
        let node_port = format!("[{NODE_V6}]:30080");
        for from in [None, Some(&a), Some(&c)] {
            assert_eq!(answerers(from, "[fd43::7]:80"), names(&["a", "b"]));
            assert_eq!(answerers(from, &node_port), names(&["a", "b"]));
            assert!(refused(ask(from, "[fd43::7]:81")));
        }
        assert_eq!(ask(Some(&c), "[fd43::7]:80").unwrap().1, c.ipv6, "the endpoint sees its client");
        for loopback in ["127.0.0.1:30080", "[::1]:30080"] {
            let found = tokio::task::spawn_blocking(move || answerers(None, loopback)).await.unwrap();
            assert_eq!(found, names(&["a", "b"]), "{loopback}");
        }
        proxy.serve(json!({ "clusterIPs": ["10.96.0.7"] }), &[&a]).await;
        assert!(!sh("nft list tables").contains(&format!("ip6 {TABLE}")));
        network.clean_up().await.unwrap();
    });
}

#[test]
fn local_policy_source_ranges_and_silent_nodes_choose_who_reaches_whom() {
    on_a_host(|settings| async move {
        let outside = Pod {
            name: "outside",
            namespace: settings.state_dir.with_file_name("outside"),
            address: "192.168.77.2".into(),
            ipv6: "fd77::2".into(),
        };
        let (network, [a, b, c]) = pods(settings).await;
        netns::create(&outside.namespace).unwrap();
        sh(&format!("ip link set up1 netns {}", outside.namespace.display()));
        let script = format!(
            "ip link set up1 up; ip addr add 192.168.77.2/24 dev up1; ip addr add fd77::2/64 dev up1 nodad
            ip route add default via {NODE}; ip route add default via {NODE_V6}"
        );
        netns::within(&outside.namespace, move || Ok(sh(&script))).unwrap();
        // The node's link-local address is of no use yet, and it would look for its neighbour from there.
        sh("ip addr add fe80::77/64 dev up0 nodad");
        let mut proxy = Proxy::start().await;
        let targets = [("203.0.113.7:80", &outside.address), ("[2001:db8::7]:80", &outside.ipv6)];

        proxy.serve(json!({ "externalTrafficPolicy": "Local" }), &[&a, &c]).await;
        for (target, client) in targets {
            assert_eq!(answerers(Some(&outside), target), names(&["a"]));
            assert_eq!(&ask(Some(&outside), target).unwrap().1, client);
            assert_eq!(answerers(Some(&b), target), names(&["a", "c"]));
            assert_eq!(answerers(None, target), names(&["a", "c"]));
        }

        let ranges = json!({ "loadBalancerSourceRanges": ["192.168.77.2/32", "fd77::2/127"] });
        proxy.serve(ranges, &[&a, &c]).await;
        for (target, _) in targets {
            assert_eq!(answerers(Some(&outside), target), names(&["a", "c"]));
            let connect = move || TcpStream::connect_timeout(&target.parse().unwrap(), Duration::from_millis(200));
            assert_eq!(netns::within(&b.namespace, connect).unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
        listed();

        proxy.known.take_place(Place { silent_nodes: names(&["n2"]), ..proxy.known.place.clone() });
        proxy.sync(false).await;
        assert_eq!(answerers(Some(&outside), targets[0].0), names(&["a"]));
        netns::remove(&outside.namespace).unwrap();
        network.clean_up().await.unwrap();
    });
}

#[test]
fn an_external_ip_takes_nothing_from_a_program_a_master_or_a_pod() {
    const MASTER: &str = "192.168.77.9";
    const API_ADDRESS: &str = "192.168.77.10";
    on_a_host(|settings| async move {
        let (network, [a, b, c]) = pods(settings).await;
        let mut proxy = Proxy::start().await;
        let peers = vec!["192.168.77.2".parse().unwrap()];
        let pod_cidrs = vec!["10.244.1.0/24".parse().unwrap()];
        proxy.known.take_place(Place { pod_cidrs, peers, ..proxy.known.place.clone() });
        let labels = json!({ SERVICE_NAME: "kubernetes" });
        let metadata = json!({ "name": "kubernetes", "namespace": "default", "labels": labels, "annotations": { API_VIP: API_ADDRESS } });
        let api = json!({ "metadata": metadata, "spec": { "clusterIP": "10.96.0.1", "ports": [{ "port": 443 }] } });
        let masters = json!({
            "metadata": metadata, "addressType": "IPv4", "ports": [{ "port": 6443 }], "endpoints": [{ "addresses": [MASTER] }],
        });
        proxy.known.take_service(Change::Applied(serde_json::from_value(api).unwrap()), &proxy.services);
        proxy.known.take_slice(Change::Applied(serde_json::from_value(masters).unwrap()));
        let _resolver = UdpSocket::bind("0.0.0.0:53").unwrap();
        let addresses = json!([NODE, "192.168.77.2", MASTER, API_ADDRESS, b.address, "203.0.113.9"]);
        proxy.serve(json!({ "externalIPs": addresses }), &[&a]).await;
        let taken = proxy.known.claims.settled().filter(|(_, backends)| backends.claim == claims::Claim::External);
        let taken: Vec<String> = taken.map(|(at, _)| format!("{}:{}", at.address, at.port)).collect();
        assert_eq!(taken, ["192.168.77.1:80", "203.0.113.9:80", "203.0.113.9:53"]);

        let at_node = format!("{NODE}:80");
        assert_eq!(ask(Some(&c), &at_node).unwrap().0, "a");
        let listener = TcpListener::bind("0.0.0.0:80").unwrap();
        let program = std::thread::spawn(move || answer("program", listener.accept().unwrap().0));
        for expected in ["program", "a"] {
            // The program ends after one connection.
            testing::eventually(TIMEOUT, async || {
                proxy.known.claims.recheck_external();
                proxy.sync(true).await;
                ask(Some(&c), &at_node).ok().filter(|(name, _)| name == expected).ok_or(expected)
            })
            .await;
        }
        program.join().unwrap();
        network.clean_up().await.unwrap();
    });
}
