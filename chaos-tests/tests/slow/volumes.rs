//! PostgreSQL outlives its node: on GlusterFS as the how-to sets it up, on CephFS, and on a local volume through a backup in S3.

use std::{process::Command, time::Instant};

use chaos_tests::{command::succeed, offline::close_network};
use nix::sys::signal::Signal;

use crate::{
    hosts::Host,
    s3::{ENDPOINT, S3},
    volume_steps::{install, steps},
};

const PAGE: &str = include_str!("../../../docs/how-to/shared-storage.md");
const IMAGES: [&str; 2] = ["busybox", "postgresql"];

/// The code blocks below a heading of the page.
fn blocks(heading: &str) -> Vec<&'static str> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect("the section");
    section.split("```").skip(1).step_by(2).filter_map(|block| Some(block.split_once('\n')?.1)).collect()
}

fn set_link(host: &Host, change: &str) {
    succeed(Command::new("ip").args(["link", "set", &format!("to-{}", host.name)]).args(change.split(' ')));
}

/// Nobody hears of it: no connection is reset.
fn cut_power(host: Host) {
    set_link(&host, "nomaster");
    drop(host);
}

/// A master without pods, and three workers.
fn site() -> (Host, Vec<Host>) {
    close_network();
    let master = Host::boot("m1", 0, 100);
    let workers = Vec::from([("w1", 1), ("w2", 2), ("w3", 3)].map(|(name, number)| Host::boot(name, 0, number)));
    install(&Vec::from_iter([&master].into_iter().chain(&workers)), "--disable-agent", &IMAGES);
    (master, workers)
}

/// The workers hold the replicas.
fn gluster_site() -> (Host, Vec<Host>) {
    let (master, workers) = site();
    // These machines have the packages and no systemd. Their /srv is the real one.
    let [_, volume, class] = blocks("Replicate with GlusterFS")[..] else { panic!("the page has other steps") };
    workers.iter().for_each(|it| {
        drop(it.ok("mkdir -p /var/lib/bricks/gluster /var/log/glusterfs; glusterd </dev/null >/dev/null 2>&1"))
    });
    let volume = volume.replace("/srv/", "/var/lib/bricks/").replace("sudo ", "eventually ");
    steps(&workers[0], &volume);
    master.ok(&format!("kubectl create -f - <<END\n{class}END"));
    (master, workers)
}

#[test]
fn shared_claims_have_their_own_directories_and_outlive_a_dead_client() {
    let (master, workers) = gluster_site();
    // The master looks at one replica.
    let brick = format!("{}/bricks/gluster/kontiki", workers[0].var_lib().display());
    steps(&master, &format!("mistakes_in_classes 10.0.0.1; shared_claims replicated {brick} w1 w2"));
    workers[0].ok("pkill -KILL -f 'glusterfs .*globalmount'");
    steps(&master, &format!("after_a_dead_client {brick} w1"));
}

#[test]
fn postgresql_follows_its_claim_on_glusterfs() {
    let (master, workers) = gluster_site();
    // A file that is written while it is healed takes several rounds: 100 s on an idle machine.
    let healed =
        "PATIENCE=600 eventually eval \"! gluster volume heal kontiki info | grep -E 'Number of entries: [^0]'\"";
    follows_from_a_node_that_is_cut_off_and_from_one_without_power(&master, workers, healed);
}

#[test]
fn postgresql_follows_its_claim_on_cephfs() {
    let (master, workers) = site();
    steps(
        &master,
        &format!(
            r#". {}/tests/volumes/servers.sh; address=10.0.0.100
            mkdir /var/lib/srv /var/log/ceph; mount --bind /var/lib/srv /srv; start_ceph </dev/null >/var/log/ceph/start 2>&1
            kubectl create secret generic ceph --from-literal=key="$(ceph-authtool /srv/ceph/keyring --print-key)"
            create <<<"{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: replicated}}, provisioner: shared.kontiki.io,
              parameters: {{type: cephfs, servers: '$address:6789', secretName: ceph, secretNamespace: default}}}}""#,
            env!("CARGO_MANIFEST_DIR")
        ),
    );
    follows_from_a_node_that_is_cut_off_and_from_one_without_power(&master, workers, "true");
}

/// With the class `replicated`. `await_healing` runs on the node that has returned.
fn follows_from_a_node_that_is_cut_off_and_from_one_without_power(
    master: &Host,
    mut workers: Vec<Host>,
    await_healing: &str,
) {
    steps(master, "kubectl cordon w3; database replicated 'kontiki.io/fence: \"true\"'; insert w3");
    let holder = |workers: &[Host]| {
        let name = steps(master, "field pod/db-0 .spec.nodeName");
        workers.iter().position(|worker| worker.name == name).expect("a worker")
    };
    let fails_over = |name: &str, fault: &str| {
        let began = Instant::now();
        steps(master, &format!("eventually runs_elsewhere {name}"));
        let started = began.elapsed();
        steps(master, "eventually query 'select 1'");
        eprintln!(
            "{fault}: PostgreSQL runs elsewhere after {started:.1?}, and has recovered after {:.1?}",
            began.elapsed()
        );
    };

    let first = &workers[holder(&workers)];
    set_link(first, "nomaster");
    fails_over(first.name, "cut off");
    assert_eq!(
        first.ok("pgrep -l postgres || true; pgrep -af '(glusterfs|ceph-fuse) .*globalmoun[t]' || true"),
        "",
        "a second writer"
    );
    set_link(first, "master net0");
    steps(master, &format!("more_rows; kubectl wait --for=condition=Ready node/{} --timeout=2m", first.name));
    steps(first, await_healing);

    let second = workers.remove(holder(&workers));
    let name = second.name;
    cut_power(second);
    fails_over(name, "power lost");
    steps(master, "more_rows; committed >rows; none_is_lost rows");
}

#[test]
fn postgresql_comes_back_from_s3_after_its_node_is_destroyed() {
    close_network();
    let (m1, w1, w2) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11), Host::boot("w2", 0, 12));
    let safe = tempfile::tempdir().expect("a directory");
    let (s3, safe) = (S3::start(safe.path()), safe.path().display());
    let flags =
        format!("--disable-agent --backup-to 's3://backups/prod?endpoint={ENDPOINT}' --backup-credentials {safe}/s3");
    install(&[&m1, &w1, &w2], &flags, &IMAGES);
    steps(&m1, "kubectl cordon w2; database local; insert w2; kubectl uncordon w2");

    s3.change_bucket("DELETE");
    steps(&m1, "refused 'create the bucket' kontiki volume backup db; eventually told db 'create the bucket'");
    s3.change_bucket("PUT");
    steps(&m1, "kontiki volume backup db");
    // The server hangs during the second backup, and then the agent dies in the middle of it.
    s3.signal(Signal::SIGSTOP);
    steps(
        &m1,
        "kubectl annotate pvc db --overwrite backup.kontiki.io/request=1; eventually told db 'is not reachable'; more_rows",
    );
    s3.signal(Signal::SIGCONT);
    w1.ok("timeout 150 bash -c 'until pkill -STOP -f \"^[^ ]*restic .* backup \"; do :; done'");
    steps(&w1, &format!("kill_and_restart agent {}", w1.pid("agent")));
    steps(&m1, "more_rows; eventually eval 'kontiki volume backups db | grep -cv FAILING | grep 3'");
    steps(&w1, "eventually eval '! ls /var/lib/kontiki/agent/state/local-volumes/*.work'");

    steps(&m1, "committed >rows; kontiki volume backup db");
    cut_power(w1);
    steps(&m1, "refused 'node w1 is unreachable' kontiki volume backup db");
    steps(
        &m1,
        "kubectl delete node w1; eventually eval '(kontiki why pvc db || true) | grep \"kontiki volume restore\"'",
    );
    let restic = format!("restic -r s3:{ENDPOINT}/backups/prod/volumes/default/db");
    steps(
        &m1,
        &format!("export $(cat {safe}/s3) RESTIC_PASSWORD=$(kontiki volume password db); {restic} check --read-data"),
    );
    eprintln!(
        "{}",
        steps(&m1, "kubectl delete pod insert; kontiki volume restore --lost; none_is_lost rows; wc -l rows")
    );
}

#[test]
fn snapshots_are_reflinks_on_xfs_and_full_disks_and_interruptions_harm_no_volume() {
    const POOL: &str = "/var/lib/kontiki/agent/state/local-volumes";
    const BACKUP: &str = "apiGroup: backup.kontiki.io, kind: VolumeBackup";
    close_network();
    let (m1, w1) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11));
    m1.ok("mkdir /run/backups; mount -t tmpfs -o size=20M backups /run/backups");
    w1.ok(&format!(
        "truncate -s 800M /var/lib/disk; mkfs.xfs -q /var/lib/disk; mkdir -p {POOL}; mount -o loop /var/lib/disk {POOL}"
    ));
    install(&[&m1, &w1], "--disable-agent --backup-to /run/backups", &["busybox"]);
    let used_mib =
        || w1.ok(&format!("df -m --output=used {POOL} | tail -n 1")).trim().parse::<u64>().expect("a number");

    let empty = used_mib();
    steps(&m1, "large_volume; copy_of_large early 'apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot'; up early");
    // Two images of 94 MiB, and nothing for the snapshot.
    assert!(used_mib() < empty + 2 * 94 + 30, "{empty} MiB and then {}", used_mib());
    steps(&m1, "kubectl delete pod/early pvc/early volumesnapshot/large; eventually unlisted 'early|snapshot'");

    steps(&m1, "refused 'free space there' kontiki volume backup large; eventually told large 'free space there'");
    steps(&m1, "mount -o remount,size=200M /run/backups; is_intact large; kontiki volume backup large");

    w1.ok(&format!("fallocate -l $(($(df -B1 --output=avail {POOL} | tail -n 1) - (10 << 20))) {POOL}/filler"));
    steps(&m1, "refused 'free some space there' kontiki volume backup large");
    steps(&m1, "refused 'is unchanged' kontiki volume restore large; is_intact large");
    w1.ok(&format!("rm {POOL}/filler"));

    steps(&m1, &format!("copy_of_large late '{BACKUP}'"));
    w1.ok("timeout 150 bash -c 'until pkill -STOP -f \"^[^ ]*restic .* restore \"; do :; done'");
    steps(&m1, "has pvc/late .status.phase Pending");
    steps(&w1, &format!("kill_and_restart agent {}", w1.pid("agent")));
    steps(&m1, "up late; is_intact late; is_intact large");
    steps(&w1, &format!("eventually eval '! ls {POOL}/*.work'"));
}
