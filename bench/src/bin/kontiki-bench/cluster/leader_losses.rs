//! How long clients go without an acknowledged write when the leader of three masters is killed, paused or partitioned.

use std::{
    collections::HashSet,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use bench::{
    faults::median_and_worst,
    table::{say, seconds},
};
use kontiki_chaos::{History, Place, Writer};
use nix::sys::signal::Signal;
use test_cluster::{Cluster, chaos::all_serve, cluster::TIMEOUT, offline};
use testing::eventually_blocking;

/// A gap is over when each client has had so many more writes acknowledged.
const WRITES_AFTER: usize = 100;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Pause,
    Partition,
}

impl Fault {
    fn title(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Pause => "paused",
            Self::Partition => "partitioned",
        }
    }

    fn inject(self, cluster: &Cluster, master: &str) {
        match self {
            Self::Kill => cluster.signal(master, "server", Signal::SIGKILL),
            Self::Pause => cluster.signal(master, "server", Signal::SIGSTOP),
            Self::Partition => cluster.cut(master),
        }
    }

    fn heal(self, cluster: &Cluster, master: &str) {
        match self {
            Self::Kill => drop(cluster.kontiki("up", &[])),
            Self::Pause => cluster.signal(master, "server", Signal::SIGCONT),
            Self::Partition => cluster.mend(master),
        }
        all_serve(cluster);
    }
}

/// Prints the table, with a new cluster for each row. The calling thread moves into a new network namespace.
pub(super) fn measure(program: &Path, times: usize) -> Result<()> {
    offline::close_network();
    say(&format!(
        "\n| the leader is, {times} times | gap on the etcd port | gap through the kubeconfig | writes lost |"
    ));
    say("|---|---|---|---|");
    for fault in [Fault::Kill, Fault::Pause, Fault::Partition] {
        lose_leaders(&Cluster::up(program, &["--workers", "0"]), fault, times)?;
    }
    Ok(())
}

fn lose_leaders(cluster: &Cluster, fault: Fault, times: usize) -> Result<()> {
    let writers = [
        Writer::through_etcd(&cluster.dir(), &cluster.masters(), &Place::default())?,
        Writer::through_kubeconfig(&cluster.dir(), &Place::default())?,
    ];
    wait_for_writes(&writers);

    let mut outages = Vec::new();
    for _ in 0..times {
        let leader = cluster.leader();
        let start = Instant::now();
        fault.inject(cluster, &leader);
        wait_for_writes(&writers);
        outages.push(start..Instant::now());
        fault.heal(cluster, &leader);
    }
    let [etcd, api] = writers.map(Writer::finish);

    let keys = cluster.etcdctl(&["get", "--prefix", "/chaos/", "--keys-only"]);
    let config_maps = cluster.kubectl("kubectl").ok("get configmaps -o name");
    let lost = count_lost(&etcd, &keys, "/chaos/") + count_lost(&api, &config_maps, "configmap/");
    let acknowledged = etcd.acknowledged.len() + api.acknowledged.len();

    let gaps = |history: &History| -> Result<String> {
        let mut gaps: Vec<Duration> = outages.iter().map(|it| history.longest_gap(it.start, it.end).1).collect();
        gaps.sort();
        let (median, worst) = median_and_worst(&gaps)?;
        Ok(format!("median {}, worst {}", seconds(median), seconds(worst)))
    };
    say(&format!("| {} | {} | {} | {lost} of {acknowledged} |", fault.title(), gaps(&etcd)?, gaps(&api)?));
    ensure!(lost == 0, "{lost} acknowledged writes are lost");
    Ok(())
}

fn wait_for_writes(writers: &[Writer; 2]) {
    let goals = writers.each_ref().map(|writer| writer.acknowledged() + WRITES_AFTER);
    eventually_blocking(TIMEOUT, || {
        let counts = writers.each_ref().map(Writer::acknowledged);
        let is_reached = counts.iter().zip(goals).all(|(count, goal)| *count >= goal);
        is_reached.then_some(()).ok_or(format!("the clients have written {counts:?} of {goals:?}"))
    });
}

/// The number of acknowledged writes that the listing lacks. Each of its lines has the prefix and a name.
fn count_lost(history: &History, listing: &str, prefix: &str) -> usize {
    let stored: HashSet<&str> = listing.lines().filter_map(|line| line.strip_prefix(prefix)).collect();
    history.acknowledged.iter().filter(|write| !stored.contains(write.name.as_str())).count()
}
