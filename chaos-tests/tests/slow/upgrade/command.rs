//! `kontiki upgrade` takes a cluster of the previous release forward, back and forward again, under writes and traffic.

use chaos_tests::{Cluster, offline::close_network};

use crate::{
    packages::{Packages, VERSION, assert_run},
    released::{RELEASED_VERSION, released},
    upgrade_command::{
        ALL,
        load::{Traffic, Writers},
        until_proxies_run,
    },
};

#[test]
fn the_previous_release_is_upgraded_and_rolled_back_under_writes() {
    close_network();
    let cluster = Cluster::up(released(), &["--workers", "2"]);
    let packages = Packages::new();
    let package = packages.make("kontiki", "cp $PROGRAM $OUT");
    let traffic = Traffic::start(&cluster);
    let writers = Writers::start(&cluster);
    let kubectl = cluster.kubectl("kubectl");
    let runs = |version: &str| {
        assert_run(&cluster, &ALL, version);
        until_proxies_run(&cluster, version);
    };

    // The cluster's own command is that of the previous release.
    let backup = packages.0.path().join("backup");
    cluster.kontiki("upgrade", &[&package.to_string_lossy(), "--backup", &backup.to_string_lossy()]);
    runs(VERSION);
    kubectl.ok("create secret generic during-the-trial --from-literal=a=b");

    cluster.kontiki("upgrade", &["--rollback"]);
    runs(RELEASED_VERSION);
    assert_eq!(kubectl.ok("get secret during-the-trial -o jsonpath={.data.a}"), "Yg==");

    // This time the new program is the command.
    assert!(packages.upgrade(&cluster, &package, &[]).success);
    assert!(cluster.kontiki("upgrade", &["--commit"]).contains("The upgrade is committed"));
    runs(VERSION);

    traffic.was_undisturbed(&cluster);
    writers.lost_nothing(&cluster);
}
