//! Packages for `kontiki upgrade`, made from the program under test, and checks of what a cluster runs.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use chaos_tests::{
    Cluster,
    command::{Said, run, succeed},
};

use crate::program;

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A directory of packages, with their checksums.
pub(crate) struct Packages(pub(crate) tempfile::TempDir);

impl Packages {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    /// Runs a script that writes the file `$OUT`.
    pub(crate) fn make(&self, name: &str, script: &str) -> PathBuf {
        let mut shell = Command::new("sh");
        shell.current_dir(&self.0).env("OUT", name).env("PROGRAM", program());
        succeed(shell.arg("-ec").arg(format!("{script}\nsha256sum $OUT >>SHA256SUMS")));
        self.0.path().join(name)
    }

    /// This program with another version.
    pub(crate) fn newer(&self) -> PathBuf {
        let (old, new) = (VERSION.replace('.', r"\."), newer_version());
        self.make("newer", &format!(r"perl -0777 -pe 's/(?:(?<![0-9.])|(?<=kontiki\.)){old}/{new}/g' $PROGRAM >$OUT"))
    }

    pub(crate) fn command(&self, cluster: &Cluster, package: &Path, flags: &[&str]) -> Command {
        let backup = tempfile::Builder::new().tempdir_in(&self.0).expect("a directory").keep().join("backup");
        let mut command = Command::new(program());
        command.arg("upgrade").arg(package).arg("--dir").arg(cluster.dir()).arg("--backup").arg(backup).args(flags);
        command
    }

    pub(crate) fn upgrade(&self, cluster: &Cluster, package: &Path, flags: &[&str]) -> Said {
        let said = run(&mut self.command(cluster, package, flags));
        eprintln!("{}", said.all());
        said
    }
}

/// It is as long as this version, which it overwrites in the program.
pub(crate) fn newer_version() -> String {
    assert!(!VERSION.ends_with('9'), "{VERSION} ends with 9: raise another digit here");
    format!("{}9", &VERSION[..VERSION.len() - 1])
}

pub(crate) fn role(host: &str) -> &'static str {
    if host.starts_with('m') { "server" } else { "agent" }
}

fn version_of(executable: &str) -> String {
    succeed(Command::new(executable).arg("--version")).trim().replace("kontiki ", "")
}

#[track_caller]
pub(crate) fn assert_run(cluster: &Cluster, hosts: &[&str], version: &str) {
    for host in hosts {
        assert_eq!(version_of(&format!("/proc/{}/exe", cluster.pid(host, role(host)))), version, "{host}");
    }
}

/// The services in the order of their restarts.
pub(crate) fn restarts(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| line.strip_suffix(": restarting")?.rsplit(' ').next()).collect()
}
