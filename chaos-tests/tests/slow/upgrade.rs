//! Rolling upgrades by hand from the previous release, under writes: with the leader first, with the leader last, and as the
//! how-to says.

mod command;
mod stored_data;

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
    offline::close_network,
};
use kontiki_chaos::{Place, Writer};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::{
    program,
    released::{released, restored_cluster},
    traffic::await_output,
};

/// Acknowledged writes that show that a writer makes progress.
const WRITES: usize = 20;
const MASTERS: [&str; 3] = ["m1", "m2", "m3"];

#[test]
fn an_upgrade_from_the_release_with_the_leader_first() {
    let upgrade = Upgrade::begin();
    upgrade.lead("m1");
    upgrade.restart("m1", "server", program());
    upgrade.exercise_mixed_versions("m1", "m2");
    for master in ["m2", "m3"] {
        upgrade.lead(master);
        upgrade.restart(master, "server", program());
    }
    upgrade.finish();
}

#[test]
fn an_upgrade_from_the_release_with_the_leader_last() {
    let upgrade = Upgrade::begin();
    for master in ["m3", "m2"] {
        upgrade.lead("m1");
        upgrade.restart(master, "server", program());
    }
    upgrade.exercise_mixed_versions("m1", "m2");
    upgrade.lead("m1");
    upgrade.restart("m1", "server", program());
    upgrade.finish();
}

/// These hosts have neither apt nor systemd, so the test does their part; `tools/systemd-test` runs the same lines with both.
#[test]
fn an_upgrade_by_the_commands_of_the_how_to() {
    let page = include_str!("../../../docs/how-to/upgrade.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Upgrade the masters")).expect("the section");
    let commands: Vec<&str> = section.lines().filter_map(|line| line.strip_prefix("sudo ")).collect();
    let upgrade = Upgrade::begin();
    for master in MASTERS {
        let mut status = String::new();
        for command in &commands {
            match command.split(' ').collect::<Vec<_>>().as_slice() {
                ["apt", "install", ..] => upgrade.install(program()),
                ["systemctl", "restart", "kontiki-server"] => upgrade.restart(master, "server", program()),
                // These masters run no pods.
                ["systemctl", "try-restart", "kontiki-agent"] => {}
                ["kontiki", name, flags @ ..] => status = upgrade.cluster.kontiki(name, flags),
                _ => panic!("the test does not know this step: {command}"),
            }
        }
        assert!(status.contains("Restart: safe"), "{status}");
        let version = succeed(Command::new(program()).arg("--version"));
        let version = version.trim().strip_prefix("kontiki ").expect("a version");
        assert!(status.lines().any(|row| row.starts_with(master) && row.ends_with(version)), "{status}");
    }
    upgrade.finish();
}

/// A cluster that the released program created, with a workload and two writers.
struct Upgrade {
    cluster: Cluster,
    /// The program that the cluster's commands run: a link to either version.
    link: PathBuf,
    writers: [Writer; 2],
    containers: String,
    token: Value,
    _dir: tempfile::TempDir,
}

fn containers(cluster: &Cluster) -> String {
    let status = ".items[*].status.containerStatuses[0]";
    cluster
        .kubectl("kubectl")
        .ok(&format!("get pods -l app=web -o jsonpath={{{status}.containerID}}{{{status}.restartCount}}"))
}

/// The status of a TokenRequest or a TokenReview on one master.
fn review(cluster: &Cluster, master: &str, path: &str, kind: &str, spec: &Value) -> Value {
    let body = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": kind, "spec": spec }).to_string();
    let response = cluster.kubectl("kubectl").against(master).with_input(&format!("create --raw {path} -f -"), &body);
    serde_json::from_str::<Value>(&response).expect("JSON")["status"].take()
}

impl Upgrade {
    fn begin() -> Self {
        close_network();
        tls_provider::provider().install_default().ok();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let link = dir.path().join("kontiki");
        symlink(released(), &link).expect("a link");
        let cluster = restored_cluster(&link, &["--workers", "1"]);
        let kubectl = cluster.kubectl("kubectl");
        kubectl.ok("create deployment web --image=kontiki.io/demo:1 --replicas=2");
        kubectl.ok("rollout status deployment/web --timeout=60s");
        kubectl.ok("create serviceaccount robot");
        let path = "/api/v1/namespaces/default/serviceaccounts/robot/token";
        let token = review(&cluster, "m1", path, "TokenRequest", &json!({}))["token"].take();
        let writers = [
            Writer::through_etcd(&cluster.dir(), &cluster.masters(), &Place::default()).expect("a writer starts"),
            Writer::through_kubeconfig(&cluster.dir(), &Place::default()).expect("a writer starts"),
        ];
        let upgrade = Self { containers: containers(&cluster), cluster, link, writers, token, _dir: dir };
        upgrade.writes_continue();
        upgrade
    }

    fn writes_continue(&self) {
        for writer in &self.writers {
            let goal = writer.acknowledged() + WRITES;
            eventually_blocking(TIMEOUT, || (writer.acknowledged() >= goal).then_some(()).ok_or("a writer is stuck"));
        }
    }

    fn file_of(&self, host: &str, role: &str) -> PathBuf {
        fs::read_link(format!("/proc/{}/exe", self.cluster.pid(host, role))).expect("it runs")
    }

    fn stop(&self, host: &str, role: &str, signal: Signal) {
        self.cluster.signal(host, role, signal);
        eventually_blocking(TIMEOUT, || (!self.cluster.runs(host, role)).then_some(()).ok_or("it still runs"));
        self.writes_continue();
    }

    /// Replaces the program that commands and later starts use.
    fn install(&self, program: &Path) {
        fs::remove_file(&self.link).expect("the link is removed");
        symlink(program, &self.link).expect("a link");
    }

    fn start(&self, host: &str, role: &str, program: &Path) {
        self.install(program);
        self.cluster.kontiki("up", &[]);
        assert_eq!(self.file_of(host, role), fs::canonicalize(program).expect("the program exists"));
        eventually_blocking(TIMEOUT, || {
            let members = self.members()?;
            let all_vote = members.len() == MASTERS.len() && members.iter().all(|member| member["isLearner"] != true);
            all_vote.then_some(()).ok_or(format!("{members:?}"))
        });
        self.writes_continue();
    }

    fn restart(&self, host: &str, role: &str, program: &Path) {
        self.stop(host, role, Signal::SIGTERM);
        self.start(host, role, program);
    }

    fn members(&self) -> Result<Vec<Value>, String> {
        let said = run(&mut self.cluster.etcdctl_command(&["member", "list", "-w", "json"]));
        let mut list: Value = serde_json::from_str(&said.out).map_err(|_| said.all())?;
        serde_json::from_value(list["members"].take()).map_err(|error| error.to_string())
    }

    /// Transfers leadership to a master.
    fn lead(&self, master: &str) {
        eventually_blocking(TIMEOUT, || {
            if self.cluster.leader() == master {
                return Ok(());
            }
            let members = self.members()?;
            let id = members.iter().find(|member| member["name"] == master).and_then(|member| member["ID"].as_u64());
            let id = format!("{:x}", id.ok_or("it is no member")?);
            Err(run(&mut self.cluster.etcdctl_command(&["move-leader", &id])).all())
        });
        self.writes_continue();
    }

    /// Between two masters of different versions: transfers in both directions, a snapshot, and an election.
    fn exercise_mixed_versions(&self, leader: &str, follower: &str) {
        let [leader_program, follower_program] = [leader, follower].map(|master| self.file_of(master, "server"));
        assert_ne!(leader_program, follower_program);
        for master in [leader, follower, leader] {
            self.lead(master);
        }

        self.stop(follower, "server", Signal::SIGTERM);
        let data = self.cluster.host_dir(follower, "server").join("data");
        fs::remove_dir_all(&data).expect("the follower loses its data");
        self.start(follower, "server", &follower_program);
        eventually_blocking(TIMEOUT, || {
            data.join("state.snapshot").exists().then_some(()).ok_or("no snapshot arrived")
        });
        self.hashes_agree();

        // The two that remain differ in their version, and both are needed for a quorum.
        let third = MASTERS.into_iter().find(|master| ![leader, follower].contains(master)).expect("three masters");
        let third_program = self.file_of(third, "server");
        self.lead(third);
        self.stop(third, "server", Signal::SIGKILL);
        self.start(third, "server", &third_program);

        for (writer, reader) in [(leader, follower), (follower, leader)] {
            let kubectl = self.cluster.kubectl("kubectl");
            kubectl.against(writer).ok(&format!("create secret generic from-{writer} --from-literal=password=mixed"));
            let read = format!("get secret from-{writer} -o jsonpath={{.data.password}}");
            assert_eq!(kubectl.against(reader).ok(&read), "bWl4ZWQ=");
        }
    }

    fn hashes_agree(&self) {
        let response = self.cluster.etcdctl(&["put", "/upgrade/marker", "", "-w", "json"]);
        let revision = serde_json::from_str::<Value>(&response).expect("JSON")["header"]["revision"].to_string();
        eventually_blocking(TIMEOUT, || {
            let hashkv = ["endpoint", "hashkv", "--rev", &revision, "-w", "fields"];
            let said = run(&mut self.cluster.etcdctl_command(&hashkv));
            let hashes: Vec<&str> = said.out.lines().filter(|line| line.contains("\"Hash\"")).collect();
            let agree = hashes.len() == MASTERS.len() && hashes.iter().all(|hash| *hash == hashes[0]);
            agree.then_some(()).ok_or_else(|| said.all())
        });
    }

    /// Upgrades the worker, and checks that nothing was lost or restarted.
    fn finish(self) {
        let kubectl = self.cluster.kubectl("kubectl");
        // The released agent works with upgraded masters.
        kubectl.ok("run before-the-agent --image=kontiki.io/demo:1");
        kubectl.ok("wait pod/before-the-agent --for=condition=Ready --timeout=60s");
        kubectl.ok("logs before-the-agent");
        self.restart("w1", "agent", program());
        kubectl.ok("run after-the-agent --image=kontiki.io/demo:1");
        kubectl.ok("wait pod/after-the-agent --for=condition=Ready --timeout=60s");
        await_output(&kubectl, "get clusterstatus cluster -o json", "although all masters know level 3");
        self.cluster.kontiki("upgrade", &["--commit"]);
        await_output(&kubectl, "get clusterstatus cluster -o json", "feature level is 3.");
        assert!(!self.cluster.kontiki("status", &[]).contains("Upgrade:"));
        assert_eq!(containers(&self.cluster), self.containers);
        self.hashes_agree();

        for master in MASTERS {
            assert_eq!(self.file_of(master, "server"), self.file_of("w1", "agent"));
            let password = kubectl.against(master).ok("get secret kept -o jsonpath={.data.password}");
            assert_eq!(password, "aW4tcGxhaW4tc2lnaHQ=");
            let (path, spec) = ("/apis/authentication.k8s.io/v1/tokenreviews", json!({ "token": self.token }));
            assert_eq!(review(&self.cluster, master, path, "TokenReview", &spec)["authenticated"], true);
        }

        let [through_etcd, through_api] = self.writers.map(Writer::finish);
        let keys = self.cluster.etcdctl(&["get", "--prefix", "/chaos/", "--keys-only"]);
        let config_maps = kubectl.ok("get configmaps -o name");
        for (history, listed, prefix) in [(through_etcd, keys, "/chaos/"), (through_api, config_maps, "configmap/")] {
            let present: BTreeSet<&str> = listed.lines().filter_map(|line| line.strip_prefix(prefix)).collect();
            let lost: Vec<_> = history.acknowledged.iter().filter(|write| !present.contains(&*write.name)).collect();
            assert!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
            eprintln!("{} acknowledged writes under {prefix}, none lost", history.acknowledged.len());
        }
    }
}
