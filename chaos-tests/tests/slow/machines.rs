//! Three machines with default settings lose at most a second. Each test needs this machine's cores to itself.

use std::{fs, os::unix::fs::symlink, path::Path};

use chaos_tests::{Cluster, chaos::is_whole, command::run};

use crate::{program, released::released};

/// A run of the cluster's own program, with the default limits.
pub(crate) fn passes(cluster: &Cluster, flags: &str, upgrade_to: Option<&Path>) -> String {
    let mut chaos = cluster.chaos(&["run", "--seed", "1"]);
    if !flags.contains("--interval") {
        chaos.args(["--interval", "1s"]);
    }
    if let Some(file) = upgrade_to {
        chaos.arg("--upgrade-to").arg(file);
    }
    let said = run(chaos.args(flags.split(' ')));
    eprintln!("{}", said.out);
    assert!(said.success, "{}", said.all());
    is_whole(cluster);
    said.out
}

pub(crate) fn in_a_cloud() -> Cluster {
    in_a_cloud_with(program())
}

fn in_a_cloud_with(program: &Path) -> Cluster {
    let cluster = Cluster::up(program, &["--machines", "3"]);
    cluster.use_cloud_network();
    cluster
}

/// The program is optimised, because three unoptimised machines and their clients would wait for each other's CPU time.
#[test]
fn no_loss_or_upgrade_of_a_machine_costs_more_than_a_second() {
    let optimised = std::env::var_os("KONTIKI_OPTIMISED").expect("set KONTIKI_OPTIMISED to what `make build` builds");
    let cluster = in_a_cloud_with(Path::new(&optimised));
    let new = cluster.dir().join("kontiki-new");
    fs::copy(optimised, &new).expect("another file");
    let said = passes(&cluster, "--faults machines --for 118s", Some(&new));
    assert!(said.matches("\nreturn of ").count() >= 10, "{said}");
}

/// `KONTIKI_BUSY_FOR` gives another time than ten minutes.
#[test]
fn busy_machines_on_a_lossy_network_are_not_avoided() {
    let length = std::env::var("KONTIKI_BUSY_FOR").unwrap_or_else(|_| "601s".to_owned());
    let cluster = in_a_cloud();
    let began = jiff::Timestamp::now();

    let said = passes(&cluster, &format!("--faults machines-busy --for {length}"), None);

    assert!(said.contains(" packets dropped; ") && said.contains("; no node was avoided"), "{said}");
    let changes = cluster.said("a member's role has changed");
    assert!(changes.iter().all(|time| *time < began), "a role or the leader has changed at {changes:?}");
}

#[test]
fn new_nodes_keep_the_limit_beside_a_released_one_and_after_a_rollback() {
    // Only a cluster that the release has created is at a feature level that allows a rollback.
    let released = released();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let link = dir.path().join("kontiki");
    symlink(&released, &link).expect("a link");
    let cluster = Cluster::up(&link, &["--machines", "3"]);
    cluster.kontiki("stop", &[]);
    fs::remove_file(&link).expect("the link is removed");
    symlink(program(), &link).expect("a link");
    cluster.kontiki("up", &[]);

    let file = cluster.host_dir("m3", "agent").with_extension("program");
    fs::write(file, released.as_os_str().as_encoded_bytes()).expect("the program for the next start");
    cluster.reboot("m3");
    is_whole(&cluster);
    let agent_of = |host| fs::read_link(format!("/proc/{}/exe", cluster.pid(host, "agent"))).expect("it runs");
    assert_eq!((agent_of("m2"), &agent_of("m3")), (program().to_owned(), &released));
    let losses = "--faults machine-reboot,machine-cut,machine-majority-off --for 23s";
    passes(&cluster, &format!("{losses} --victim m3 --measure-at m1,m2"), None);

    passes(&cluster, "--faults machine-upgrade --for 4s --victim m2 --measure-at m1", Some(&released));
    assert_eq!(agent_of("m2"), released);
    passes(&cluster, &format!("{losses} --victim m2 --measure-at m1"), None);
}
