//! The leader is repeatedly killed, paused or partitioned under continuous writes.
//!
//! No acknowledged write may be lost, writes must resume, and the old leader must catch up. Gaps are printed but their
//! length is not asserted, because a busy machine is slow.

use std::time::{Duration, Instant};

use chaos_tests::{Cluster, chaos::all_serve, cluster::TIMEOUT, command::run};
use kontiki_chaos::{Acknowledged, History, Place, Writer};
use nix::sys::signal::Signal;
use testing::eventually_blocking;

use crate::program;

/// No gap may be as long as this, on the busiest machine.
const GAP_MAX: Duration = Duration::from_secs(15);
/// How many acknowledged writes show that a writer goes on.
const WRITES_AFTER: usize = 100;

#[test]
fn ten_killed_leaders_lose_no_acknowledged_write() {
    lose_leaders(
        "killed",
        10,
        |cluster, leader| cluster.signal(leader, "server", Signal::SIGKILL),
        |cluster, _| {
            cluster.kontiki("up", &[]);
        },
    );
}

#[test]
fn ten_paused_leaders_lose_no_acknowledged_write() {
    lose_leaders(
        "paused",
        10,
        |cluster, leader| cluster.signal(leader, "server", Signal::SIGSTOP),
        |cluster, leader| cluster.signal(leader, "server", Signal::SIGCONT),
    );
}

#[test]
fn ten_leaders_cut_from_the_network_lose_no_acknowledged_write() {
    lose_leaders("cut off", 10, Cluster::cut, Cluster::mend);
}

#[test]
fn twenty_four_kills_of_one_two_or_all_masters_lose_no_acknowledged_write() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    tls_provider::provider().install_default().ok();
    let etcd =
        Writer::through_etcd(&cluster.dir(), &cluster.masters(), &Place::default()).expect("the etcd writer starts");
    let api = Writer::through_kubeconfig(&cluster.dir(), &Place::default()).expect("the API writer starts");
    goes_on(&etcd, &api);
    // Any one, any two, all: each in the middle of writing.
    let victims: [&[&str]; 7] =
        [&["m1"], &["m2"], &["m3"], &["m1", "m2"], &["m2", "m3"], &["m1", "m3"], &["m1", "m2", "m3"]];
    let mut kills = 0;
    for round in 0..2 {
        for victims in victims {
            for victim in victims {
                cluster.signal(victim, "server", Signal::SIGKILL);
                kills += 1;
            }
            cluster.kontiki("up", &[]);
            all_serve(&cluster);
            goes_on(&etcd, &api);
        }
        eprintln!("round {round}: {} writes acknowledged so far, {kills} kills", etcd.acknowledged());
    }
    let (etcd, api) = (etcd.finish(), api.finish());
    let keys = cluster.etcdctl(&["get", "--prefix", "/chaos/", "--keys-only"]);
    all_there(&etcd, |name| keys.contains(&format!("/chaos/{name}\n")));
    let names = cluster.kubectl("kubectl").ok("get configmaps -o name");
    all_there(&api, |name| names.contains(&format!("configmap/{name}\n")));
    same_revision_everywhere(&cluster);
    eprintln!(
        "{kills} kills: {} and {} acknowledged writes, all there",
        etcd.acknowledged.len(),
        api.acknowledged.len()
    );
    assert_eq!(kills, 24);
}

/// One loss of a leader: from the moment of the fault until the writers went on.
struct Loss {
    from: Instant,
    to: Instant,
    /// `from`, on the clock that logs are written by.
    clock: jiff::Timestamp,
}

/// Loses the leader `rounds` times, heals after each loss, and checks what the writers were told against what is there.
fn lose_leaders(how: &str, rounds: usize, lose: impl Fn(&Cluster, &str), heal: impl Fn(&Cluster, &str)) {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    tls_provider::provider().install_default().ok();
    let etcd =
        Writer::through_etcd(&cluster.dir(), &cluster.masters(), &Place::default()).expect("the etcd writer starts");
    let api = Writer::through_kubeconfig(&cluster.dir(), &Place::default()).expect("the API writer starts");
    goes_on(&etcd, &api);
    let mut losses = Vec::new();
    for _ in 0..rounds {
        let leader = cluster.leader();
        let (lost, clock) = (Instant::now(), jiff::Timestamp::now());
        lose(&cluster, &leader);
        goes_on(&etcd, &api);
        losses.push(Loss { from: lost, to: Instant::now(), clock });
        heal(&cluster, &leader);
        all_serve(&cluster);
    }
    let (etcd, api) = (etcd.finish(), api.finish());
    report(how, "etcd port", &etcd, &losses);
    report(how, "kubeconfig", &api, &losses);
    explain(how, &cluster, &etcd, &losses);
    let keys = cluster.etcdctl(&["get", "--prefix", "/chaos/", "--keys-only"]);
    all_there(&etcd, |name| keys.contains(&format!("/chaos/{name}\n")));
    let names = cluster.kubectl("kubectl").ok("get configmaps -o name");
    all_there(&api, |name| names.contains(&format!("configmap/{name}\n")));
    same_revision_everywhere(&cluster);
}

fn goes_on(etcd: &Writer, api: &Writer) {
    let goal = (etcd.acknowledged() + WRITES_AFTER, api.acknowledged() + WRITES_AFTER);
    eventually_blocking(TIMEOUT, || {
        let done = (etcd.acknowledged(), api.acknowledged());
        if done.0 >= goal.0 && done.1 >= goal.1 {
            Ok(())
        } else {
            Err(format!("writers stand still: {done:?} of {goal:?}"))
        }
    });
}

fn all_there(history: &History, is_there: impl Fn(&str) -> bool) {
    let lost: Vec<&Acknowledged> = history.acknowledged.iter().filter(|write| !is_there(&write.name)).collect();
    assert!(lost.is_empty(), "{} of {} acknowledged writes are lost: {lost:?}", lost.len(), history.acknowledged.len());
}

/// All members hold the same: equal hashes at an equal revision.
fn same_revision_everywhere(cluster: &Cluster) {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut cluster.etcdctl_command(&["endpoint", "hashkv", "-w", "fields"]));
        let hashes: std::collections::BTreeSet<&str> =
            said.out.lines().filter(|line| line.contains("\"Hash\"")).collect();
        if said.success && hashes.len() == 1 { Ok(()) } else { Err(said.all()) }
    });
}

fn report(how: &str, client: &str, history: &History, losses: &[Loss]) {
    let mut gaps: Vec<Duration> = losses.iter().map(|loss| history.longest_gap(loss.from, loss.to).1).collect();
    let listed: Vec<String> = gaps.iter().map(|gap| format!("{:.2}", gap.as_secs_f64())).collect();
    gaps.sort();
    let (median, worst) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    eprintln!(
        "leader {how}, writes through the {client}: gaps {} s; median {:.2} s, worst {:.2} s; {} acknowledged, {} unknown",
        listed.join(" "),
        median.as_secs_f64(),
        worst.as_secs_f64(),
        history.acknowledged.len(),
        history.unknown.len()
    );
    assert!(worst < GAP_MAX, "the longest gap was {worst:?}");
}

/// Says what each gap was spent on: until a member stood for election, until one led, until the next write.
fn explain(how: &str, cluster: &Cluster, history: &History, losses: &[Loss]) {
    let (stood, led) = (cluster.said("stands for election"), cluster.said("leads"));
    for loss in losses {
        let (began, gap) = history.longest_gap(loss.from, loss.to);
        let written = (began + gap - loss.from).as_secs_f64();
        let after = |times: &[jiff::Timestamp]| {
            let first = times.iter().find(|time| **time > loss.clock);
            first.map(|time| time.duration_since(loss.clock).as_secs_f64())
        };
        let (Some(stood), Some(led)) = (after(&stood), after(&led)) else { continue };
        if stood > written {
            eprintln!("  leader {how}: another member led already, writes went on");
            continue;
        }
        eprintln!(
            "  leader {how}: detect {stood:.2} s, elect {:.2} s, first write {:.2} s",
            led - stood,
            written - led
        );
    }
}
