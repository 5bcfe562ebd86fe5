//! Cluster DNS loses no query while the agent restarts, hangs or is upgraded, and its own process is replaced when it fails.

use std::{
    collections::VecDeque,
    fs,
    net::{IpAddr, UdpSocket},
    path::Path,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    time::{Duration, Instant},
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
};
use nix::{
    sched::{CloneFlags, setns},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::{eventually_blocking, reachability::inside};

use crate::program;

/// A Service, a host of `coredns-custom`, and a node.
const NAMES: [&str; 3] = ["kubernetes.default.svc.cluster.local", "nas.home.test", "w1"];
const INTERVAL: Duration = Duration::from_millis(1);
/// Below the usual limit of open files.
const OPEN_MAX: usize = 500;

/// Creates `coredns-custom`, with one line that is not honoured. Returns the address of cluster DNS.
pub(crate) fn customize(kubectl: &Kubectl) -> IpAddr {
    let data = serde_json::json!({ "home.server": "home.test {\n log\n hosts {\n 192.0.2.7 nas.home.test\n }\n}" });
    let metadata = serde_json::json!({ "name": "coredns-custom", "namespace": "kube-system" });
    let map = serde_json::json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data });
    kubectl.with_input("create -f -", &map.to_string());
    kubectl.read("-n kube-system get service kube-dns -o jsonpath={.spec.clusterIP}").parse().expect("an address")
}

fn send_query(name: &str, server: IpAddr) -> UdpSocket {
    let labels = name.split('.').flat_map(|label| u8::try_from(label.len()).into_iter().chain(label.bytes()));
    let query = [b"\0\x01\x01\0\0\x01\0\0\0\0\0\0", &labels.collect::<Vec<u8>>()[..], b"\0\0\x01\0\x01"].concat();
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    socket.connect((server, 53)).and_then(|()| socket.send(&query)).expect("the query is sent");
    socket
}

/// No error code, and one record.
fn is_answer(response: &[u8]) -> bool {
    response[3].trailing_zeros() >= 4 && response[7] == 1
}

/// Waits until each of [`NAMES`] resolves in this network namespace.
pub(crate) fn wait_for_names(namespace: &Path, server: IpAddr) {
    for name in NAMES {
        eventually_blocking(TIMEOUT, || {
            let (socket, mut response) =
                (inside(namespace, || Ok(send_query(name, server))).expect("the namespace"), [0; 512]);
            socket.set_read_timeout(Some(Duration::from_millis(300))).expect("a timeout");
            (socket.recv(&mut response).is_ok() && is_answer(&response)).then_some(()).ok_or(name)
        });
    }
}

#[derive(Default)]
struct Load {
    answered: AtomicUsize,
    /// Refused, failed, or not answered in time.
    lost: AtomicUsize,
    is_over: AtomicBool,
}

impl Load {
    /// A thousand queries a second, each from a new port, so that each passes the packet filter's rules.
    fn run(&self, server: IpAddr) {
        let (mut open, mut next) = (VecDeque::<(UdpSocket, Instant)>::new(), Instant::now());
        let mut names = NAMES.iter().cycle();
        while !self.is_over.load(SeqCst) || !open.is_empty() {
            if !self.is_over.load(SeqCst) && open.len() < OPEN_MAX && Instant::now() >= next {
                let socket = send_query(names.next().expect("a name"), server);
                socket.set_read_timeout(Some(INTERVAL)).expect("a timeout");
                open.push_back((socket, Instant::now()));
                next += INTERVAL;
                continue;
            }
            let Some((socket, sent)) = open.front() else {
                std::thread::park_timeout(next.saturating_duration_since(Instant::now()));
                continue;
            };
            let mut response = [0; 512];
            let is_answer = match socket.recv(&mut response) {
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock && sent.elapsed() < TIMEOUT => continue,
                received => received.is_ok() && is_answer(&response),
            };
            if is_answer { &self.answered } else { &self.lost }.fetch_add(1, SeqCst);
            open.pop_front();
        }
    }

    fn wait_for_answers(&self) {
        let wanted = self.answered.load(SeqCst) + 300;
        eventually_blocking(TIMEOUT, || {
            (self.answered.load(SeqCst) >= wanted)
                .then_some(())
                .ok_or_else(|| format!("too few answers, and {} failures", self.lost.load(SeqCst)))
        });
    }
}

/// Ends the load also when the test fails.
struct Running<'a>(&'a Load);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

/// The one DNS process of the worker, once that is not `former`.
fn dns_process(cluster: &Cluster, former: Option<Pid>) -> Pid {
    let log = cluster.host_dir("w1", "agent").join("run/dns.log");
    eventually_blocking(TIMEOUT, || {
        let all = fs::read_dir("/proc").expect("/proc").flatten();
        let own = all.filter(|entry| fs::read_link(entry.path().join("fd/2")).is_ok_and(|path| path == log));
        let pids: Vec<Pid> = own.filter_map(|it| it.file_name().to_str()?.parse().ok()).map(Pid::from_raw).collect();
        match pids[..] {
            [pid] if Some(pid) != former => Ok(pid),
            _ => Err(format!("the DNS processes are {pids:?}")),
        }
    })
}

fn restart_agent(cluster: &Cluster, signal: Signal, load: &Load, program: &Path) {
    cluster.signal("w1", "agent", signal);
    eventually_blocking(TIMEOUT, || if cluster.runs("w1", "agent") { Err("the agent runs") } else { Ok(()) });
    load.wait_for_answers();
    let mut up = std::process::Command::new(program);
    chaos_tests::command::succeed(up.env("KONTIKI_OFFLINE", "true").args(["up", "--dir"]).arg(cluster.dir()));
    load.wait_for_answers();
}

#[test]
fn no_query_is_lost_whatever_happens_to_the_agent() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("run client --image=kontiki.io/demo:1");
    kubectl.ok("wait pod/client --for=condition=Ready --timeout=60s");
    let uid = kubectl.read("get pod client -o jsonpath={.metadata.uid}");
    let namespace = cluster.host_dir("w1", "agent").join("run/netns").join(uid);
    let server = customize(&kubectl);
    wait_for_names(&namespace, server);
    let upgraded = cluster.dir().with_file_name("kontiki");
    chaos_tests::command::succeed(std::process::Command::new("cp").arg(program()).arg(&upgraded));
    let under_load = |faults: &dyn Fn(&Load)| {
        let load = Load::default();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                setns(fs::File::open(&namespace).expect("the pod's namespace"), CloneFlags::CLONE_NEWNET)
                    .expect("setns");
                load.run(server);
            });
            let _running = Running(&load);
            load.wait_for_answers();
            faults(&load);
            load.wait_for_answers();
        });
        load.lost.into_inner()
    };

    let first = dns_process(&cluster, None);
    let lost = under_load(&|load| {
        cluster.signal("w1", "agent", Signal::SIGSTOP);
        load.wait_for_answers();
        cluster.signal("w1", "agent", Signal::SIGCONT);
        restart_agent(&cluster, Signal::SIGKILL, load, program());
        assert_eq!(dns_process(&cluster, None), first, "the same program adopts the process");
        restart_agent(&cluster, Signal::SIGTERM, load, &upgraded);
        dns_process(&cluster, Some(first));
    });
    assert_eq!(lost, 0);
    let events = kubectl.ok("-n kube-system get events --field-selector reason=DNSConfigIgnored");
    assert!(events.contains("`log` is ignored"), "{events}");
    eventually_blocking(TIMEOUT, || {
        let metrics = kubectl.poll("get --raw /api/v1/nodes/w1/proxy/metrics").out;
        let count =
            metrics.lines().find_map(|line| line.strip_prefix("kontiki_dns_responses_total{rcode=\"NOERROR\"} "));
        count.is_some_and(|count| count != "0").then_some(()).ok_or("no response is counted")
    });

    // A process takes with it the query that it is working on, so these are signalled while there is none.
    cluster.signal("m1", "server", Signal::SIGKILL);
    for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
        let former = dns_process(&cluster, None);
        kill(former, signal).expect("the DNS process is signalled");
        assert_eq!(under_load(&|_| _ = dns_process(&cluster, Some(former))), 0, "{signal}");
    }
}
