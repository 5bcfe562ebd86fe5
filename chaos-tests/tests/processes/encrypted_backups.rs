//! A master's backups reach `--backup-to` or fail loudly, and one of them with the recovery key gives the cluster back.

use std::{
    fs,
    net::TcpListener,
    path::Path,
    process::{Child, Command},
};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{Said, run, succeed},
    offline::close_network,
};
use testing::eventually_blocking;

use crate::program;

pub(crate) const ADDRESS: &str = "192.0.2.1";
/// Prints the status and the message of the cluster's first condition, which is Ready.
const READY: &str = "get clusterstatus cluster -o jsonpath={.status.conditions[0]['status','message']}";
const PASSWORD: &str = "aW4tcGxhaW4tc2lnaHQ=";

/// A directory in a network namespace of its own, with at most one master at a time.
pub(crate) struct Site {
    pub(crate) dir: tempfile::TempDir,
    master: Option<(&'static str, Child)>,
}

impl Site {
    pub(crate) fn new() -> Self {
        close_network();
        succeed(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"]));
        Self { dir: tempfile::tempdir().expect("a directory"), master: None }
    }

    pub(crate) fn command(&self, program: &Path, words: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir).env_clear().env("PATH", std::env::var_os("PATH").expect("a PATH"));
        command.env("HOME", self.dir.path()).env("KONTIKI_CONFIG", "/dev/null").args(words.split(' '));
        command
    }

    fn kontiki(&self, words: &str) -> Said {
        run(&mut self.command(program(), words))
    }

    #[track_caller]
    pub(crate) fn ok(&self, words: &str) -> String {
        succeed(&mut self.command(program(), words))
    }

    pub(crate) fn kubectl(&self, words: &str) -> Said {
        let pki = format!("{}/pki", self.master.as_ref().expect("a master").0);
        let flags = format!("--client-certificate={pki}/admin.crt --client-key={pki}/admin.key");
        let flags = format!("--server=https://{ADDRESS}:6443 --certificate-authority={pki}/cluster-ca.crt {flags}");
        run(&mut self.command(Path::new("kubectl"), &format!("{flags} {words}")))
    }

    pub(crate) fn start(&mut self, dir: &'static str, flags: &str) {
        self.stop();
        let log = fs::File::create(self.dir.path().join("log")).expect("a log file");
        let mut server = self.command(program(), format!("server --dir {dir} {flags}").trim_end());
        self.master = Some((dir, server.stderr(log).spawn().expect("it starts")));
        self.until(|| self.kubectl("get namespace default"), "Active");
    }

    pub(crate) fn stop(&mut self) {
        if let Some((_, mut process)) = self.master.take() {
            // It may have ended by itself.
            drop(process.kill());
            drop(process.wait());
        }
    }

    /// The first output that has this text.
    #[track_caller]
    pub(crate) fn until(&self, command: impl Fn() -> Said, text: &str) -> String {
        let log = || fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        eventually_blocking(TIMEOUT, || match command() {
            said if said.out.contains(text) => Ok(said.out),
            said => Err(format!("no {text:?} in:\n{}\n{}", said.all(), log())),
        })
    }

    pub(crate) fn restore(&self, source: &str, key: &str) -> Said {
        self.kontiki(&format!(
            "backup restore {source} --recovery-key {key} --dir new --name m2 --advertise-address {ADDRESS}"
        ))
    }

    fn assert_serves_the_secret(&mut self) {
        self.start("new", "");
        assert_eq!(self.kubectl("get secret kept -o jsonpath={.data.password}").out, PASSWORD);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.stop();
    }
}

#[test]
fn a_failing_backup_is_loud_and_a_good_one_needs_only_the_recovery_key() {
    let mut site = Site::new();
    let dir = site.dir.path().to_owned();
    let (safe, policy) = (dir.join("safe"), "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None}]\n");
    fs::write(dir.join("policy.yaml"), policy).expect("a file");
    let flags = format!("--backup-to {} --backup-keep 1 --backup-keep-daily 0", safe.display());
    site.start(
        "old",
        &format!("--init --name m1 --advertise-address {ADDRESS} --audit-policy-file policy.yaml {flags}"),
    );

    let status = site.until(|| site.kontiki("status --dir old"), "BACKUPS ARE FAILING: on m1: cannot read");
    assert!(status.contains("none has arrived") && status.contains("create or mount the directory"), "{status}");
    assert!(status.contains("nobody has saved the recovery key"), "{status}");
    site.until(|| site.kubectl(READY), "False Backups are failing. Failure: on m1: cannot read");
    let metrics = site.kubectl("get --raw /metrics").out;
    for line in [
        "kontiki_backup_failing{location=\"remote\"} 1\n",
        "kontiki_backup_failing{location=\"local\"} 0\n",
        "kontiki_cluster_failing{condition=\"BackedUp\"} 1\n",
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    let doctor = site.kontiki("doctor --dir old -o json");
    let report: serde_json::Value = serde_json::from_str(&doctor.out).expect("JSON");
    let mut findings = report["cluster"].as_array().expect("findings").iter();
    assert!(!doctor.success && findings.any(|it| it["check"] == "backups" && it["status"] == "failed"), "{report:#}");
    assert_eq!(doctor.out.matches("on m1: cannot read").count(), 1, "it is reported once: {report:#}");
    let other =
        r#"{"apiVersion": "kontiki.io/v1", "kind": "ClusterStatus", "metadata": {"name": "other"}, "spec": {}}"#;
    fs::write(dir.join("other.json"), other).expect("a file");
    let refused = site.kubectl("create --validate=false -f other.json");
    assert!(refused.err.contains("the only ClusterStatus is named cluster"), "{}", refused.all());

    fs::create_dir(&safe).expect("a directory");
    fs::write(dir.join("key"), site.ok("backup key --dir old")).expect("a file");
    site.ok("backup save --dir old");
    assert!(site.kubectl("create secret generic kept --from-literal=password=in-plain-sight").success);
    let saved = site.ok("backup save --dir old");
    assert!(saved.contains("same file system"), "{saved}");
    let status = site.ok("status --dir old");
    assert!(status.contains(&format!(" old, in {}", safe.display())), "{status}");
    assert!(!status.contains("FAILING") && !status.contains("recovery key"), "{status}");
    site.until(|| site.kubectl(READY), "True Backups are made");
    assert!(site.ok("backup verify --dir old").contains("whole and undamaged"));
    for kept in [&safe, &dir.join("old/backups")] {
        assert_eq!(fs::read_dir(kept).expect("a directory").count(), 1, "{}", kept.display());
    }

    site.stop();
    fs::remove_dir_all(dir.join("old")).expect("the disk is lost");
    fs::remove_file(dir.join("policy.yaml")).expect("the disk is lost");
    mistakes_change_nothing(&site, &safe);
    let restored = site.restore("safe", "key");
    assert!(restored.success && restored.out.contains("backup-keep: \"1\""), "{}", restored.all());
    assert_eq!(fs::read_to_string(dir.join("new/restored/audit-policy-file")).expect("the policy"), policy);
    site.assert_serves_the_secret();
    let printed = fs::read_to_string(dir.join("key")).expect("the key");
    assert_eq!(site.ok("backup key --dir new").lines().last(), printed.lines().last(), "the key stays valid");
}

fn mistakes_change_nothing(site: &Site, safe: &Path) {
    let dir = site.dir.path();
    let good = fs::read_dir(safe).expect("a directory").flatten().next().expect("a backup").path();
    let name = good.file_name().expect("a name").to_str().expect("UTF-8");
    let (bytes, truncated) = (fs::read(&good).expect("the backup"), safe.join(name.replacen("20", "29", 1)));
    fs::write(&truncated, &bytes[..bytes.len() - 1]).expect("a file");
    fs::create_dir(dir.join("empty")).expect("a directory");
    let other_key = fixture().join("recovery.key").display().to_string();
    // A server that closes every connection.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let bucket = format!("s3://b?endpoint=http://{}", listener.local_addr().expect("an address"));
    drop(std::thread::spawn(move || while listener.accept().is_ok() {}));
    let credentials = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&credentials, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").expect("a file");
    for (source, key, parts) in [
        (format!("safe/{name}"), other_key.as_str(), ["encrypted to another key", "kontiki backup key"]),
        ("safe".to_owned(), "key", ["is truncated or damaged", name]),
        ("empty".to_owned(), "key", ["there is no backup", "--backup-to"]),
        (
            format!("{bucket} --backup-credentials {}", credentials.path().display()),
            "key",
            ["not reachable", "endpoint"],
        ),
    ] {
        let said = site.restore(&source, key);
        assert!(!said.success && parts.iter().all(|part| said.err.contains(part)), "{source}: {}", said.all());
        assert!(!dir.join("new").exists(), "{source}");
    }
    fs::write(&truncated, bytes).expect("a file");
    assert!(site.restore("safe", "key").err.contains("dated in the future"));
    fs::remove_file(truncated).expect("it was written");
}

fn fixture() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/fixtures/format-4")
}

#[test]
fn a_backup_of_format_4_is_restored() {
    let mut site = Site::new();
    let key = fixture().join("recovery.key");
    let restored = site.restore(&fixture().join("backup.tar.age").display().to_string(), &key.display().to_string());
    assert!(restored.success && restored.out.contains("tls-san: \"api.example.com\""), "{}", restored.all());
    site.assert_serves_the_secret();
    let printed = fs::read_to_string(key).expect("the key");
    assert_eq!(site.ok("backup key --dir new").lines().last(), printed.lines().last(), "it is derived as it was");
}
