//! Masters that are far apart: real processes, with every packet that a master sends delayed.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::TcpStream,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::run,
};
use nix::sys::signal::Signal;
use serde_json::Value;
use testing::eventually_blocking;

use crate::program;

/// How long the cluster is watched for elections and failed requests.
const OBSERVED: Duration = Duration::from_secs(30);

#[test]
fn three_masters_start_stay_up_and_fail_over_at_round_trips_of_150_and_300_ms() {
    let cluster = Cluster::up(program(), &["--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create configmap counter");
    for round_trip in [150, 300] {
        let masters = cluster.masters();
        for (master, _) in &masters {
            kill(&cluster, master);
        }
        let _delays: Vec<_> = masters.iter().map(|(name, at)| Delay::new(&cluster, name, at, round_trip / 2)).collect();
        let started = Instant::now();
        cluster.kontiki("up", &[]);
        eprintln!("{round_trip} ms: up after {:?}", started.elapsed());

        let started = Instant::now();
        TcpStream::connect((masters[0].1.as_str(), 6443)).expect("the master listens");
        assert!(started.elapsed() >= Duration::from_millis(round_trip / 2), "packets are not delayed");
        stays_up(&cluster, &kubectl);

        let leader = cluster.leader();
        let killed = Instant::now();
        kill(&cluster, &leader);
        eventually_blocking(TIMEOUT, || write(&kubectl));
        eprintln!("{round_trip} ms: kubectl wrote {:?} after the leader was killed", killed.elapsed());

        // Without its data it has to join as a new member.
        let before = member_ids(&cluster);
        fs::remove_dir_all(cluster.host_dir(&leader, "server").join("data")).expect("its data");
        cluster.kontiki("up", &[]);
        eventually_blocking(TIMEOUT, || {
            let now = member_ids(&cluster);
            if now.len() == 3 && now != before { Ok(()) } else { Err(format!("the members are {now:?}")) }
        });
    }
}

/// No request fails, no election takes place and the node stays ready.
fn stays_up(cluster: &Cluster, kubectl: &Kubectl) {
    let ready = r#"get node w1 -o jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command(ready));
        if said.out == "True" { Ok(()) } else { Err(said.all()) }
    });
    let (before, started) = (term(cluster), Instant::now());
    while started.elapsed() < OBSERVED {
        write(kubectl).expect("a write succeeds");
        assert_eq!(kubectl.ok(ready), "True");
    }
    assert_eq!(term(cluster), before, "there was an election");
}

fn write(kubectl: &Kubectl) -> Result<(), String> {
    let now = jiff::Timestamp::now().as_millisecond();
    let said = run(&mut kubectl.command(&format!(r#"patch configmap counter -p {{"data":{{"at":"{now}"}}}}"#)));
    if said.success { Ok(()) } else { Err(said.all()) }
}

fn etcdctl(cluster: &Cluster, arguments: &[&str]) -> Value {
    eventually_blocking(TIMEOUT, || {
        let said = run(cluster.etcdctl_command(arguments).args(["-w", "json"]));
        serde_json::from_str(&said.out).map_err(|_| said.all())
    })
}

fn term(cluster: &Cluster) -> u64 {
    etcdctl(cluster, &["get", "/none"])["header"]["raft_term"].as_u64().expect("a term")
}

fn member_ids(cluster: &Cluster) -> Vec<Value> {
    let list = etcdctl(cluster, &["member", "list"]);
    list["members"].as_array().expect("members").iter().map(|member| member["ID"].clone()).collect()
}

fn kill(cluster: &Cluster, master: &str) {
    cluster.signal(master, "server", Signal::SIGKILL);
    eventually_blocking(TIMEOUT, || if cluster.runs(master, "server") { Err("it still runs") } else { Ok(()) });
}

/// Delays the packets that one host sends, until it is dropped.
pub(crate) struct Delay(Child);

impl Delay {
    pub(crate) fn new(cluster: &Cluster, host: &str, address: &str, millis: u64) -> Self {
        let netns = format!("kontiki-{}-{host}", cluster.tag());
        let mut command = Command::new("ip");
        command.args([
            "netns",
            "exec",
            &netns,
            "python3",
            "-c",
            include_str!("delay.py"),
            address,
            &millis.to_string(),
        ]);
        let mut delay = Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("python3 starts"));
        let mut line = String::new();
        BufReader::new(delay.0.stdout.as_mut().expect("piped")).read_line(&mut line).expect("its output is text");
        assert_eq!(line, "ready\n", "the delay was not set up");
        delay
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        // Waiting closes its standard input, which ends it.
        drop(self.0.wait());
    }
}
