//! Two masters and a tie-breaker are highly available, and the tie-breaker gets none of the cluster's keys.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{Said, run, succeed},
};
use testing::eventually_blocking;

use crate::{
    program,
    stored_master::{ADDRESS, Master, take_address},
};

const PASSWORD: &str = "in-plain-sight";
const PASSWORD_IN_BASE64: &str = "aW4tcGxhaW4tc2lnaHQ=";
const M2_PORTS: &str = "--api-port 26443 --client-port 22379 --peer-port 22380";
/// Its budget would leave objects less room than the masters' does.
const TIE_BREAKER: &str = "--tie-breaker --client-port 32379 --peer-port 32380 --memory-budget 256MiB";

/// The directories of m1, m2 and the tie-breaker t, which share one address and one log.
struct Site(tempfile::TempDir);

impl Site {
    fn command(&self, program: &Path, words: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.0.path()).args(words.split_whitespace());
        command.env("HOME", self.0.path()).env_remove("KUBECONFIG").env("NO_PROXY", ADDRESS);
        command
    }

    fn start(&self, name: &str, flags: &str) -> Master {
        let log = File::options().create(true).append(true).open(self.0.path().join("server.log")).expect("a log");
        let words = format!("server --dir {name} --name {name} --advertise-address {ADDRESS} {flags}");
        Master(self.command(program(), &words).stderr(log).spawn().expect("it starts"))
    }

    fn kontiki(&self, words: &str) -> Said {
        run(&mut self.command(program(), words))
    }

    fn kubectl(&self, master: &str, words: &str) -> Said {
        let port = if master == "m1" { 6443 } else { 26443 };
        let pki = format!("{master}/pki");
        let flags = format!(
            "--server=https://{ADDRESS}:{port} --certificate-authority={pki}/cluster-ca.crt \
             --client-certificate={pki}/admin.crt --client-key={pki}/admin.key"
        );
        run(&mut self.command(Path::new("kubectl"), &format!("{flags} {words}")))
    }

    /// Repeats a command until it succeeds and prints this text, and returns its output.
    fn until(&self, text: &str, command: impl Fn() -> Said) -> String {
        eventually_blocking(TIMEOUT, || match command() {
            said if said.success && said.out.contains(text) => Ok(said.out),
            said => Err(said.all() + &fs::read_to_string(self.0.path().join("server.log")).expect("a log")),
        })
    }

    /// The flags that join one machine through m1, with a new token for this role.
    fn join_flags(&self, role: &str) -> String {
        let token = self.until("", || self.kontiki(&format!("token create --role {role} --dir m1")));
        format!("--join https://{ADDRESS}:6443 --token {token}")
    }

    fn until_highly_available(&self) -> String {
        self.until("Quorum: 1 voter may fail", || self.kontiki("master list --dir m1"))
    }

    /// Checks that this master accepts a write, and that the controllers run.
    fn assert_works(&self, master: &str) {
        self.until("", || self.kubectl(master, "delete serviceaccount default --wait=false"));
        self.until("", || self.kubectl(master, "get serviceaccount default"));
    }

    #[track_caller]
    fn is_refused(&self, words: &str, advice: &str) {
        let said = self.kontiki(words);
        assert!(!said.success && said.all().contains(advice), "{}", said.all());
    }

    fn assert_tie_breaker_has_only_its_own_key(&self) {
        let mut search = self.command(Path::new("grep"), &format!("-rlF -e {PASSWORD} -e {PASSWORD_IN_BASE64} t -e"));
        assert_eq!(succeed(search.arg("PRIVATE KEY")).trim(), "t/pki/store.key");
        assert!(!self.0.path().join("t/master.key").exists());
    }
}

#[test]
fn two_masters_and_a_tie_breaker_survive_either_master_and_a_rotation() {
    take_address();
    let site = Site(tempfile::tempdir().unwrap());
    let m1 = site.start("m1", "--init");
    let m2 = site.start("m2", &format!("{M2_PORTS} {}", site.join_flags("master")));
    let join = site.join_flags("tie-breaker");
    site.is_refused(&format!("server --dir t {TIE_BREAKER} {join} --tls-san a.test"), "--tls-san has no effect");
    // The token has one use, which this refusal leaves.
    let without_flag = format!("server --dir t --name t --advertise-address {ADDRESS} {join}");
    site.is_refused(&without_flag, "the token is for a tie-breaker: add --tie-breaker");
    let tie_breaker = site.start("t", &format!("{TIE_BREAKER} {join}"));

    assert!(site.until_highly_available().contains("tie-breaker"));
    site.until("", || site.kubectl("m2", "get serviceaccount default"));
    site.until("", || site.kubectl("m1", &format!("create secret generic kept --from-literal=password={PASSWORD}")));
    site.is_refused("master lead t --dir m1", "is a tie-breaker");
    site.is_refused("token create --dir t", "none of the cluster's keys");
    assert!(!succeed(&mut site.command(program(), "kubeconfig --dir m1")).contains("name: t\n"));
    let status = site.kontiki("status --dir m1").all();
    assert!(status.contains("in a budget of") && !status.contains("budget of 256 MiB"), "{status}");

    // The restarts below make new connections, which only the new CAs can verify.
    succeed(&mut site.command(program(), "rotate ca --dir m1"));
    succeed(&mut site.command(program(), "rotate ca --retire --force --dir m1"));
    drop(tie_breaker);
    site.assert_tie_breaker_has_only_its_own_key();
    site.is_refused("recover --dir t", "run this on another master");
    let reinstalled = format!("server --dir new --name t --advertise-address {ADDRESS} {}", site.join_flags("master"));
    site.is_refused(&reinstalled, "t is a tie-breaker: add --tie-breaker");
    let _tie_breaker = site.start("t", "");

    // Only the tie-breaker can tell m1 what was written without it.
    drop(m1);
    site.assert_works("m2");
    site.until("", || site.kubectl("m2", "create configmap without-m1"));
    drop(m2);
    let _m1 = site.start("m1", "");
    site.until("", || site.kubectl("m1", "get configmap without-m1"));
    site.assert_works("m1");

    let _m2 = site.start("m2", "");
    site.until_highly_available();
    assert!(succeed(&mut site.command(program(), "leave --dir t")).contains("t has left; 2 masters remain"));
    assert!(!site.0.path().join("t/pki").exists());
    site.assert_works("m1");
}
