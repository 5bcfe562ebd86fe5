//! Three machines of 512 MiB bear each overload for ten minutes, and an overload never outlives its run.

use std::{process::Stdio, time::Duration};

use chaos_tests::{Cluster, chaos::is_whole, command::run};
use testing::eventually_blocking;

use crate::program;

fn small_machines() -> Cluster {
    Cluster::up(program(), &["--machines", "3", "--memory", "512MiB"])
}

fn bear(fault: &str) {
    let cluster = small_machines();
    let said = run(&mut cluster.chaos(&["run", "--for", "601s", "--interval", "1s", "--faults", fault]));

    eprintln!("{}", said.out);
    assert!(said.success && said.out.contains(&format!("{fault} for 600 s")), "{}", said.all());
    is_whole(&cluster);
}

#[test]
fn one_large_object_is_rewritten_at_full_speed() {
    bear("overload-rewrite");
}

#[test]
fn secrets_are_created_without_end() {
    bear("overload-secrets");
}

#[test]
fn events_flood_in() {
    bear("overload-events");
}

#[test]
fn a_million_replicas_are_asked_for() {
    bear("overload-replicas");
}

#[test]
fn a_thousand_watchers_do_not_read() {
    bear("overload-watchers");
}

#[test]
fn the_namespace_of_a_killed_run_is_deleted() {
    const TIMEOUT: Duration = Duration::from_secs(180);
    let cluster = small_machines();
    let until_tenant = |words: &str, is_listed: bool| {
        eventually_blocking(TIMEOUT, || {
            let table = cluster.kubectl("kubectl").ok(words);
            if table.contains("-overload-replicas") == is_listed { Ok(()) } else { Err(table) }
        });
    };
    let mut chaos = cluster.chaos(&["run", "--for", "1h", "--faults", "overload-replicas"]);
    let mut chaos = chaos.stdout(Stdio::null()).spawn().unwrap();
    until_tenant("get replicasets --all-namespaces", true);

    chaos.kill().unwrap();
    chaos.wait().unwrap();

    until_tenant("get namespaces", false);
    is_whole(&cluster);
}
