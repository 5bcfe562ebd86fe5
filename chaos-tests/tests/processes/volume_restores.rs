//! VolumeRestores with the real scheduler: a move of a pod's claims, and claims that are filled from another namespace's backups.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    volume_steps::{install, steps, with_power_cuts},
};

#[test]
fn a_move_follows_the_scheduler_and_its_backups_fill_another_namespace() {
    close_network();
    let (m1, w1) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11));
    m1.ok("mkdir /var/lib/safe");
    install(&[&m1, &w1], "--backup-to /var/lib/safe", &["busybox"]);
    let script = "a_move_takes_all_claims_and_outlives_its_terminal m1 w1; a_new_namespace_gets_old_data_only_from_an_administrator";
    steps(&m1, &format!(". {}/tests/volumes/restores.sh; {script}", env!("CARGO_MANIFEST_DIR")));
}

#[test]
fn flushed_writes_survive_power_cuts_in_the_volume_and_in_its_backups() {
    with_power_cuts("power_cuts 0; cut_while_the_repository_is_locked; known_damage_is_repaired");
}
