//! `kontiki upgrade` on real processes: forward and back under load, with bad packages, and with power lost at each step.

pub(crate) mod load;

use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{Said, run},
    offline::close_network,
};
use testing::eventually_blocking;

use self::load::{Traffic, Writers};
use crate::{
    hosts::Host,
    packages::{Packages, VERSION, assert_run, newer_version, restarts, role},
    program,
    traffic::await_output,
};

/// For a whole upgrade, or for the replacement of the ingress proxy's pods.
const LONG: Duration = Duration::from_secs(300);
pub(crate) const ALL: [&str; 5] = ["m1", "m2", "m3", "w1", "w2"];
const BUILD_DEB: &str = r"
install -D newer deb/usr/bin/kontiki
install -d deb/DEBIAN
printf 'Package: kontiki\nVersion: 9\nArchitecture: all\nMaintainer: test\nDescription: test\n' >deb/DEBIAN/control
dpkg-deb -Znone --build deb $OUT";
/// Passes for a Kontiki, and then does this instead of its work.
const IMPOSTOR: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
int main(int count, char **words) {
    if (strcmp(words[1], "describe-binary")) WORK;
    puts("{\"version\":\"9.0.0\",\"lowestFeatureLevel\":" LEVEL ",\"featureLevel\":9}");
}"#;

impl Packages {
    fn impostor(&self, name: &str, work: &str, lowest_level: u32) -> PathBuf {
        let source = IMPOSTOR.replace("WORK", work).replace("LEVEL", &format!("\"{lowest_level}\""));
        fs::write(self.0.path().join("impostor.c"), source).expect("a file");
        self.make(name, "cc -o $OUT impostor.c")
    }
}

#[track_caller]
fn assert_fails(said: &Said, why: &str) {
    assert!(!said.success && said.err.contains(why), "{why}:\n{}", said.all());
}

fn until_status(cluster: &Cluster, text: &str) {
    eventually_blocking(LONG, || {
        let said = cluster.kontiki_said("upgrade", &["--status"]);
        said.out.contains(text).then_some(()).ok_or_else(|| said.all())
    });
}

/// Waits until the ingress proxy has two pods, and both run this version.
pub(crate) fn until_proxies_run(cluster: &Cluster, version: &str) {
    let kubectl = cluster.kubectl("kubectl");
    eventually_blocking(LONG, || {
        let pods = kubectl.ok("-n kube-system get pods -l kontiki.io/proxy -o name");
        let ask = |pod| run(&mut kubectl.command(&format!("-n kube-system exec {pod} -- /kontiki --version"))).out;
        let versions: Vec<String> = pods.lines().map(ask).collect();
        (versions == vec![format!("kontiki {version}\n"); 2]).then_some(()).ok_or(format!("{versions:?}"))
    });
}

fn binaries(cluster: &Cluster, host: &str) -> usize {
    let entries = fs::read_dir(cluster.host_dir(host, role(host)).join("upgrade")).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name() != "state.json").count()
}

#[test]
fn forward_back_and_forward_again_under_load() {
    close_network();
    let (cluster, packages) = (Cluster::up(program(), &["--workers", "2"]), Packages::new());
    packages.newer();
    let (traffic, writers) = (Traffic::start(&cluster), Writers::start(&cluster));
    let (leader, pids) = (cluster.leader(), ALL.map(|host| cluster.pid(host, role(host))));

    let said = packages.upgrade(&cluster, &packages.make("k.deb", BUILD_DEB), &[]);
    assert!(said.success && said.out.contains("the trial ends at"));
    assert!(cluster.kontiki("status", &[]).contains("Upgrade: The cluster is upgraded."));
    assert_eq!(restarts(&said.out)[2..], [&leader, "w1", "w2"]);
    assert_run(&cluster, &ALL, &newer_version());
    until_proxies_run(&cluster, &newer_version());

    let output = cluster.kontiki("upgrade", &["--rollback"]);
    eprintln!("{output}");
    assert_run(&cluster, &ALL, VERSION);
    until_proxies_run(&cluster, VERSION);

    let tarball = packages.make("k.tar.gz", "install -D newer kontiki-9/kontiki; tar -c kontiki-9 | gzip -1 >$OUT");
    assert!(packages.upgrade(&cluster, &tarball, &["--trial", "2s"]).success);
    until_status(&cluster, "The upgrade is committed");
    assert_fails(&cluster.kontiki_said("upgrade", &["--rollback"]), "is committed");
    assert!(!cluster.kontiki("status", &[]).contains("Upgrade:"));
    eventually_blocking(TIMEOUT, || {
        let kept = ALL.map(|host| binaries(&cluster, host));
        (kept == [1; 5]).then_some(()).ok_or(format!("{kept:?} binaries are kept"))
    });
    until_proxies_run(&cluster, &newer_version());
    assert_eq!(ALL.map(|host| cluster.pid(host, role(host))), pids);
    traffic.was_undisturbed(&cluster);
    writers.lost_nothing(&cluster);

    cluster.reboot("m2");
    cluster.kontiki("status", &["--wait", "2m"]);
    assert_run(&cluster, &ALL, &newer_version());
}

#[test]
fn a_bad_package_changes_nothing_and_a_crashing_binary_is_given_up() {
    close_network();
    let (cluster, packages) = (Cluster::up(program(), &["--workers", "2"]), Packages::new());
    let (traffic, writers) = (Traffic::start(&cluster), Writers::start(&cluster));
    let crashes = packages.impostor("crashes", "abort()", 1);
    let foreign = packages.make("arm", r"cp crashes $OUT; printf '\267' | dd of=$OUT bs=1 seek=18 conv=notrunc");
    assert_fails(&packages.upgrade(&cluster, &crashes, &["--sha256", &"0".repeat(64)]), "copy it again");
    assert_fails(&packages.upgrade(&cluster, &foreign, &[]), "node w1 needs a package for amd64");
    assert_eq!(ALL.map(|host| binaries(&cluster, host)), [0; 5]);
    assert!(cluster.kontiki("upgrade", &["--status"]).contains("has not upgraded"));

    for (package, flags, why, restarted) in [
        (foreign, ["--skip", "w1,w2"], "this machine needs a package for amd64", 0),
        (packages.impostor("too-new", "abort()", 5), ["--trial", "1s"], "a version in between", 0),
        (packages.make("other", "cp /bin/false $OUT"), ["--trial", "1s"], "older than `kontiki upgrade`", 0),
        (crashes, ["--trial", "1s"], "SIGABRT", 1),
        (packages.impostor("hangs", "pause()", 1), ["--timeout", "5s"], "was not ready after 5 s", 1),
    ] {
        let said = packages.upgrade(&cluster, &package, &flags);
        assert_fails(&said, why);
        assert_eq!(restarts(&said.out).len(), restarted);
        cluster.kontiki("status", &["--wait", "2m"]);
        assert_run(&cluster, &ALL, VERSION);
    }

    // The masters take this one, and the first agent does not.
    let half = packages.make("half", "perl -0777 -pe 's/shared-machine/shared-mistake/g' $PROGRAM >$OUT");
    assert_fails(&packages.upgrade(&cluster, &half, &[]), "node w1: the new binary ended before it was ready");
    assert_fails(&cluster.kontiki_said("upgrade", &["--commit"]), "not every machine");
    await_output(&cluster.kubectl("kubectl"), "get clusterstatus cluster", "Stopped");
    assert!(cluster.kontiki_said("doctor", &[]).out.contains("FAILED   upgrade       the upgrade has stopped"));
    assert_eq!(restarts(&cluster.kontiki("upgrade", &["--rollback"])).len(), 3);
    traffic.was_undisturbed(&cluster);
    writers.lost_nothing(&cluster);
}

#[test]
fn it_goes_on_without_the_command_and_with_power_lost_at_each_step() {
    close_network();
    let (cluster, packages) = (Cluster::up(program(), &["--workers", "1"]), Packages::new());
    let (newer, writers, hosts) = (packages.newer(), Writers::start(&cluster), &ALL[..4]);
    let state = |host: &str| fs::read_to_string(cluster.host_dir(host, role(host)).join("upgrade/state.json"));
    let first_with = |hosts: &[&'static str], field: &str| {
        let has = |host: &&str| state(host).is_ok_and(|state| state.contains(&format!("\"{field}\": {{")));
        eventually_blocking(LONG, || hosts.iter().copied().find(has).ok_or(format!("none has a {field}")))
    };
    let begin = |command: &mut Command, text: &str| {
        let mut child = command.stdout(Stdio::null()).spawn().expect("it starts");
        until_status(&cluster, text);
        child.kill().and_then(|()| child.wait()).expect("it ends");
    };

    begin(&mut packages.command(&cluster, &newer, &[]), "The upgrade is in progress");
    // During the download, during a test run, and between two restarts.
    cluster.reboot(&cluster.leader());
    cluster.reboot(first_with(&ALL[..3], "candidate"));
    first_with(&ALL[..3], "former");
    cluster.reboot(&cluster.leader());
    cluster.reboot(first_with(&["w1"], "candidate"));
    until_status(&cluster, "The cluster is upgraded");
    assert_run(&cluster, hosts, &newer_version());

    hosts.iter().for_each(|host| cluster.power_off(host));
    hosts.iter().for_each(|host| cluster.power_on(host));
    cluster.kontiki("status", &["--wait", "2m"]);
    assert_run(&cluster, &ALL[..3], &newer_version());

    cluster.power_off("w1");
    begin(Command::new(program()).args(["upgrade", "--rollback", "--dir"]).arg(cluster.dir()), "restarting");
    cluster.reboot(&cluster.leader());
    until_status(&cluster, "The upgrade is rolled back");
    assert_run(&cluster, &ALL[..3], VERSION);
    cluster.power_on("w1");
    eventually_blocking(LONG, || {
        let has_returned = state("w1").is_ok_and(|state| state.contains("\"former\": null"));
        let version = cluster.kubectl("kubectl").ok("get node w1 -o jsonpath={.status.nodeInfo.kubeletVersion}");
        (has_returned && version.ends_with(VERSION)).then_some(()).ok_or(version)
    });
    writers.lost_nothing(&cluster);
}

#[test]
fn only_administrators_upgrade_a_node_may_refuse_and_an_installed_package_takes_over() {
    close_network();
    let (m1, w1, packages) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11), Packages::new());
    m1.ok("kontiki install server --init");
    let token = m1.ok("kontiki token create");
    w1.ok(&format!("kontiki install agent --disable-upgrade --join https://10.0.0.1:6443 --token {}", token.trim()));
    let newer = packages.newer().display().to_string();
    let runs = |host: &Host, service: &str| host.ok(&format!("/proc/{}/exe --version", host.pid(service)));

    m1.ok("kontiki kubeconfig --user ann --plain >ann; kubectl create clusterrolebinding ann --clusterrole=admin --user=ann");
    for action in [newer.as_str(), "--commit", "--rollback"] {
        assert_fails(&m1.run(&format!("kontiki upgrade --kubeconfig ann {action}")), "only administrators");
    }
    let put = format!("replace --raw /kontiki-binaries/v1/{} -f ann", "0".repeat(64));
    assert_fails(&m1.run(&format!("kubectl --kubeconfig ann {put}")), "only administrators");
    assert_fails(
        &m1.run("kubectl --kubeconfig ann create --raw /kontiki/v1/store/backup -f ann"),
        "only administrators",
    );
    assert_fails(&m1.run("kubectl --kubeconfig ann create --raw /kontiki/v1/upgrade/order -f ann"), "only a node");

    let output = m1.ok(&format!("kontiki upgrade {newer}; kontiki backup verify $PWD/kontiki-before-upgrade-*"));
    assert!(output.contains("node w1: left out by its --disable-upgrade"), "{output}");
    let [new, old] = [newer_version(), VERSION.to_owned()].map(|version| format!("kontiki {version}\n"));
    assert_eq!([runs(&m1, "server"), runs(&m1, "agent"), runs(&w1, "agent")], [&*new, &new, &old]);
    assert_eq!(m1.ok("kontiki --version"), old, "the installed binary is not touched");
    // It may have noted the cluster's feature level.
    assert_eq!(w1.ok("find /var/lib/kontiki/agent -path '*/upgrade/*' ! -name 'state.json*'"), "");

    let executable = || m1.ok(&format!("readlink /proc/{}/exe", m1.pid("server")));
    m1.ok("kontiki uninstall; kontiki install server");
    assert!(executable().starts_with("/var/lib/kontiki/server/upgrade/"), "{}", executable());
    m1.ok(&format!("kontiki uninstall; install {newer} /root/kontiki; /root/kontiki install server"));
    assert_eq!(executable(), "/root/kontiki\n");
    m1.ok("kontiki upgrade --rollback");
    assert_eq!([runs(&m1, "server"), runs(&m1, "agent")], [&*old, &old]);
}
