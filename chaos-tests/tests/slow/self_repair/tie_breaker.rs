//! A distant tie-breaker for a cluster of `kontiki up`, in a network namespace of its own on the cluster's bridge.

use std::{
    net::TcpStream,
    process::Command,
    time::{Duration, Instant},
};

use chaos_tests::{
    Cluster,
    cluster::{Server, TIMEOUT},
    command::{run, succeed},
};
use jiff::Timestamp;
use nix::sys::signal::Signal;
use serde_json::Value;
use testing::eventually_blocking;

use super::listing::kontiki;
use crate::latency::Delay;

pub(super) const NAME: &str = "t";
pub(super) const ZONE: &str = "c";
/// All of it is added to the packets that the tie-breaker sends.
const ROUND_TRIP_MILLIS: u64 = 40;

pub(super) struct TieBreaker {
    /// One for each start. Only the last can be running.
    processes: Vec<Server>,
    address: String,
    _delay: Delay,
    _namespace: Namespace,
}

impl TieBreaker {
    pub(super) fn join(cluster: &Cluster) -> Self {
        let (first, first_address) = cluster.masters().remove(0);
        let (subnet, _) = first_address.rsplit_once('.').expect("an IPv4 address");
        let address = format!("{subnet}.50");
        let namespace = Namespace::create(cluster, &address);
        let delay = Delay::new(cluster, NAME, &address, ROUND_TRIP_MILLIS);
        let mut tie_breaker = Self { processes: Vec::new(), address, _delay: delay, _namespace: namespace };

        let masters_dir = cluster.host_dir(&first, "server");
        let token = succeed(&mut kontiki(&["token", "create", "--role", "tie-breaker"], &masters_dir));
        let url = format!("https://{first_address}:6443");
        tie_breaker.start(cluster, &["--join", &url, "--token", token.trim()]);

        tie_breaker.assert_is_distant();
        tie_breaker
    }

    fn start(&mut self, cluster: &Cluster, join: &[&str]) {
        let own = ["--tie-breaker", "--name", NAME, "--zone", ZONE, "--advertise-address", &self.address];
        let process = cluster.start_server(NAME, &[&own, join].concat());
        self.processes.push(process);
    }

    fn assert_is_distant(&self) {
        let round_trip = eventually_blocking(TIMEOUT, || {
            let began = Instant::now();
            TcpStream::connect((self.address.as_str(), 2379)).map(|_| began.elapsed())
        });
        eprintln!("a connection to the tie-breaker takes {round_trip:.0?}");
        assert!(round_trip >= Duration::from_millis(ROUND_TRIP_MILLIS), "its packets are not delayed");
    }

    /// The cable goes first, or the kernel would close the connections of the process.
    pub(super) fn power_off(&self, cluster: &Cluster) {
        cluster.cut(NAME);
        self.processes.last().expect("it was started").signal(Signal::SIGKILL);
    }

    pub(super) fn power_on(&mut self, cluster: &Cluster) {
        cluster.mend(NAME);
        self.start(cluster, &[]);
    }

    /// For each election that it has won, the time until another master led. All logs have this machine's clock.
    pub(super) fn terms(&self, cluster: &Cluster) -> Vec<Duration> {
        let others_elected = cluster.said("leads");
        let term = |line: &str| {
            let entry: Value = serde_json::from_str(line).expect("a line of the log is JSON");
            let elected: Timestamp = entry["timestamp"].as_str().expect("a time").parse().expect("a valid time");
            let ended = others_elected.iter().copied().find(|time| *time > elected).unwrap_or_else(Timestamp::now);
            ended.duration_since(elected).unsigned_abs()
        };

        let log = String::from_iter(self.processes.iter().map(Server::log));
        log.lines().filter(|line| line.contains(r#""message":"leads""#)).map(term).collect()
    }
}

/// It is named and connected like a host's. Dropping it deletes it.
struct Namespace(String);

impl Namespace {
    fn create(cluster: &Cluster, address: &str) -> Self {
        let ip = |words: &str| succeed(Command::new("ip").args(words.split(' ')));
        let fabric = format!("kontiki-{}-fabric", cluster.tag());
        let own = format!("kontiki-{}-{NAME}", cluster.tag());
        ip(&format!("netns add {own}"));
        let namespace = Self(own.clone());

        ip(&format!("-n {fabric} link add p-{NAME} type veth peer name eth0 netns {own}"));
        ip(&format!("-n {fabric} link set p-{NAME} master br0 up"));
        ip(&format!("-n {own} address add {address}/24 dev eth0"));
        ip(&format!("-n {own} link set eth0 up"));
        ip(&format!("-n {own} link set lo up"));
        namespace
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        run(Command::new("ip").args(["netns", "delete", &self.0]));
    }
}
