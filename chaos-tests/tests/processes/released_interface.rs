//! The commands, flags, configuration keys, resources and routes of every release (testing/fixtures) are still offered.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::Path,
    process::Command,
};

use chaos_tests::{Cluster, cluster::TIMEOUT, command::run, offline::close_network};
use testing::{eventually_blocking, fixtures::Release};

use crate::program;

const LIST_INTERFACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tools/list-interface");

fn read(release: Release, record: &str) -> String {
    let file = release.dir().join(format!("{record}.txt"));
    let text = fs::read_to_string(&file).expect("the record");
    assert!(text.lines().count() > 50, "{} is nearly empty", file.display());
    text
}

/// Fails with the lines of a record that the program no longer offers.
fn check(record: &str, cluster_dir: Option<&Path>) -> Result<(), String> {
    let released: String = Release::WITH_INTERFACE.iter().map(|release| read(*release, record)).collect();
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, &released).expect("the records are copied");
    let mut list = Command::new(LIST_INTERFACE);
    let said = run(list.arg(record).arg(program()).args(cluster_dir).stdin(File::open(&file).expect("the record")));
    if !said.success {
        return Err(said.all());
    }
    let offered: BTreeSet<&str> = said.out.lines().collect();
    let gone: Vec<&str> = released.lines().collect::<BTreeSet<_>>().difference(&offered).copied().collect();
    if gone.is_empty() { Ok(()) } else { Err(format!("released, and gone from {record}:\n  {}", gone.join("\n  "))) }
}

#[test]
fn the_released_commands_and_flags_are_accepted() {
    check("command-line", None).unwrap_or_else(|reason| panic!("{reason}"));
}

#[test]
fn the_released_configuration_keys_are_accepted() {
    check("configuration-keys", None).unwrap_or_else(|reason| panic!("{reason}"));
}

#[test]
fn the_released_resources_and_routes_are_served() {
    close_network();
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1", "--runtime-config", "api/all=true"]);
    // The aggregated APIs may appear only after the cluster is ready.
    for record in ["resources", "routes"] {
        eventually_blocking(TIMEOUT, || check(record, Some(&cluster.dir())));
    }
}
