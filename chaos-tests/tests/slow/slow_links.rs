//! Volumes go to SeaweedFS and back over slow links that break, while the agent and the leader are killed.

use std::{process::Command, time::Duration};

use chaos_tests::{command::succeed, offline::close_network};
use testing::eventually_blocking;

use crate::{
    hosts::Host,
    s3::{ENDPOINT, S3},
    volume_steps::{add_images, steps},
};

const MIB: u64 = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(900);
const OUTAGE: Duration = Duration::from_secs(60);
/// These count the bytes that pass between the masters and the bucket.
const COUNTERS: &str = "table ip bucket {
    counter up {}
    counter down {}
    chain input { type filter hook input priority 0; iifname net0 tcp dport 8333 counter name up; }
    chain output { type filter hook output priority 0; oifname net0 tcp sport 8333 counter name down; }
    chain outage { type filter hook input priority -1; }
}";

fn shell(script: &str) -> String {
    succeed(Command::new("bash").arg("-ec").arg(script))
}

fn moved(direction: &str) -> u64 {
    let said = shell(&format!("nft list counter ip bucket {direction}"));
    said.split_whitespace().skip_while(|word| *word != "bytes").nth(1).and_then(|it| it.parse().ok()).expect("a number")
}

/// Three masters without pods, and a worker with the pod `large`, whose volume holds data that does not compress.
struct Site {
    masters: [Host; 3],
    worker: Host,
    _s3: S3,
    _safe: tempfile::TempDir,
}

impl Site {
    fn with(mebibytes: u64) -> Self {
        close_network();
        let masters = [("m1", 1), ("m2", 2), ("m3", 3)].map(|(name, number)| Host::boot(name, 0, number));
        let (worker, safe) = (Host::boot("w1", 0, 11), tempfile::tempdir().expect("a directory"));
        let s3 = S3::start(safe.path());
        let bucket =
            format!("'s3://backups/prod?endpoint={ENDPOINT}' --backup-credentials {}/s3", safe.path().display());
        let server = |line: &str| format!("unset KONTIKI_CGROUP_ROOT; {line} --disable-agent");
        let printed = masters[0].ok(&server(&format!(
            "kontiki install server --init --export-key /root/key --backup-every off --backup-to {bucket}"
        )));
        let join =
            |role: &str| printed.lines().find(|line| line.contains(&format!("install {role} --join"))).expect("a line");
        masters[1..].iter().for_each(|master| drop(master.ok(&server(join("server")))));
        add_images(&worker, &["busybox"]);
        worker.ok(join("agent"));
        steps(
            &masters[0],
            &format!(
                "eventually kubectl get serviceaccount/default storageclass/local; wrapping_class; SIZE=1Gi claim large wrapped; pod large large
                up large; inside large 'cd /v && head -c {mebibytes}m /dev/urandom >file && sha256sum file >sum && sync'"
            ),
        );
        shell(&format!("nft -f - <<<'{COUNTERS}'"));
        Self { masters, worker, _s3: s3, _safe: safe }
    }

    fn ask_for_backup(&self) {
        steps(
            &self.masters[0],
            "create <<<'{apiVersion: kontiki.io/v1, kind: VolumeBackup, metadata: {name: large}, spec: {claimName: large}}'",
        );
    }

    fn await_backup(&self) {
        steps(
            &self.masters[0],
            "PATIENCE=900 POLL=2 eventually has volumebackup/large '.status.conditions[0].reason' Saved",
        );
    }

    fn ask_for_copy(&self) {
        let source = "dataSourceRef: {apiGroup: kontiki.io, kind: VolumeBackup, name: large}";
        steps(&self.masters[0], &format!("SIZE=1Gi claim copy wrapped '{source}'; pod copy copy"));
    }

    fn await_copy(&self) {
        steps(&self.masters[0], "PATIENCE=900 POLL=2 up copy; is_intact copy");
    }

    /// Causes an outage, the agent's death and the leader's, after each quarter of a transfer.
    fn disturb(&self, direction: &str, bytes: u64) {
        let await_quarters = |count: u64| {
            let is_reached =
                || Some(moved(direction)).filter(|moved| *moved > bytes * count / 4).ok_or("the transfer is stuck");
            eventually_blocking(PATIENCE, is_reached);
        };
        await_quarters(1);
        shell("nft add rule ip bucket outage iifname net0 tcp dport 8333 drop");
        #[allow(clippy::disallowed_methods, reason = "the fault has this length")]
        std::thread::sleep(OUTAGE);
        shell("nft flush chain ip bucket outage");
        await_quarters(2);
        steps(&self.worker, &format!("kill_and_restart agent {}", self.worker.pid("agent")));
        await_quarters(3);
        let name = steps(&self.masters[0], "kontiki status | awk '$1 ~ /^m[0-9]$/ && / leader / { print $1 }'");
        let leader = self.masters.iter().find(|master| master.name == name.trim()).expect("a leader");
        steps(leader, &format!("unset KONTIKI_CGROUP_ROOT; kill_and_restart server {}", leader.pid("server")));
    }
}

/// A command that limits what a device sends to a TCP port, or from it.
fn limit(device: &str, side: &str, port: u16, rate: &str) -> String {
    format!(
        "tc qdisc add dev {device} root handle 1: htb; tc class add dev {device} parent 1: classid 1:1 htb rate {rate}
        tc qdisc add dev {device} parent 1:1 tbf rate {rate} burst 32k latency 200ms
        tc filter add dev {device} parent 1: protocol ip u32 match ip {side} {port} 0xffff flowid 1:1"
    )
}

#[test]
fn a_large_volume_moves_little_twice_at_10_mbit_despite_an_outage_and_two_deaths() {
    const MEBIBYTES: u64 = 500;
    let site = Site::with(MEBIBYTES);
    shell(&limit("net0", "sport", 8333, "10mbit"));
    site.masters.iter().for_each(|master| drop(master.ok(&limit("eth0", "dport", 8333, "10mbit"))));
    site.ask_for_backup();
    site.disturb("up", MEBIBYTES * MIB);
    site.await_backup();
    site.ask_for_copy();
    site.disturb("down", MEBIBYTES * MIB);
    site.await_copy();
    let ratios = ["up", "down"].map(|direction| moved(direction) as f64 / (MEBIBYTES * MIB) as f64);
    eprintln!("up and down, the link has carried {ratios:.2?} times the data");
    assert!(ratios.iter().all(|ratio| *ratio <= 1.2), "{ratios:?}");
}

#[test]
fn a_node_behind_1_mbit_stays_ready_while_its_volume_goes_out_and_back() {
    const MEBIBYTES: u64 = 20;
    let site = Site::with(MEBIBYTES);
    let slow = |device: &str| format!("tc qdisc add dev {device} root tbf rate 1mbit burst 16k latency 200ms");
    shell(&slow("to-w1"));
    site.worker.ok(&slow("eth0"));
    site.ask_for_backup();
    site.await_backup();
    site.ask_for_copy();
    site.await_copy();
    steps(&site.masters[0], "! told w1 NodeNotReady");
    assert!(moved("up") < MEBIBYTES * MIB * 6 / 5 && moved("down") < MEBIBYTES * MIB * 6 / 5);
}
