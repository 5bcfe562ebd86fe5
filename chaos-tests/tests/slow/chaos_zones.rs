//! The zones of `kontiki up`, and the faults of `kontiki chaos` that hit one.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    time::Duration,
};

use chaos_tests::{
    Cluster,
    chaos::refused,
    cluster::TIMEOUT,
    command::{run, succeed},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::eventually_blocking;

use crate::program;

const DELAY: Duration = Duration::from_millis(400);

/// How long a host takes to connect to a master's API port, unless that takes two seconds.
fn time_to_connect(cluster: &Cluster, host: &str, master: &str) -> Option<Duration> {
    let (_, address) = cluster.masters().into_iter().find(|(name, _)| name == master).expect("a master");
    let script = format!(
        "import socket, time; began = time.monotonic(); socket.create_connection(('{address}', 6443), 2); \
         print(time.monotonic() - began)"
    );
    let netns = format!("kontiki-{}-{host}", cluster.tag());
    let said = run(Command::new("ip").args(["netns", "exec", &netns, "python3", "-c", &script]));
    said.success.then(|| Duration::from_secs_f64(said.out.trim().parse().expect("seconds")))
}

fn writes(cluster: &Cluster, key: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut cluster.etcdctl_command(&["put", key, "1"]));
        if said.success { Ok(()) } else { Err(said.all()) }
    });
}

/// Zone a has m1, m3 and w1, so that it takes half of the masters, but only one of the three votes.
#[test]
fn writes_go_on_while_a_zone_is_off_cut_off_or_far_away() {
    let cluster = Cluster::up(program(), &["--masters", "4", "--workers", "1", "--zones", "a,b,a,c"]);
    cluster.kubectl("kubectl").ok("wait node/w1 --for=jsonpath={.metadata.labels.topology\\.kubernetes\\.io/zone}=a");
    refused(&cluster.kontiki_said("up", &["--zones", "a,b"]), 1, "cannot change their zones");
    refused(&run(&mut cluster.chaos(&["cut", "zone/d"])), 2, "one of a, b, c");

    succeed(&mut cluster.chaos(&["power-off", "zone/a"]));
    assert!(!cluster.runs("m1", "server") && !cluster.runs("m3", "server") && !cluster.runs("w1", "agent"));
    writes(&cluster, "off");
    succeed(&mut cluster.chaos(&["power-on", "zone/a"]));
    eventually_blocking(TIMEOUT, || time_to_connect(&cluster, "w1", "m1").ok_or("m1 is not back".to_owned()));

    succeed(&mut cluster.chaos(&["cut", "zone/a"]));
    assert!(time_to_connect(&cluster, "w1", "m1").is_some());
    assert_eq!(time_to_connect(&cluster, "w1", "m2"), None);
    writes(&cluster, "cut");
    succeed(&mut cluster.chaos(&["heal"]));

    let arguments = ["inject", "delay", "zone/a", "--delay", "400ms", "--for", "2m", "-o", "json"];
    let mut delay = cluster.chaos(&arguments).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(delay.stdout.take().expect("a pipe")).lines();
    assert!(lines.next().expect("it begins").expect("a line").contains("begun"));
    assert!(time_to_connect(&cluster, "w1", "m1").is_some_and(|time| time < DELAY));
    assert!(time_to_connect(&cluster, "w1", "m2").is_some_and(|time| time >= DELAY));
    writes(&cluster, "far");
    kill(Pid::from_raw(i32::try_from(delay.id()).expect("a process ID")), Signal::SIGTERM).expect("it runs");
    delay.wait().expect("it ends");

    succeed(&mut cluster.chaos(&["run", "--faults", "zones", "--seed", "1", "--for", "20s", "--interval", "1s"]));
    assert_eq!(cluster.network_faults(), Vec::<String>::new());
}
