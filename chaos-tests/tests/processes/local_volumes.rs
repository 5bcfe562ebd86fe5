//! Snapshots, clones, backups and moves of local volumes, and what a restore of the cluster does to them.

use chaos_tests::{cluster::TIMEOUT, offline::close_network};
use testing::eventually_blocking;

use crate::{
    hosts::Host,
    s3::{ENDPOINT, S3},
    volume_steps::{add_images, install, steps},
};

#[test]
fn volumes_are_copied_backed_up_restored_and_moved() {
    close_network();
    let (m1, w1, safe) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11), tempfile::tempdir().expect("a directory"));
    let location = safe.path().join("backups").display().to_string();
    m1.ok(&format!("mkdir {location}"));
    install(&[&m1, &w1], &format!("--backup-to {location}"), &["busybox"]);
    steps(&m1, &format!("snapshots_and_clones; backup_restore_and_move {location}"));
}

#[test]
fn a_destroyed_machine_and_its_volume_come_back_from_s3() {
    close_network();
    let (m1, safe) = (Host::boot("m1", 0, 1), tempfile::tempdir().expect("a directory"));
    let (_s3, safe) = (S3::start(safe.path()), safe.path().display());
    let bucket = format!("'s3://backups/prod?endpoint={ENDPOINT}' --backup-credentials {safe}/s3");
    install(&[&m1], &format!("--backup-to {bucket}"), &["busybox"]);
    steps(&m1, &format!("back_up_a_note; kontiki backup key >{safe}/key; kontiki backup save"));
    drop(m1);

    let m2 = Host::boot("m2", 0, 2);
    add_images(&m2, &["busybox"]);
    m2.ok(&format!("kontiki install server --restore {bucket} --recovery-key {safe}/key"));
    steps(&m2, "restore_the_note m1");
    let refused = m2.run("kontiki volume backup notes");
    assert!(!refused.success && refused.err.contains("kontiki backup take-over"), "{}", refused.all());
    m2.ok("kontiki backup take-over; kontiki volume backup notes");
}

#[test]
fn a_restored_cluster_gets_no_empty_volume_and_an_orphan_no_second_writer() {
    close_network();
    let (m1, w1, safe) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11), tempfile::tempdir().expect("a directory"));
    let safe = safe.path().display();
    install(&[&m1, &w1], &format!("--disable-agent --backup-to {safe}"), &["busybox"]);
    steps(&m1, &format!("before_the_cluster_backup; cp key {safe}; after_the_cluster_backup"));
    drop(m1);
    let restore = format!("kontiki install server --restore {safe} --recovery-key {safe}/key");
    let on_worker = w1.run(&restore);
    assert!(!on_worker.success && on_worker.err.contains("add --take-over"), "{}", on_worker.all());

    let m2 = Host::boot("m2", 0, 2);
    let printed = m2.ok(&format!("unset KONTIKI_CGROUP_ROOT; {restore}"));
    assert!(printed.lines().any(|line| line.split_whitespace().eq(["default/gone", "w1", "none"])), "{printed}");
    let request = "cd /var/lib/kontiki/agent/pki
        kubectl --kubeconfig /dev/null --server https://10.0.0.2:6443 --certificate-authority cluster-ca.crt \\
            --client-certificate client.crt --client-key client.key get node w1";
    let refused = w1.run(request);
    assert!(!refused.success && !refused.err.contains("Unauthorized"), "a copy serves the worker: {}", refused.all());
    steps(
        &m2,
        "has cronjob/charge .spec.suspend true; kontiki backup take-over; has cronjob/charge .spec.suspend false",
    );
    w1.ok(request);
    steps(&m2, "after_the_cluster_restore; no_second_writer_beside_an_orphan");
}

#[test]
fn a_volume_backup_of_format_5_is_restored() {
    close_network();
    let (m1, fixtures) = (Host::boot("m1", 0, 1), concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/fixtures"));
    add_images(&m1, &["busybox"]);
    m1.ok(&format!(
        "mkdir /var/lib/safe; tar -xf {fixtures}/format-5/volumes.tar.xz -C /var/lib/safe; cd {fixtures}/format-4
        kontiki install server --restore backup.tar.age --recovery-key recovery.key --backup-to /var/lib/safe"
    ));
    steps(&m1, "restore_the_fixture");

    // The machine ends while a pod has the block volume.
    let image = m1.ok("cd /var/lib/kontiki/agent/state/local-volumes; ls *.block");
    let record = m1.ok(&format!("grep -slF {} /sys/block/loop*/loop/backing_file | grep .", image.trim()));
    drop(m1);
    eventually_blocking(TIMEOUT, || {
        let file = std::fs::read_to_string(record.trim()).unwrap_or_default();
        if file.contains(image.trim()) { Err(format!("{file} is still attached")) } else { Ok(()) }
    });
}
