//! `kontiki backup restore-namespace`, in the cluster that has lost the namespace.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    volume_steps::{install, steps},
};

const STEPS: &str = concat!(". ", env!("CARGO_MANIFEST_DIR"), "/tests/volumes/namespace.sh");

#[test]
fn a_deleted_namespace_returns_with_its_volumes_and_a_later_one_inherits_nothing() {
    close_network();
    let (m1, safe) = (Host::boot("m1", 0, 1), tempfile::tempdir().expect("a directory"));
    install(&[&m1], &format!("--backup-to {}", safe.path().display()), &["busybox"]);
    eprintln!("{}", steps(&m1, &format!("{STEPS}; open_the_shop; a_deleted_namespace_returns")));
    steps(&m1, &format!("{STEPS}; SAFE={}; the_backup_that_filled_a_claim_restores_it", safe.path().display()));
    steps(&m1, &format!("{STEPS}; a_later_namespace_inherits_nothing"));
    steps(&m1, &format!("{STEPS}; a_young_namespace_returns_as_it_was_deleted"));
}
