//! A master that keeps crashing serves only the API, lets another one lead, and returns to normal by itself.

use std::fs;

use chaos_tests::{
    Cluster,
    cluster::{Server, TIMEOUT},
    command::run,
};
use nix::sys::signal::Signal;
use testing::eventually_blocking;

fn logs(server: &Server, text: &str) {
    eventually_blocking(TIMEOUT, || Some(server.log()).filter(|log| log.contains(text)).ok_or(text));
}

/// Ends a master with each of the signals in turn, and starts it once more.
fn restart_after(cluster: &Cluster, host: &str, signals: &[Signal]) -> Server {
    let clock = format!("--clock-ahead={}", cluster.dir().join("hosts").join(host).join("clock").display());
    cluster.signal(host, "server", Signal::SIGKILL);
    for signal in signals {
        let mut server = cluster.start_server(host, &[&clock]);
        logs(&server, r#""message":"serving""#);
        server.signal(*signal);
        assert!(!server.ended() && !server.log().contains("serves only the API"));
    }
    cluster.start_server(host, &[&clock])
}

#[test]
fn masters_that_keep_crashing_serve_only_the_api_for_a_while() {
    let cluster = Cluster::up(crate::program(), &["--masters=3", "--workers=0"]);
    let kubectl = cluster.kubectl("kubectl");
    let prints = |words: &str, text: &str| {
        eventually_blocking(TIMEOUT, || {
            let said = run(&mut kubectl.command(words));
            if said.out.contains(text) { Ok(()) } else { Err(said.all()) }
        })
    };
    let servers = ["m1", "m2", "m3"].map(|host| restart_after(&cluster, host, &[Signal::SIGABRT; 3]));
    for host in ["m1", "m2", "m3"] {
        prints("-n kube-system get events --field-selector reason=APIOnly", &format!("{host} has crashed 3 times"));
    }
    kubectl.ok("create namespace later");
    crate::problems::all_name(&cluster, "master m2 has crashed 3 times");
    let status = cluster.kontiki("status", &["--wait", "1m"]);
    assert!(status.contains("Restart: risky; these masters keep crashing: m1, m2, m3"), "{status}");
    assert_eq!(kubectl.ok("-n later get serviceaccounts -o name"), "");
    assert!(servers.iter().all(|server| !server.log().contains("started on this leader")));

    let follower = if cluster.leader() == "m3" { "m2" } else { "m3" };
    let clock = cluster.dir().join("hosts").join(follower).join("clock");
    fs::write(&clock, "121000").expect("the host has a directory");
    logs(&servers[if follower == "m3" { 2 } else { 1 }], "starting the controllers and the scheduler again");
    // A master whose clock is wrong does not lead.
    fs::write(&clock, "0").expect("the host has a directory");
    prints("-n later get serviceaccounts", "default");
    eventually_blocking(TIMEOUT, || if cluster.leader() == follower { Ok(()) } else { Err("another master leads") });
    let holders = "-n kube-system get leases -l kontiki.io/api-only -o jsonpath=<{..holderIdentity}>";
    prints(holders, if follower == "m3" { "<m1 m2>" } else { "<m1 m3>" });
}
