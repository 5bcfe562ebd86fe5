//! VolumeRestores for replicas that have lost their machines, for claims that were created again, and for namespaces that were.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    volume_steps::{install, steps, with_power_cuts},
};

#[track_caller]
fn run(host: &Host, script: &str) {
    steps(host, &format!(". {}/tests/volumes/restores.sh; {script}", env!("CARGO_MANIFEST_DIR")));
}

#[test]
fn a_move_is_cancelled_and_lost_replicas_wait_for_machines_across_a_restart_of_the_master() {
    close_network();
    let [m1, w1, w2, w3] = [("m1", 1), ("w1", 11), ("w2", 12), ("w3", 13)].map(|(name, at)| Host::boot(name, 0, at));
    m1.ok("mkdir /var/lib/safe");
    install(&[&m1, &w1, &w2, &w3], "--backup-to /var/lib/safe", &["busybox"]);
    run(&m1, "back_up_replicas w1 w2; a_cancelled_move_is_undone w3");
    drop((w1, w2));
    run(&m1, "lost_replicas_wait_for_machines w3 w1 w2");
    m1.ok(&format!("kill -KILL {0}; tail --pid {0} -f /dev/null", m1.pid("server")));
    m1.ok("setsid --fork kontiki server >> /var/log/kontiki/server.log 2>&1 < /dev/null");
    run(&m1, "eventually kubectl get nodes; the_last_replica_gets_a_machine m1");
}

#[test]
fn a_new_claim_or_namespace_gets_earlier_data_only_when_an_administrator_asks() {
    close_network();
    let m1 = Host::boot("m1", 0, 1);
    m1.ok("mkdir /var/lib/safe");
    install(&[&m1], "--backup-to /var/lib/safe", &["busybox"]);
    run(&m1, "a_new_claim_is_offered_the_old_backups; a_later_owner_of_a_namespace_inherits_nothing");
}

/// `KONTIKI_SEED` runs one seed.
#[test]
fn every_kind_of_volume_survives_power_cuts() {
    let only = std::env::var("KONTIKI_SEED").ok().map(|seed| seed.parse::<u32>().expect("a number"));
    for seed in only.map_or(1..=8, |seed| seed..=seed) {
        with_power_cuts(&format!("power_cuts {seed}; cut_during_a_pause"));
    }
}
