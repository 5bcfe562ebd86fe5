//! Cluster DNS loses no query while the agent restarts, hangs or is upgraded, and its own process is replaced when it fails.

use std::{
    collections::VecDeque,
    fs,
    net::{IpAddr, UdpSocket},
    path::Path,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    time::{Duration, Instant},
};

use chaos_tests::{Cluster, cluster::TIMEOUT};
use nix::{
    sched::{CloneFlags, setns},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::eventually_blocking;

use crate::program;

const QUERY: &[u8] =
    b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
const INTERVAL: Duration = Duration::from_millis(1);
/// Below the usual limit of open files.
const OPEN_MAX: usize = 500;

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
        while !self.is_over.load(SeqCst) || !open.is_empty() {
            if !self.is_over.load(SeqCst) && open.len() < OPEN_MAX && Instant::now() >= next {
                let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
                socket.connect((server, 53)).and_then(|()| socket.send(QUERY)).expect("the query is sent");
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
                // No error code, and one record.
                received => received.is_ok() && response[3].trailing_zeros() >= 4 && response[7] == 1,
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
    let uid = kubectl.ok("get pod client -o jsonpath={.metadata.uid}");
    let namespace = cluster.host_dir("w1", "agent").join("run/netns").join(uid);
    let server = kubectl.ok("-n kube-system get service kube-dns -o jsonpath={.spec.clusterIP}");
    let server: IpAddr = server.parse().expect("an address");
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

    // A process takes with it the query that it is working on, so these are signalled while there is none.
    cluster.signal("m1", "server", Signal::SIGKILL);
    for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
        let former = dns_process(&cluster, None);
        kill(former, signal).expect("the DNS process is signalled");
        assert_eq!(under_load(&|_| _ = dns_process(&cluster, Some(former))), 0, "{signal}");
    }
}
