//! Traffic between pods of different nodes, through sockets that the test opens in their network namespaces, and what the nodes
//! report about its paths.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use chaos_tests::{
    cluster::{Kubectl, TIMEOUT},
    command::succeed,
};
use serde_json::{Value, json};
use testing::{eventually_blocking, reachability::inside};

/// The network namespace of the test's own thread.
pub(crate) const HERE: &str = "/proc/thread-self/ns/net";
/// A payload that must not be readable on an encrypted link.
pub(crate) const MARKER: &str = "kontiki-test-marker";
/// The annotation with a node's keys and addresses.
pub(crate) const RECORD: &str = "kontiki.io/network";
/// The annotation with a node's paths.
pub(crate) const REPORT: &str = "kontiki.io/paths";
/// Where a pod's own program listens.
pub(crate) const HTTP_PORT: u16 = 8080;
/// Where the test listens in a pod.
pub(crate) const TEST_PORT: u16 = 7000;
/// A script that shows a node's links and routes.
pub(crate) const SHOW_NETWORK: &str =
    "ip -brief address; ip rule; ip -4 route show table all type unicast; ip -6 route show table all type unicast";
/// A packet that has not arrived after this time counts as dropped. A slow machine can only hide a fault.
const SILENCE: Duration = Duration::from_millis(300);
/// What "within seconds" means on a busy machine.
const SECONDS: Duration = Duration::from_secs(15);
/// Between two rounds of a [`Flow`].
const PAUSE: Duration = Duration::from_millis(5);
const TRANSFER_BYTES: usize = 2 << 20;

/// Runs a step of a test, and prints its name and duration.
pub(crate) fn step<S, F: FnOnce(&S)>(site: &S, work: F) {
    let began = Instant::now();
    eprintln!("== {}", std::any::type_name::<F>());
    work(site);
    eprintln!("   took {:.1?}", began.elapsed());
}

/// A shell script, to be run in a network namespace.
pub(crate) fn shell(network: impl AsRef<Path>, script: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", network.as_ref().display())).args(["sh", "-ec", script]);
    command
}

/// The output of a kubectl command that may fail.
pub(crate) fn attempt(kubectl: &Kubectl, words: &str) -> Result<String, String> {
    let said = kubectl.poll(&format!("--request-timeout=20s {words}"));
    if said.success { Ok(said.out) } else { Err(format!("kubectl {words}: {}", said.all())) }
}

/// Repeats a kubectl command until its output has this text.
pub(crate) fn await_output(kubectl: &Kubectl, words: &str, text: &str) {
    eventually_blocking(TIMEOUT, || {
        let out = attempt(kubectl, words)?;
        if out.contains(text) { Ok(()) } else { Err(format!("kubectl {words} has no {text:?}: {out}")) }
    });
}

/// The object at a path below `/api/v1`.
pub(crate) fn object(kubectl: &Kubectl, path: &str) -> Result<Value, String> {
    let text = attempt(kubectl, &format!("get --raw /api/v1/{path}"))?;
    serde_json::from_str(&text).map_err(|error| format!("{path}: {error}: {text}"))
}

/// The IP addresses in a field of a list's entries.
pub(crate) fn addresses(list: &Value, field: &str) -> Vec<IpAddr> {
    list.as_array().into_iter().flatten().filter_map(|entry| entry[field].as_str()?.parse().ok()).collect()
}

/// A node's [`RECORD`] or [`REPORT`].
fn annotation(kubectl: &Kubectl, node: &str, name: &str) -> Result<Value, String> {
    let found = object(kubectl, &format!("nodes/{node}"))?;
    let text = found["metadata"]["annotations"][name].as_str().ok_or_else(|| format!("{node} has no {name}"))?;
    serde_json::from_str(text).map_err(|error| format!("{name} of {node}: {error}: {text}"))
}

/// The annotation, once `holds` for it.
pub(crate) fn await_annotation(kubectl: &Kubectl, node: &str, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually_blocking(TIMEOUT, || {
        let found = annotation(kubectl, node, name)?;
        if holds(&found) { Ok(found) } else { Err(format!("{name} of {node} is {found}")) }
    })
}

/// Runs `rotate`, and waits until each node has replaced its only key.
pub(crate) fn replace_keys(kubectl: &Kubectl, nodes: &[&str], rotate: impl FnOnce()) {
    let has_one_key = |record: &Value| record["keys"].as_array().is_some_and(|keys| keys.len() == 1);
    let before: Vec<Value> = nodes.iter().map(|node| await_annotation(kubectl, node, RECORD, has_one_key)).collect();
    rotate();
    for (node, before) in nodes.iter().zip(&before) {
        let differs = |record: &Value, field: &str| record["keys"][0][field] != before["keys"][0][field];
        await_annotation(kubectl, node, RECORD, |record| {
            has_one_key(record) && differs(record, "generation") && differs(record, "public")
        });
    }
}

/// The result of the probes that a node makes now.
pub(crate) fn probe(kubectl: &Kubectl, node: &str) -> Result<Value, String> {
    object(kubectl, &format!("nodes/{node}/proxy/network"))
}

/// What a [`probe`] says about another node; null if nothing.
pub(crate) fn peer<'a>(probed: &'a Value, node: &str) -> &'a Value {
    probed["peers"].as_array().into_iter().flatten().find(|peer| peer["node"] == node).unwrap_or(&Value::Null)
}

/// What `from` says about `to`, once `holds` for it.
pub(crate) fn await_peer(kubectl: &Kubectl, from: &str, to: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually_blocking(TIMEOUT, || {
        let probed = probe(kubectl, from)?;
        let found = peer(&probed, to);
        if holds(found) { Ok(found.clone()) } else { Err(format!("from {from} to {to}: {probed}")) }
    })
}

/// Waits until the probes between all these nodes succeed, each on the expected path.
pub(crate) fn await_paths(kubectl: &Kubectl, nodes: &[&str], expected: impl Fn(&str, &str) -> &'static str) {
    for from in nodes {
        eventually_blocking(TIMEOUT, || {
            let probed = probe(kubectl, from)?;
            for to in nodes.iter().filter(|to| *to != from) {
                let (found, path) = (peer(&probed, to), expected(from, to));
                if found["ok"] != true || found["path"] != path {
                    return Err(format!("{from} does not reach {to} by the path {path:?}: {probed}"));
                }
            }
            Ok(())
        });
    }
}

/// What a node reports, for the output of a failed test.
pub(crate) fn describe(kubectl: &Kubectl, node: &str) -> String {
    let parts = [annotation(kubectl, node, RECORD), annotation(kubectl, node, REPORT), probe(kubectl, node)];
    let [record, report, probed] = parts.map(|part| part.map_or_else(|error| error, |value| value.to_string()));
    format!("--- {node}\n{RECORD}: {record}\n{REPORT}: {report}\n/network: {probed}")
}

/// Requests a page from a pod's own program.
pub(crate) fn fetch(from: impl AsRef<Path>, to: SocketAddr, page: &str) -> Result<String, String> {
    let ask = || -> io::Result<String> {
        let (mut connection, mut response) = (TcpStream::connect_timeout(&to, SILENCE)?, String::new());
        connection.set_read_timeout(Some(SECONDS))?;
        connection.write_all(format!("GET /{page} HTTP/1.0\r\n\r\n").as_bytes())?;
        connection.read_to_string(&mut response)?;
        Ok(response)
    };
    inside(from.as_ref(), ask).map_err(|error| format!("from {} to {to}: {error}", from.as_ref().display()))
}

/// The pod `on-NODE`, which has the label `node=NODE`.
pub(crate) struct Pod {
    pub(crate) node: &'static str,
    pub(crate) network: PathBuf,
    /// The IPv4 address comes first.
    pub(crate) addresses: Vec<IpAddr>,
    listener: TcpListener,
}

impl Pod {
    /// Starts one on each node. `agent_dir` tells where the test finds a node's directory.
    pub(crate) fn on_each<const N: usize>(
        kubectl: &Kubectl,
        nodes: [&'static str; N],
        agent_dir: impl Fn(&str) -> PathBuf,
    ) -> [Self; N] {
        let pods = nodes.map(|node| {
            let metadata = json!({ "name": format!("on-{node}"), "labels": { "node": node } });
            let spec = json!({ "nodeName": node, "containers": [{ "name": "c", "image": "kontiki.io/demo:1" }] });
            json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec })
        });
        eventually_blocking(TIMEOUT, || object(kubectl, "namespaces/default/serviceaccounts/default"));
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": pods.as_slice() });
        kubectl.with_input("create --validate=false -f -", &list.to_string());
        kubectl.ok("wait --for=condition=Ready pods --selector=node --timeout=60s");
        nodes.map(|node| {
            let pod = object(kubectl, &format!("namespaces/default/pods/on-{node}")).expect("the pod");
            let network = agent_dir(node).join("run/netns").join(pod["metadata"]["uid"].as_str().expect("a UID"));
            let listener = inside(&network, || TcpListener::bind((Ipv6Addr::UNSPECIFIED, TEST_PORT))).expect("a port");
            listener.set_nonblocking(true).expect("a socket option");
            Self { node, network, addresses: addresses(&pod["status"]["podIPs"], "ip"), listener }
        })
    }

    /// `family` is an index into the addresses.
    pub(crate) fn at(&self, family: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.addresses[family], port)
    }

    pub(crate) fn socket(&self, family: usize, port: u16) -> UdpSocket {
        let local = self.at(family, port);
        let socket = inside(&self.network, || UdpSocket::bind(local)).expect("a port");
        socket.set_read_timeout(Some(SILENCE)).expect("a socket option");
        socket
    }

    /// Waits until this pod's program responds at an address, and returns the response.
    pub(crate) fn serves(&self, from: impl AsRef<Path>, at: SocketAddr, page: &str) -> String {
        let response = eventually_blocking(TIMEOUT, || fetch(&from, at, page));
        assert!(response.contains(&format!("pod: on-{}\n", self.node)), "{at} is not on {}: {response}", self.node);
        response
    }

    /// Waits until the other pod responds in each family. It must see this pod's own address.
    pub(crate) fn reaches(&self, other: &Self) {
        for (family, own) in self.addresses.iter().enumerate() {
            let response = other.serves(&self.network, other.at(family, HTTP_PORT), MARKER);
            assert!(response.ends_with(&format!("{own}\n")), "the client on {} is {own}: {response}", self.node);
        }
    }

    /// Both ends of a connection to an address that leads to this pod's [`TEST_PORT`].
    pub(crate) fn accept(&self, from: impl AsRef<Path>, at: SocketAddr) -> [TcpStream; 2] {
        let client = inside(from.as_ref(), || TcpStream::connect_timeout(&at, TIMEOUT));
        let client = client.unwrap_or_else(|error| panic!("cannot connect to {at}: {error}"));
        [client, eventually_blocking(TIMEOUT, || self.listener.accept()).0].map(|end| {
            let limit = Some(TIMEOUT);
            end.set_read_timeout(limit).and(end.set_write_timeout(limit)).and(end.set_nodelay(true)).expect("options");
            end
        })
    }

    /// Both ends of a connection from this pod to the other.
    pub(crate) fn connect(&self, other: &Self, family: usize) -> [TcpStream; 2] {
        other.accept(&self.network, other.at(family, TEST_PORT))
    }

    /// Sends one datagram with a payload of this size.
    fn delivers(&self, other: &Self, family: usize, size: usize) -> Result<(), String> {
        let (sender, receiver) = (self.socket(family, 0), other.socket(family, 0));
        let payload: Vec<u8> = MARKER.bytes().cycle().take(size).collect();
        let (to, mut buffer) = (receiver.local_addr().expect("an address"), vec![0; size + 1]);
        match sender.send_to(&payload, to).and_then(|_| receiver.recv(&mut buffer)) {
            Ok(length) if buffer[..length] == *payload => Ok(()),
            outcome => Err(format!("{size} bytes of UDP from {} to {to} on {}: {outcome:?}", self.node, other.node)),
        }
    }

    /// Makes the pod forget the MTUs of paths, so that one check does not do the next one's work.
    pub(crate) fn forget_paths(&self) {
        succeed(&mut shell(&self.network, "ip -4 route flush cache; ip -6 route flush cache"));
    }

    fn mtu(&self) -> usize {
        let link: Value = serde_json::from_str(&succeed(&mut shell(&self.network, "ip -json link show eth0")))
            .expect("ip prints JSON");
        link[0]["mtu"].to_string().parse().expect("an MTU")
    }

    /// TCP transfers, and datagrams that fill the sender's MTU, pass both ways in each family. The first such datagram may
    /// only teach the sender the path's MTU.
    pub(crate) fn exchanges_large_packets(&self, other: &Self) {
        for (family, address) in self.addresses.iter().enumerate() {
            let headers = if address.is_ipv4() { 28 } else { 48 };
            for (from, to) in [(self, other), (other, self)] {
                let size = from.mtu() - headers;
                from.forget_paths();
                eventually_blocking(SECONDS, || from.delivers(to, family, size));
            }
            self.forget_paths();
            other.forget_paths();
            transfer(&self.connect(other, family));
        }
    }

    /// Waits some seconds until no datagram passes in either direction.
    pub(crate) fn loses(&self, other: &Self) {
        eventually_blocking(SECONDS, || {
            for family in 0..self.addresses.len() {
                for (from, to) in [(self, other), (other, self)] {
                    if from.delivers(to, family, MARKER.len()).is_ok() {
                        return Err(format!("the pod on {} still reaches {}", from.node, to.addresses[family]));
                    }
                }
            }
            Ok(())
        });
    }
}

/// Sends some megabytes each way.
pub(crate) fn transfer([client, server]: &[TcpStream; 2]) {
    let sent = Vec::from_iter(0..=250_u8).repeat(TRANSFER_BYTES / 251);
    for (mut from, mut to) in [(client, server), (server, client)] {
        let mut received = vec![0; sent.len()];
        let outcome = thread::scope(|scope| {
            let writer = scope.spawn(|| from.write_all(&sent));
            to.read_exact(&mut received).and(writer.join().expect("no panic"))
        });
        assert!(outcome.is_ok() && received == sent, "a transfer from {from:?}: {outcome:?}");
    }
}

/// Numbered messages in the background, up to the first one that fails. It stops when it is dropped.
pub(crate) struct Flow {
    name: String,
    rounds: Arc<AtomicU64>,
    stop: mpsc::SyncSender<()>,
    thread: JoinHandle<io::Result<()>>,
}

impl Flow {
    fn start(
        name: String,
        label: &'static str,
        mut round: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> Self {
        let ((stop, stopped), rounds) = (mpsc::sync_channel::<()>(0), Arc::new(AtomicU64::new(0)));
        let counter = Arc::clone(&rounds);
        let thread = thread::spawn(move || -> io::Result<()> {
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                round(format!("{label} {}", counter.load(Ordering::Relaxed)).as_bytes())?;
                counter.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        let flow = Self { name, rounds, stop, thread };
        flow.goes_on(1);
        flow
    }

    /// Messages that begin with `label`, both ways on a connection that must not break.
    pub(crate) fn stream([client, server]: [TcpStream; 2], label: &'static str) -> Self {
        Self::start(format!("the connection {client:?}"), label, move |message| {
            for (mut from, mut to) in [(&client, &server), (&server, &client)] {
                let mut received = vec![0; message.len()];
                from.write_all(message)?;
                to.read_exact(&mut received)?;
                compare(&received, message)?;
            }
            Ok(())
        })
    }

    /// Datagrams both ways, of which none may be lost.
    pub(crate) fn datagrams(one: &Pod, other: &Pod, family: usize) -> Self {
        let name = format!("UDP without loss between {} and {}", one.addresses[family], other.addresses[family]);
        let (one, other) = (one.socket(family, 0), other.socket(family, 0));
        one.set_read_timeout(Some(SECONDS)).and(other.set_read_timeout(Some(SECONDS))).expect("a socket option");
        Self::start(name, MARKER, move |message| {
            for (from, to) in [(&one, &other), (&other, &one)] {
                let (address, mut received) = (to.local_addr()?, [0; 64]);
                from.send_to(message, address)?;
                let lost = |error: io::Error| io::Error::other(format!("lost on the way to {address}: {error}"));
                let length = to.recv(&mut received).map_err(lost)?;
                compare(&received[..length], message)?;
            }
            Ok(())
        })
    }

    /// Datagrams both ways, which need not arrive.
    pub(crate) fn attempts(one: &Pod, other: &Pod, family: usize) -> Self {
        let (one, other) = (one.socket(family, 0), other.socket(family, 0));
        Self::start("UDP".to_owned(), MARKER, move |message| {
            for (from, to) in [(&one, &other), (&other, &one)] {
                drop(from.send_to(message, to.local_addr()?));
            }
            Ok(())
        })
    }

    /// Waits for so many further rounds, or for a failure. There are at most 200 in a second.
    pub(crate) fn goes_on(&self, rounds: u64) {
        let goal = self.rounds.load(Ordering::Relaxed) + rounds;
        eventually_blocking(TIMEOUT * 2, || {
            let done = self.rounds.load(Ordering::Relaxed);
            if done >= goal || self.thread.is_finished() { Ok(()) } else { Err(format!("{}: round {done}", self.name)) }
        });
    }

    /// It must have worked all the time, and still work.
    pub(crate) fn end(self) {
        self.goes_on(20);
        drop(self.stop);
        if let Err(error) = self.thread.join().expect("no panic") {
            panic!("{} fails in round {}: {error}", self.name, self.rounds.load(Ordering::Relaxed));
        }
    }
}

fn compare(received: &[u8], sent: &[u8]) -> io::Result<()> {
    if received == sent { Ok(()) } else { Err(io::Error::other(format!("received \"{}\"", received.escape_ascii()))) }
}
