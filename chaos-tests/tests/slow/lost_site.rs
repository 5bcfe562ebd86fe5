//! Every master's disk is destroyed, and one command rebuilds the cluster from a real S3 server and the recovery key.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use chaos_tests::{Cluster, command::succeed, offline::close_network};
use testing::eventually_blocking;

use crate::{
    hosts::Host,
    program,
    s3::{ENDPOINT, S3, write_private},
    volume_steps::{add_images, steps},
};

const PATIENCE: Duration = Duration::from_secs(180);
const OBJECTS: &str = "kubectl get secret/kept deployment/web service/web configmap -o \
    'jsonpath={range .items[*]}{.metadata.uid} {.data} {.binaryData} {.spec}{end}' | sha256sum";
const CONTAINERS: &str =
    "kubectl get pods -l app=web -o 'jsonpath={.items[*].status.containerStatuses[*].containerID}'";

fn fixture() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/fixtures/format-4")
}

#[track_caller]
fn until(host: &Host, script: &str) {
    eventually_blocking(PATIENCE, || {
        Some(host.run(script)).filter(|said| !said.success).map_or(Ok(()), |it| Err(it.all()))
    });
}

#[test]
fn a_lost_site_is_rebuilt_from_s3_and_the_recovery_key() {
    close_network();
    let masters = [("m1", 1), ("m2", 2), ("m3", 3)].map(|(name, number)| Host::boot(name, 0, number));
    let workers = [("w1", 11), ("w2", 12)].map(|(name, number)| Host::boot(name, 0, number));
    let safe = tempfile::tempdir().expect("a directory");
    let _s3 = S3::start(safe.path());
    write_private(&safe.path().join("wrong"), "AWS_ACCESS_KEY_ID=test-key\nAWS_SECRET_ACCESS_KEY=wrong\n");
    let (url, safe) = (format!("'s3://backups/prod?endpoint={ENDPOINT}'"), safe.path().display().to_string());
    let m1 = &masters[0];
    workers.iter().for_each(|worker| add_images(worker, &["busybox"]));
    build(&masters, &workers, &url, &safe);
    steps(
        m1,
        "counter db local; inside db-0 'touch /v/calm'; kontiki volume backup db; inside db-0 'echo newer >/v/note'",
    );
    let (objects, containers) = (m1.ok(OBJECTS), m1.ok(CONTAINERS));
    m1.ok(&format!("kontiki backup key > {safe}/key; kontiki backup save; kontiki backup save; kontiki backup save"));
    until(
        m1,
        "kontiki status | grep 'Last good backup: .* old, in s3://backups/prod'; ! kontiki status | grep -i 'backup.*: on '",
    );
    let listed = m1.ok("kontiki backup list");
    assert_eq!(listed.matches(".tar.age").count(), 2, "{listed}");
    let bytes: u64 = listed.split_whitespace().last().and_then(|it| it.parse().ok()).expect("a size");
    assert!(bytes > 8 << 20, "it must need a multipart upload: {listed}");
    drop(masters);

    // No worker knows this address.
    let new = Host::boot("new1", 0, 31);
    let restore =
        format!("kontiki install server --restore {url} --recovery-key {safe}/key --backup-credentials {safe}/s3");
    mistakes_change_nothing(&new, &restore, &safe);
    let started = Instant::now();
    let actual = format!("https://s3.example.com {ENDPOINT} recovery.key {safe}/key /etc/kontiki/s3 {safe}/s3");
    let recipe = "run_page how-to/back-up-and-restore '--replace-nodes 3'";
    let printed = steps(&new, &format!("{recipe} {actual}"));
    let served = started.elapsed();
    assert_eq!(new.ok(OBJECTS), objects);
    // A Node's status is the backup's at first. Only a worker that is back registers a new pod.
    for worker in &workers {
        let placed = format!(r#"'{{"spec": {{"nodeName": "{}"}}}}'"#, worker.name);
        new.ok(&format!("kubectl run on-{} --image=kontiki.io/demo:1 --overrides={placed}", worker.name));
    }
    new.ok("kubectl wait --for=condition=Ready pod/on-w1 pod/on-w2 --timeout=2m");
    eprintln!(
        "{printed}\n{bytes} bytes, with 45 s for --replace-nodes: served after {served:.1?}, new pods on old workers after {:.1?}",
        started.elapsed()
    );
    assert_eq!(new.ok(CONTAINERS), containers, "no pod was restarted");
    assert_eq!(new.ok("kubectl get nodes,volumerestores -o name"), "node/new1\nnode/w1\nnode/w2\n");
    steps(&new, "prints db-0 'cat /v/note' newer");
    new.ok("kubectl --tls-server-name api.example.com get --raw /readyz");

    // The new cluster grows, and backs up to the same place without deleting what it came from.
    let second = Host::boot("new2", 0, 32);
    let line = printed.lines().find(|line| line.contains("install server --join")).expect("a join line");
    second.ok(line);
    second.ok("kontiki backup save; kontiki backup save; kontiki backup save");
    assert_eq!(second.ok("kontiki backup list").matches(".tar.age").count(), 4);
    assert!(second.ok(&format!("kontiki backup verify --recovery-key {safe}/key")).contains("written by new2"));

    second.ok("kontiki volume backup db; kontiki backup save");
    drop((new, second, workers));
    every_machine_is_replaced(&format!("{restore} --take-over --replace-nodes 2"));
}

/// The first machine's command is killed while it waits for the second, which takes the name of a lost one.
fn every_machine_is_replaced(restore: &str) {
    let (first, second) = (Host::boot("new3", 0, 33), Host::boot("new4", 0, 34));
    for host in [&first, &second] {
        add_images(host, &["busybox"]);
    }
    let kill = "PATIENCE=300 eventually grep '1 of 2 nodes are Ready' printed; kill -KILL $!; wait; cat printed";
    let printed = steps(&first, &format!("{restore} >printed 2>&1 &\n{kill}"));
    assert_eq!(first.ok("kubectl get nodes,volumerestores -o name"), "node/new3\n");
    let line = printed.lines().find(|line| line.contains("install agent --join")).expect("a join line");
    second.ok(&format!("{line} --name w1"));
    assert!(!first.run("kubectl exec db-0 -- true").success, "it runs without its data");
    let printed = first.ok(restore);
    assert!(!printed.contains("nodes that have survived"), "{printed}");
    steps(&first, "eventually prints db-0 'cat /v/note' newer");
}

#[test]
fn a_local_cluster_returns_with_its_volumes() {
    close_network();
    let (cluster, safe) = (Cluster::up(program(), &["--machines", "1"]), tempfile::tempdir().expect("a directory"));
    let script = r#". tests/volumes/steps.sh
        kontiki() { "$KONTIKI" "$@"; }
        export KUBECONFIG=$KONTIKI_DIR/kubeconfig KONTIKI_SERVER_DIR=$KONTIKI_DIR KONTIKI_OFFLINE=true
        add_image() { install -D ../target/tools/images/busybox.tar $KONTIKI_DIR/images/busybox.tar; }
        add_image; kontiki up --server-arg=--backup-to=$SAFE
        counter db local; inside db-0 'echo kept >/v/calm'
        kontiki volume backup db; kontiki backup key >$SAFE/key; kontiki backup save; kontiki down
        add_image; kontiki up --machines 1 --server-arg=--backup-to=$SAFE --replace-nodes \
            --restore $(ls $SAFE/*.tar.age | tail -n 1) --keys-from $SAFE/key
        eventually prints db-0 'cat /v/calm' kept"#;
    let mut bash = Command::new("bash");
    bash.current_dir(env!("CARGO_MANIFEST_DIR")).env("KONTIKI", program()).env("KONTIKI_DIR", cluster.dir());
    succeed(bash.env("SAFE", safe.path()).args(["-c", script]));
}

/// Three masters, two workers with pods, a Secret, and 10 MB that do not compress.
fn build(masters: &[Host], workers: &[Host], url: &str, safe: &str) {
    let m1 = &masters[0];
    let flags = "--tls-san api.example.com --backup-keep 2 --backup-keep-daily 0 --export-key /root/exported.key";
    let init = format!("kontiki install server --init {flags} --backup-to {url} --backup-credentials {safe}/s3");
    let said = m1.run(&init.replace(&format!("{safe}/s3"), &format!("{safe}/wrong")));
    assert!(!said.success && said.err.contains("correct the access key") && m1.files().is_empty(), "{}", said.all());
    let printed = m1.ok(&init);
    let line = |command: &str| printed.lines().find(|line| line.contains(command)).expect("a join line");
    for master in &masters[1..] {
        master.ok(line("install server --join"));
    }
    for worker in workers {
        worker.ok(line("install agent --join"));
    }
    m1.ok("kubectl cordon m1 m2 m3
        kubectl create secret generic kept --from-literal=password=in-plain-sight
        kubectl create deployment web --image=kontiki.io/demo:1 --replicas=2
        kubectl expose deployment web --port=80 --target-port=8080
        for n in $(seq 14); do head -c 700000 /dev/urandom > blob; kubectl create configmap blob-$n --from-file=blob; done
        kubectl rollout status deployment/web --timeout=2m");
}

fn mistakes_change_nothing(host: &Host, restore: &str, safe: &str) {
    let before = host.state();
    succeed(Command::new("cp").arg(fixture().join("recovery.key")).arg(format!("{safe}/other")));
    for (line, fix) in [
        (restore.replace("/key ", "/other "), "encrypted to another key"),
        (restore.replace(&format!("{safe}/s3"), &format!("{safe}/wrong")), "correct the access key"),
        (restore.replace("s3://backups", "s3://missing"), "create the bucket"),
        (restore.replace("/prod", "/test"), "there is no backup"),
        (restore.replace(":8333", ":8334"), "is not reachable"),
        (format!("{restore} --name w1"), "give another --name"),
        (format!("{restore} --advertise-address 10.0.9.9"), "ip address"),
    ] {
        let said = host.run(&line);
        assert!(!said.success && said.err.contains(fix), "{line}:\n{}", said.all());
        assert_eq!((host.files(), host.state()), (String::new(), before.clone()), "after {line}");
    }
}

#[test]
fn a_surviving_worker_becomes_the_master_with_the_operators_own_key() {
    /// The public half of the fixture's key.
    const RECIPIENT: &str = "age1u6dp3ja9h9tcs9r8j0754qqcw6pxrzhxd2gk5sdx2crm59utrcssc70utd";
    close_network();
    let (m1, w1, safe) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11), tempfile::tempdir().expect("a directory"));
    let (key, safe) = (fixture().join("recovery.key").display().to_string(), safe.path().display());
    let printed = m1.ok("unset KONTIKI_CGROUP_ROOT; kontiki install server --init --disable-agent");
    w1.ok(printed.lines().find(|line| line.contains("install agent --join")).expect("a join line"));
    m1.ok(
        "kubectl create deployment web --image=kontiki.io/demo:1; kubectl rollout status deployment/web --timeout=2m",
    );
    let containers = m1.ok(CONTAINERS);
    // The local backup of the first start is new enough, but has the former key and settings.
    m1.ok(&format!(
        "unset KONTIKI_CGROUP_ROOT; kontiki install server --backup-to {safe} --backup-recipient {RECIPIENT}"
    ));
    until(&m1, &format!("kontiki backup verify --recovery-key {key} | grep backup-to"));
    assert!(m1.run("kontiki backup key").err.contains("encrypts to --backup-recipient"));
    drop(m1);

    w1.ok(&format!("kontiki install server --restore {safe} --recovery-key {key} --take-over"));
    w1.ok("kubectl run new --image=kontiki.io/demo:1; kubectl wait --for=condition=Ready pod/new --timeout=2m");
    assert_eq!(w1.ok(CONTAINERS), containers, "no pod was restarted");
    until(&w1, &format!("kontiki backup verify --recovery-key {key} | grep 'written by w1'"));
}
