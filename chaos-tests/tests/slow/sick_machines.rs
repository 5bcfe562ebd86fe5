//! Each fault of a sick machine and each disaster once, with the default limits. Each test needs this machine's cores to itself.

use std::process::Stdio;

use chaos_tests::{chaos::is_whole, cluster::TIMEOUT};
use testing::eventually_blocking;

use crate::{
    cgroups,
    machines::{in_a_cloud, passes},
};

/// The interval lets each leader be well for 10 s. One that is impaired sooner stays longer, since the masters then suspect the load.
#[test]
fn a_sick_leader_stops_writes_for_at_most_two_seconds() {
    let faults = "sick-clock-days,sick-clock-hours,sick-cpu,sick-disk,sick-flap,sick-loss-10,sick-loss-30,sick-mtu,\
                  sick-one-way,sick-path-mtu,sick-slow-link";
    let flags = format!("--faults {faults} --victim leader --interval 9s --for 231s --max-gap 2s");

    let said = passes(&in_a_cloud(), &flags, None);

    assert!(faults.split(',').all(|fault| said.contains(&format!("s  {fault} of "))), "{said}");
}

#[test]
fn so_does_a_follower_on_a_slow_link() {
    let said = passes(&in_a_cloud(), "--faults sick-slow-link --victim follower --for 13s", None);
    assert!(said.contains(" packets held back"), "{said}");
}

#[test]
fn masters_recover_from_a_boot_in_1970() {
    let said = passes(&in_a_cloud(), "--faults machines-boot-in-1970 --for 9s", None);
    assert_eq!(said.matches(" showed 1970-01-01T").count(), 3, "{said}");
}

#[test]
fn masters_agree_after_one_has_voted_from_an_old_snapshot() {
    let said = passes(&in_a_cloud(), "--faults machines-old-snapshot --for 4s", None);
    assert!(said.contains("m2, m3 lack an acknowledged write"), "{said}");
}

#[test]
fn masters_boot_after_a_bit_has_flipped_in_every_log() {
    let said = passes(&in_a_cloud(), "--faults machines-bit-flip --for 11s", None);
    assert!(said.contains("3 bits were flipped, and 0 of them were left"), "{said}");
}

#[test]
fn the_guard_heals_what_a_killed_run_leaves() {
    let cluster = in_a_cloud();
    let is_throttled = || !cgroups::named(&format!("kontiki-{}/chaos", cluster.tag())).is_empty();
    let has_snapshot = || cluster.host_dir("m2", "server.snapshot").exists();
    let faults: [(&str, &dyn Fn() -> bool); 2] =
        [("sick-cpu", &is_throttled), ("machines-old-snapshot", &has_snapshot)];
    for (fault, is_injected) in faults {
        let mut run = cluster.chaos(&["run", "--faults", fault]).stdout(Stdio::null()).spawn().expect("it starts");
        eventually_blocking(2 * TIMEOUT, || is_injected().then_some(()).ok_or("nothing is injected"));
        run.kill().expect("it is killed");
        run.wait().expect("it has ended");
        let is_healed = || !is_injected() && !cluster.dir().join("chaos/injected.json").exists();
        eventually_blocking(TIMEOUT, || is_healed().then_some(()).ok_or("the guard has not healed"));
        is_whole(&cluster);
    }
}
