//! Snapshots restore into a new cluster, and invalid restores are rejected before any change.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::Command,
};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{Said, run, succeed},
    offline::close_network,
};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use testing::eventually_blocking;

use crate::{hosts::Host, program, volume_steps::steps};

/// Runs the program under test.
fn kontiki(arguments: &[&str]) -> Said {
    run(Command::new(program()).args(arguments))
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// What a careful administrator copies from a master, once.
fn copy_keys(cluster: &Cluster, to: &Path) -> PathBuf {
    let (from, keys) = (cluster.host_dir("m1", "server"), to.join("keys"));
    fs::create_dir(&keys).expect("a folder for the keys");
    for name in ["master.json", "master.key", "pki"] {
        succeed(Command::new("cp").arg("-a").arg(from.join(name)).arg(&keys));
    }
    keys
}

fn revision(cluster: &Cluster) -> u64 {
    let answer = cluster.etcdctl(&["get", "/mine/key", "-w", "json"]);
    let answer: serde_json::Value = serde_json::from_str(&answer).expect("JSON");
    answer["header"]["revision"].as_u64().expect("a revision")
}

/// Kills `kontiki up`, and any `ip` that it runs, once it has written this file.
fn kill_up_at(cluster: &Cluster, flags: &[&str], file: &str) {
    let mut up = Command::new(program());
    up.process_group(0);
    let mut up = up.args(["up", "--offline", "--dir"]).arg(cluster.dir()).args(flags).spawn().expect("it starts");
    eventually_blocking(TIMEOUT, || fs::metadata(cluster.dir().join(file)).map_err(|error| format!("{file}: {error}")));
    killpg(Pid::from_raw(up.id().try_into().expect("a process ID")), Signal::SIGKILL).expect("it is killed");
    up.wait().expect("it ends");
}

#[test]
fn a_backup_brings_everything_back_when_the_whole_cluster_is_gone() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("backup");
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create configmap greeting --from-literal=hello=world");
    kubectl.ok("create secret generic kept --from-literal=password=in-plain-sight");
    cluster.etcdctl(&["put", "/mine/key", "one"]);
    cluster.etcdctl(&["put", "/mine/key", "two"]);
    let before = revision(&cluster);
    let saved = kontiki(&["snapshot", "save", text(&file), "--dir", text(&cluster.dir())]);
    assert!(saved.success && saved.out.contains("whole and undamaged"), "{}", saved.all());
    assert!(!saved.out.contains("No quorum"), "{}", saved.out);
    cluster.etcdctl(&["put", "/late/key", "after the backup"]);
    let keys = copy_keys(&cluster, folder.path());
    let leaked = run(Command::new("grep").args(["-aE", "in-plain-sight|aW4tcGxhaW4tc2lnaHQ"]).arg(&file));
    assert!(!leaked.success, "a Secret is in the backup in the clear");
    cluster.kontiki("down", &[]);

    let verified = kontiki(&["snapshot", "verify", text(&file)]);
    assert!(verified.success && verified.out.contains("m1, m2, m3"), "{}", verified.all());
    let flags = ["--workers", "0", "--restore", text(&file), "--keys-from", text(&keys)];
    let restored = cluster;
    kill_up_at(&restored, &flags, "settings.json");
    kill_up_at(&restored, &flags, "hosts/m1/server.pid");
    let is_refused = |flags: &[&str]| restored.kontiki_said("up", flags).err.contains("there is a cluster in");
    assert!(is_refused(&[&flags[..], &["--take-over"]].concat()), "it is another restore");
    let no_location = restored.kontiki_said("up", &[&flags[..], &["--replace-nodes"]].concat());
    assert!(no_location.err.contains("--server-arg=--backup-to"), "{}", no_location.all());
    assert!(restored.kontiki("up", &flags).contains("volume restore --lost"));
    assert!(is_refused(&flags), "the restore has ended");
    let kubectl = restored.kubectl("kubectl");
    for (master, _) in restored.masters() {
        let kubectl = kubectl.against(&master);
        assert_eq!(kubectl.ok("get configmap greeting -o jsonpath={.data.hello}"), "world");
        assert_eq!(kubectl.ok("get secret kept -o jsonpath={.data.password}"), "aW4tcGxhaW4tc2lnaHQ=");
    }
    assert_eq!(restored.etcdctl(&["get", "/mine/key"]), "/mine/key\ntwo\n");
    assert_eq!(restored.etcdctl(&["get", "/late/key"]), "");
    assert!(revision(&restored) > before + 1_000_000_000 - 1, "revisions go on far above the old ones");
    // Whoever watched the old cluster learns that it must read again.
    for revision in [before, before + 1, before + 1000] {
        let watch = run(&mut restored.etcdctl_command(&["watch", "/mine/key", "--rev", &revision.to_string()]));
        assert!(watch.all().contains("required revision has been compacted"), "{}", watch.all());
    }
    kubectl.ok("create configmap after --from-literal=restore=works");
}

#[test]
fn the_key_of_a_local_cluster_is_saved_privately_and_opens_the_newest_backup_of_any_master() {
    let folder = tempfile::tempdir().expect("a folder");
    let (key, credentials) = (folder.path().join("recovery.key"), folder.path().join("s3"));
    crate::s3::write_private(&credentials, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n");
    let flag = format!("--server-arg=--backup-credentials={}", text(&credentials));
    let cluster = Cluster::up(program(), &["--workers", "0", "--server-arg=--backup-to=off", &flag]);
    // The commands read the masters' file of credentials, so they miss it before they send anything.
    fs::remove_file(&credentials).expect("it is removed");
    let said = kontiki(&["backup", "list", "s3://backups?endpoint=http://127.0.0.1:1", "--dir", text(&cluster.dir())]);
    assert!(!said.success && said.err.contains(text(&credentials)), "{}", said.all());

    let file = fs::File::create(&key).expect("a file");
    file.set_permissions(fs::Permissions::from_mode(0o644)).expect("the mode that a shell gives it");
    let status = Command::new(program()).args(["backup", "key", "--dir", text(&cluster.dir())]).stdout(file).status();
    assert!(status.expect("the program runs").success());
    assert_eq!(fs::metadata(&key).expect("the key").permissions().mode() & 0o777, 0o600);

    // Names have whole seconds, so another master's first backup can be as new as this one.
    eventually_blocking(TIMEOUT, || {
        let saved = kontiki(&["backup", "save", "--dir", text(&cluster.host_dir("m2", "server"))]);
        assert!(saved.success, "{}", saved.all());
        let listed = kontiki(&["backup", "list", "--dir", text(&cluster.dir())]);
        listed.out.contains("-m2.tar.age").then_some(()).ok_or_else(|| listed.all())
    });
    let verified = kontiki(&["backup", "verify", "--dir", text(&cluster.dir()), "--recovery-key", text(&key)]);
    assert!(verified.success && verified.out.contains("whole and undamaged"), "{}", verified.all());
}

#[test]
fn keys_that_were_saved_once_restore_again_and_again_and_no_revision_comes_twice() {
    let folder = tempfile::tempdir().expect("a folder");
    let alone = ["--workers", "0", "--masters", "1"];
    let mut cluster = Cluster::up(program(), &alone);
    let keys = copy_keys(&cluster, folder.path());
    let (first, second) = (folder.path().join("first"), folder.path().join("second"));
    // The last time it is the older backup again.
    for (saved, restored) in [(&first, &first), (&second, &second), (&folder.path().join("third"), &first)] {
        let mut published =
            cluster.kubectl("kubectl").command("get configmap kube-root-ca.crt --namespace kube-system");
        eventually_blocking(TIMEOUT, || run(&mut published).success.then_some(()).ok_or("no authority is published"));
        let said = kontiki(&["snapshot", "save", text(saved), "--dir", text(&cluster.dir())]);
        assert!(said.success, "{}", said.all());
        cluster.etcdctl(&["put", "/mine/key", "after the backup"]);
        let seen = revision(&cluster);
        drop(cluster);
        cluster =
            Cluster::up(program(), &[&alone[..], &["--restore", text(restored), "--keys-from", text(&keys)]].concat());
        let watch = run(&mut cluster.etcdctl_command(&["watch", "/mine/key", "--rev", &(seen + 1).to_string()]));
        assert!(watch.all().contains("required revision has been compacted"), "{}", watch.all());
    }
}

#[test]
fn what_cannot_be_restored_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().expect("a folder");
    let (file, dir) = (folder.path().join("backup"), folder.path().join("new"));
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "1"]);
    let other = Cluster::up(program(), &["--workers", "0", "--masters", "1"]);
    // The key that encrypts Secrets is there with the first one.
    cluster.kubectl("kubectl").ok("create secret generic kept --from-literal=password=in-plain-sight");
    let saved = kontiki(&["snapshot", "save", text(&file), "--dir", text(&cluster.dir())]);
    assert!(saved.success, "{}", saved.all());
    let again = kontiki(&["snapshot", "save", text(&file), "--dir", text(&cluster.dir())]);
    assert!(!again.success && again.err.contains("exists: name another file"), "{}", again.all());
    let keys = copy_keys(&cluster, folder.path());
    let restore = |file: &Path, keys: &Path, dir: &Path| {
        let flags = ["--name", "m1", "--advertise-address", "10.0.0.1"];
        let arguments = ["snapshot", "restore", text(file), "--keys-from", text(keys), "--dir", text(dir)];
        kontiki(&[&arguments[..], &flags[..]].concat())
    };
    let refused = |said: Said, why: &str| assert!(!said.success && said.err.contains(why), "{why}: {}", said.all());

    // One that fails on its way can be done again in the same directory.
    let second = folder.path().join("second");
    let flags = ["--name", "m1", "--advertise-address", "10.0.0.1", "--skip-revisions", "9223372036854775807"];
    let arguments = ["snapshot", "restore", text(&file), "--keys-from", text(&keys), "--dir", text(&second)];
    refused(kontiki(&[&arguments[..], &flags[..]].concat()), "cannot be skipped");
    let repeated = restore(&file, &keys, &second);
    assert!(repeated.success, "{}", repeated.all());

    refused(restore(&file, &other.host_dir("m1", "server"), &dir), "the backup is of cluster");
    refused(restore(&file, folder.path(), &dir), "a restore needs the cluster's keys");
    refused(restore(&file, &keys, &cluster.host_dir("m1", "server")), "is in use");
    let mut bytes = fs::read(&file).expect("the backup");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let damaged = folder.path().join("damaged");
    fs::write(&damaged, &bytes).expect("a damaged copy");
    refused(restore(&damaged, &keys, &dir), "damaged data");
    refused(kontiki(&["snapshot", "verify", text(&damaged)]), "damaged data");
    fs::write(&damaged, &bytes[..middle]).expect("half a copy");
    refused(kontiki(&["snapshot", "verify", text(&damaged)]), "damaged data");
    fs::write(keys.join("master.key"), [7; 32]).expect("another master key");
    refused(restore(&file, &keys, &dir), "does not open");
    fs::remove_file(keys.join("master.key")).expect("the key is removed");
    refused(restore(&file, &keys, &dir), "master.key");
    assert!(!dir.exists(), "nothing was written");
    drop(other);
    // Without any quorum, and with nobody at all.
    cluster.signal("m1", "server", nix::sys::signal::Signal::SIGKILL);
    let nobody = kontiki(&["snapshot", "save", text(&dir), "--dir", text(&cluster.dir())]);
    refused(nobody, "no master gave a snapshot");
}

#[test]
fn a_master_saves_backups_by_itself_and_keeps_the_newest() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "1"]);
    cluster.signal("m1", "server", nix::sys::signal::Signal::SIGTERM);
    let folder = tempfile::tempdir().expect("a folder");
    let backups = folder.path().join("backups");
    let gone = || cluster.kontiki_said("status", &[]).out.contains("silent");
    eventually_blocking(TIMEOUT, || if gone() { Ok(()) } else { Err("it stops") });
    let flags = ["--snapshot-every", "10s", "--snapshot-keep", "2", "--snapshot-dir", text(&backups)];
    let _server = cluster.start_server("m1", &flags);
    let saved = || -> Vec<PathBuf> {
        let entries = fs::read_dir(&backups).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|e| e == "snapshot")).collect()
    };
    eventually_blocking(TIMEOUT, || if saved().len() == 1 { Ok(()) } else { Err(format!("{:?}", saved())) });
    let first = saved().remove(0);
    eventually_blocking(TIMEOUT, || {
        let now = saved();
        if now.len() == 2 && !now.contains(&first) { Ok(()) } else { Err(format!("{now:?}")) }
    });
    for file in saved() {
        let verified = kontiki(&["snapshot", "verify", text(&file)]);
        assert!(verified.success, "{}", verified.all());
    }
}

#[test]
fn the_store_shows_every_member() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "2"]);
    let table = kontiki(&["store", "status", "--dir", text(&cluster.dir())]);
    assert!(table.success, "{}", table.all());
    let lines: Vec<&str> = table.out.lines().collect();
    assert!(lines[0].starts_with("ID "), "{}", table.out);
    assert_eq!(lines.iter().filter(|line| line.contains(" leader ")).count(), 1, "{}", table.out);
    assert_eq!(lines.iter().filter(|line| line.contains(" follower ")).count(), 1, "{}", table.out);
    assert_eq!(lines.iter().filter(|line| line.contains(" ms ") && line.ends_with("none")).count(), 2, "{}", table.out);
    let nobody = kontiki(&["store", "status", "--dir", "/nowhere"]);
    assert!(!nobody.success && nobody.err.contains("no cluster and no master in /nowhere"), "{}", nobody.all());
}

/// The backup of a cluster that was discarded would make every later restore from that location ambiguous.
#[test]
fn an_installation_that_is_undone_has_uploaded_no_backup() {
    close_network();
    let m1 = Host::boot("m1", 0, 1);
    steps(
        &m1,
        "mkdir share
        refused 'add --export-key FILE' kontiki install server --init --backup-to /root/share
        kontiki install server --init --backup-to /root/share --export-key key >printed 2>&1 &
        until [ -e /run/kontiki/server.pid ]; do kill -0 $!; done
        kill -STOP $!
        eventually eval 'ls /var/lib/kontiki/server/backups/*.tar.age'
        kill -TERM $! && kill -CONT $!
        if wait $!; then false; fi
        grep interrupted printed
        same \"$(find share -type f)\" ''

        kontiki install server --init --backup-to /root/share --export-key key
        same \"$(stat -c %a key)\" 600
        eventually kontiki backup verify /root/share --recovery-key key
        kontiki install server --backup-to /root/share",
    );
}
