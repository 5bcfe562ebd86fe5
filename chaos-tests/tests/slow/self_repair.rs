//! The masters repair their quorum without a command: real processes, default settings, and writers throughout.

mod listing;
mod tie_breaker;
mod trial;

use std::time::Duration;

use chaos_tests::{Cluster, cluster::TIMEOUT, command::succeed};
use testing::eventually_blocking;

use self::{
    listing::{Listing, Master, kontiki},
    tie_breaker::TieBreaker,
    trial::{PAUSE_MAX, Trial},
};
use crate::program;

/// The longest pause in the store's writes when a zone loses power.
const ZONE_PAUSE_MAX: Duration = Duration::from_secs(1);

fn with_masters(count: usize) -> Trial {
    let cluster = Cluster::up(program(), &["--masters", &count.to_string(), "--workers", "0"]);
    Trial::start(cluster, None)
}

/// Each loss follows as soon as the voters are repaired, which may take a minute.
fn survives_and_recovers(masters: usize, losses: usize) {
    let mut trial = with_masters(masters);
    for _ in 0..losses {
        trial.lose_leader();
    }

    trial.bring_all_back();
    trial.judge();
}

#[test]
fn four_masters_survive_two_losses() {
    survives_and_recovers(4, 2);
}

#[test]
fn five_masters_survive_three_losses() {
    survives_and_recovers(5, 3);
}

#[test]
fn seven_masters_survive_five_losses() {
    survives_and_recovers(7, 5);
}

/// Zone a has m1 and m2, zone b has m3 and m4, and the tie-breaker has a zone of its own.
fn with_two_zones_and_a_tie_breaker() -> Trial {
    let cluster = Cluster::up(program(), &["--masters", "4", "--workers", "0", "--zones", "a,a,b,b"]);
    let tie_breaker = TieBreaker::join(&cluster);
    Trial::start(cluster, Some(tie_breaker))
}

/// `choose` gets the leader's zone, and returns the one that loses power.
fn lose_a_zone_and_one_more_master(choose: fn(&str) -> &str) -> Trial {
    let mut trial = with_two_zones_and_a_tie_breaker();
    let leaders_zone = trial.leader().zone.expect("the leader has a zone");

    trial.lose_zone(choose(&leaders_zone), ZONE_PAUSE_MAX);
    trial.lose_leader();
    trial
}

#[test]
fn the_zone_of_the_leader_may_lose_power() {
    let mut trial = lose_a_zone_and_one_more_master(|leaders_zone| leaders_zone);
    trial.bring_all_back();
    trial.judge();
}

#[test]
fn the_zone_of_the_tie_breaker_may_lose_power() {
    let mut trial = lose_a_zone_and_one_more_master(|_| tie_breaker::ZONE);
    trial.bring_all_back();
    trial.judge();
}

#[test]
fn the_other_zone_may_lose_power_and_later_all_zones() {
    let mut trial = lose_a_zone_and_one_more_master(|leaders_zone| if leaders_zone == "a" { "b" } else { "a" });

    // Of those that start first, only the tie-breaker has the latest writes.
    trial.cold_start_without_the_leader();
    eventually_blocking(TIMEOUT, || trial.tie_breaker_terms().pop().ok_or("the tie-breaker has not led"));

    trial.bring_all_back();
    trial.judge();
}

/// The measurement lasts until the removed master has noticed its removal.
fn remove_the_leader(how: &str, remove: impl FnOnce(&Cluster, &Master)) {
    let mut trial = with_masters(3);
    let leader = trial.leader();

    let what = format!("{how} removes the leader {}", leader.name);
    trial.lose(&what, std::slice::from_ref(&leader.name), PAUSE_MAX, |trial| {
        let began = jiff::Timestamp::now();
        remove(&trial.cluster, &leader);

        let stop = || trial.cluster.said("this member is stopping").pop().ok_or("the removed master runs on");
        let stopped = eventually_blocking(TIMEOUT, stop);
        eprintln!("{what}: its store stops after {:.2} s", stopped.duration_since(began).as_secs_f64());
    });

    let remaining = eventually_blocking(TIMEOUT, || Listing::read(&trial.cluster)).items;
    assert!(remaining.len() == 2 && remaining.iter().all(|master| master.id != leader.id), "{remaining:?}");
    trial.judge();
}

#[test]
fn writes_go_on_while_the_leader_is_removed_by_name() {
    remove_the_leader("`kontiki master remove`", |cluster, leader| {
        succeed(&mut kontiki(&["master", "remove", &leader.name, "--force"], &cluster.dir()));
    });
}

#[test]
fn writes_go_on_while_the_leader_leaves() {
    remove_the_leader("`kontiki leave`", |cluster, leader| {
        succeed(&mut kontiki(&["leave"], &cluster.host_dir(&leader.name, "server")));
    });
}

#[test]
fn writes_go_on_while_the_leader_is_removed_through_the_etcd_api() {
    remove_the_leader("`etcdctl member remove`", |cluster, leader| {
        cluster.etcdctl(&["member", "remove", &leader.id]);
    });
}
