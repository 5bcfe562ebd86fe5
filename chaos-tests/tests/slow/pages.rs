//! The recovery recipes that no other test follows, with the commands of their pages.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    s3::{ENDPOINT, S3},
    volume_steps::{install, steps},
};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/volumes");

#[track_caller]
fn follow(host: &Host, script: &str) {
    steps(host, &format!("ENDPOINT={ENDPOINT}; . {SCRIPTS}/pages.sh; {script}"));
}

#[test]
fn a_volume_outlives_its_node_and_a_rollback() {
    close_network();
    let m1 = Host::boot("m1", 0, 1);
    let w1 = Host::boot("w1", 0, 11);
    let bucket = tempfile::tempdir().expect("a directory");
    let _s3 = S3::start(bucket.path());
    install(&[&m1, &w1], "", &["busybox"]);
    follow(&m1, "backups_go_to_s3; a_volume_is_saved_and_restored; a_volume_is_copied; a_volume_moves_away_and_back");
    drop(w1);
    follow(&m1, "the_lost_worker_is_given_up; the_cluster_is_rolled_back");
}

#[test]
fn masters_change_their_addresses_lose_their_quorum_and_crash() {
    close_network();
    let [m1, m2, m3] = [("m1", 1), ("m2", 2), ("m3", 3)].map(|(name, number)| Host::boot(name, 0, number));
    let printed = m1.ok("kontiki install server --init");
    let join = printed.lines().find(|line| line.contains("install server --join")).expect("a join line");
    m2.ok(join);
    m3.ok(join);
    follow(&m1, "eventually three_masters_vote");
    for master in [&m1, &m2, &m3] {
        follow(master, "end_master KILL $(server_pid)");
    }
    std::thread::scope(|scope| {
        for (master, number) in [(&m1, 1), (&m2, 2), (&m3, 3)] {
            scope.spawn(move || follow(master, &format!("move_master {number}")));
        }
    });
    follow(&m1, "eventually three_masters_vote; eventually kubectl create configmap moved");
    drop((m2, m3));
    follow(&m1, "the_survivor_recovers; a_crashing_master_is_reported");
}
