//! The smallest master's memory budget decides, and a master starts with a store that exceeds its own.

use std::fs::{self, File};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
};
use nix::sys::signal::Signal;
use testing::eventually_blocking;

use crate::program;

fn until_status_says(cluster: &Cluster, text: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = cluster.kontiki_said("status", &[]).all();
        if said.contains(text) { Ok(()) } else { Err(said) }
    });
}

#[test]
fn the_smallest_voter_decides_even_while_it_is_down() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--server-arg=--memory-budget=1GiB"]);
    until_status_says(&cluster, "of 240 MiB");
    cluster.signal("m3", "server", Signal::SIGKILL);
    let small = cluster.start_server("m3", &["--memory-budget=256MiB"]);
    let m1 = cluster.kubectl("kubectl").against("m1");
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut m1.command("get --raw /debug/memory_budget")).all();
        if said.contains(r#""budget":1073741824,"smallestBudget":268435456"#) { Ok(()) } else { Err(said) }
    });
    small.signal(Signal::SIGKILL);
    cluster.signal("m1", "server", Signal::SIGKILL);
    cluster.signal("m2", "server", Signal::SIGKILL);
    let _large = ["m1", "m2"].map(|master| cluster.start_server(master, &["--memory-budget=1GiB"]));
    until_status_says(&cluster, "of 48 MiB");
}

#[test]
fn a_spare_counts_only_while_it_responds_and_holds_back_no_rotation() {
    let cluster = Cluster::up(program(), &["--masters", "4", "--workers", "0", "--server-arg=--memory-budget=1GiB"]);
    let members = cluster.etcdctl(&["member", "list"]);
    let row = members.lines().find(|row| row.ends_with("true")).expect("a learner");
    let spare = row.split(", ").nth(2).expect("its name");

    cluster.signal(spare, "server", Signal::SIGKILL);
    let small = cluster.start_server(spare, &["--memory-budget=256MiB"]);
    until_status_says(&cluster, "of 48 MiB");

    small.signal(Signal::SIGKILL);
    until_status_says(&cluster, "of 240 MiB");
    let metrics = cluster.kubectl("kubectl").ok("get --raw /metrics");
    assert!(metrics.contains(&format!("kontiki_master_reachable{{master=\"{spare}\"}} 0")), "{metrics}");
    let rotated = cluster.kontiki_said("rotate", &["secrets-key"]);
    assert!(rotated.success, "{}", rotated.all());
}

#[test]
fn a_store_that_exceeds_the_budget_opens_whole_and_sheds_its_history() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "0", "--server-arg=--memory-budget=2GiB"]);
    let (file, value) = (cluster.dir().join("value"), |round: usize| format!("{round:07}").repeat(200_000));
    for round in 0..56 {
        fs::write(&file, value(round)).unwrap();
        let key = format!("/large/{}", round % 14);
        succeed(cluster.etcdctl_command(&["put", &key]).stdin(File::open(&file).unwrap()));
    }
    cluster.signal("m1", "server", Signal::SIGKILL);

    let server = cluster.start_server("m1", &["--memory-budget=128MiB"]);

    until_status_says(&cluster, "the objects are too large for the budget, which gives them 16 MiB");
    assert!(server.log().contains("a part of it is read from the disk"), "{}", server.log());
    let kubectl = cluster.kubectl("kubectl");
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("get --raw /debug/memory_budget"));
        let report: serde_json::Value = serde_json::from_str(&said.out).map_err(|_| said.all())?;
        if report["history"].as_u64().unwrap() <= 8 << 20 { Ok(()) } else { Err(said.all()) }
    });
    for round in 42..56 {
        let read = cluster.etcdctl(&["get", "--print-value-only", &format!("/large/{}", round % 14)]);
        assert!(read.trim() == value(round), "round {round}");
    }
    kubectl.ok("create configmap new");
}
