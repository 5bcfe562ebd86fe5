//! `kontiki backup restore-namespace`, in a cluster that has only the old one's backups and recovery key.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    s3::{ENDPOINT, S3},
    volume_steps::{install, steps},
};

const STEPS: &str = concat!(". ", env!("CARGO_MANIFEST_DIR"), "/tests/volumes/namespace.sh");

#[test]
fn a_namespace_comes_to_a_new_cluster_from_s3() {
    close_network();
    let (m1, safe) = (Host::boot("m1", 0, 1), tempfile::tempdir().expect("a directory"));
    let (_s3, safe) = (S3::start(safe.path()), safe.path().display());
    let flags = format!("--backup-to 's3://backups/prod?endpoint={ENDPOINT}' --backup-credentials {safe}/s3");
    install(&[&m1], &flags, &["busybox"]);
    steps(&m1, &format!("{STEPS}; open_the_shop; kontiki backup key >{safe}/key"));
    drop(m1);

    let m2 = Host::boot("m2", 0, 2);
    install(&[&m2], &flags, &["busybox"]);
    eprintln!("{}", steps(&m2, &format!("{STEPS}; the_shop_returns_to_a_new_cluster {safe}/key {ENDPOINT} {safe}/s3")));
}
