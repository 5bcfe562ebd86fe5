//! A master's directory and the backups that a released program wrote (testing/fixtures) serve the same cluster.

use std::{
    fs,
    path::Path,
    process::{Child, Command},
};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{run, succeed},
    offline::close_network,
};
use jiff::{SignedDuration, Timestamp};
use testing::{eventually_blocking, fixtures::Release};

use crate::{
    hosts::Host,
    program,
    volume_steps::{add_images, steps},
};

/// The address in the fixture's certificates.
const ADDRESS: &str = "192.0.2.1";
/// The age of the fixture on the master's clock, at least.
const AGE: SignedDuration = SignedDuration::from_hours(5 * 366 * 24);

struct Master(Child);

impl Drop for Master {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn the_released_master_directory_and_backup_keep_secrets_and_tokens_after_five_years() {
    close_network();
    succeed(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"]));
    for release in Release::ALL {
        assert_opens(*release);
    }
}

#[test]
fn the_released_encrypted_backup_gives_back_the_cluster_and_its_volumes() {
    close_network();
    for (release, number) in Release::WITH_NUMBERED_FORMATS.iter().zip(1..) {
        let host = Host::boot(format!("m{number}").leak(), 0, number);
        add_images(&host, &["busybox"]);
        host.ok(&format!(
            "cd '{}'; mkdir /var/lib/safe; tar -xf volumes.tar.xz -C /var/lib/safe
            kontiki install server --restore backup.tar.age --recovery-key recovery.key --backup-to /var/lib/safe",
            release.dir().display()
        ));
        steps(&host, "restore_the_fixture; has secret/kept .data.password aW4tcGxhaW4tc2lnaHQ=");
    }
}

fn assert_opens(release: Release) {
    eprintln!("{release:?}");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    release.unpack_master(dir);
    let created: Timestamp = fs::read_to_string(dir.join("created")).expect("a file").parse().expect("a time");
    let ahead = (created + AGE).duration_since(Timestamp::now()).max(SignedDuration::ZERO);
    fs::write(dir.join("clock"), ahead.as_millis().to_string()).expect("the clock's file");
    let released_ca = dir.join("ca.crt");
    fs::copy(dir.join("master/pki/cluster-ca.crt"), &released_ca).expect("a copy");

    let mut restore = Command::new(program());
    restore.current_dir(dir).args(["snapshot", "restore", "backup", "--keys-from", "master", "--dir", "restored"]);
    succeed(restore.args(["--name", "m1", "--advertise-address", ADDRESS]));
    for master in ["master", "restored"] {
        assert_serves(dir, master);
    }
}

fn assert_serves(dir: &Path, master: &str) {
    let mut server = Command::new(program());
    server.current_dir(dir).args(["server", "--dir", master, "--clock-ahead", "clock"]);
    let log = dir.join("server.log");
    let _server = Master(server.stderr(fs::File::create(&log).expect("a log file")).spawn().expect("it starts"));
    let kubectl = |credentials: &str, words: &str| {
        let mut kubectl = Command::new("kubectl");
        kubectl.current_dir(dir).env("HOME", dir).env_remove("KUBECONFIG").env("NO_PROXY", ADDRESS);
        kubectl.args([&format!("--server=https://{ADDRESS}:6443"), "--certificate-authority=ca.crt"]);
        run(kubectl.args(credentials.split(' ')).args(words.split(' ')))
    };
    let admin = format!("--client-certificate={master}/pki/admin.crt --client-key={master}/pki/admin.key");
    let password =
        eventually_blocking(TIMEOUT, || match kubectl(&admin, "get secret kept -o jsonpath={.data.password}") {
            said if said.success => Ok(said.out),
            said => Err(format!("{}\n{}", said.all(), fs::read_to_string(&log).unwrap_or_default())),
        });
    assert_eq!(password, "aW4tcGxhaW4tc2lnaHQ=");
    assert_eq!(kubectl(&admin, "get configmap greeting -o jsonpath={.data.hello}").out, "world");

    let robot = format!("--token={}", fs::read_to_string(dir.join("token")).expect("the token"));
    let refused = kubectl(&robot, "get secret kept").err;
    assert!(refused.contains("User \"system:serviceaccount:default:robot\" cannot get"), "{refused}");

    // Every stored object can be decoded, and new ones can be written.
    let kinds = kubectl(&admin, "api-resources --verbs=list -o name").out;
    let listed = kubectl(&admin, &format!("get {} --all-namespaces -o name", kinds.trim().replace('\n', ",")));
    assert!(listed.success && listed.out.lines().count() > 200, "{}", listed.all());
    let created = kubectl(&admin, "create secret generic new --from-literal=password=later");
    assert!(created.success, "{}", created.all());
}
