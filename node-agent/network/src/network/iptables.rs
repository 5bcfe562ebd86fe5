//! Exceptions from a policy of DROP, which Docker sets for FORWARD, and ufw for INPUT too.
//!
//! A packet that one table drops is lost even if another accepts it, so the exceptions must be in iptables' own chain.
//! They are appended, so they override its policy but not the administrator's rules. If the host has no filter table,
//! nothing is run or created.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::netfilter::{Family, Socket};

/// The bit of the packet mark that the service proxy sets on forwarded packets of node ports and external addresses.
pub(crate) const SERVICE_MARK: u32 = 0x4000;
/// How long to wait for the lock of the legacy backend.
const LOCK_SECONDS: &str = "5";
/// The exit code when that time has passed.
const BUSY: i32 = 4;

pub(super) const FORWARD: &str = "FORWARD";
pub(super) const INPUT: &str = "INPUT";

/// Rules that accept packets.
#[derive(Debug)]
pub(super) struct Exceptions {
    /// Whether they are for iptables or for ip6tables.
    pub(super) family: Family,
    /// [`FORWARD`], or [`INPUT`], which gets the rules only while its policy is DROP.
    pub(super) chain: &'static str,
    /// Tells these rules from everybody else's.
    pub(super) comment: String,
    /// What each rule matches, as arguments of iptables separated by spaces.
    pub(super) matches: Vec<String>,
}

impl Exceptions {
    /// Appends the rules that are missing.
    pub(super) fn add(&self) -> io::Result<()> {
        for_each_backend(self.family, |program| {
            let listed = Command::new(program).args(["-w", LOCK_SECONDS, "-S", self.chain]).output()?.stdout;
            let listed = String::from_utf8_lossy(&listed);
            let is_needed = self.chain == FORWARD || listed.contains("-P INPUT DROP");
            if !is_needed || listed.matches(&self.comment).count() == self.matches.len() {
                return Ok(());
            }
            for rule in &self.matches {
                if !self.exists(program, rule)? {
                    self.change(program, "-A", rule)?;
                }
            }
            Ok(())
        })
    }

    /// Deletes the rules that are there.
    pub(super) fn remove(&self) -> io::Result<()> {
        for_each_backend(self.family, |program| {
            for rule in &self.matches {
                while self.exists(program, rule)? {
                    self.change(program, "-D", rule)?;
                }
            }
            Ok(())
        })
    }

    fn exists(&self, program: &Path, rule: &str) -> io::Result<bool> {
        match self.run(program, "-C", rule)?.status.code() {
            Some(BUSY) => Err(io::Error::other(format!("{} is locked by another program", program.display()))),
            code => Ok(code == Some(0)),
        }
    }

    fn change(&self, program: &Path, operation: &str, rule: &str) -> io::Result<()> {
        let output = self.run(program, operation, rule)?;
        if output.status.success() {
            return Ok(());
        }
        let complaint = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("{} {operation} {} {rule}: {}", program.display(), self.chain, complaint.trim())))
    }

    fn run(&self, program: &Path, operation: &str, rule: &str) -> io::Result<Output> {
        let mut command = Command::new(program);
        command.args(["-w", LOCK_SECONDS, operation, self.chain]).args(rule.split(' '));
        command.args(["-m", "comment", "--comment", &self.comment, "-j", "ACCEPT"]).output()
    }
}

/// A host may use both backends; one that fails does not keep the other from getting its rules.
fn for_each_backend(family: Family, work: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let results: Vec<_> = programs(family)?.iter().map(|program| work(program)).collect();
    results.into_iter().collect()
}

/// Whether the legacy backend has a filter table in this network namespace.
pub(super) fn uses_legacy(family: Family) -> bool {
    let file = if family == Family::V4 { "ip_tables_names" } else { "ip6_tables_names" };
    let tables = std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
    tables.lines().any(|table| table == "filter")
}

/// The program of each backend that has a filter table in this network namespace.
fn programs(family: Family) -> io::Result<Vec<PathBuf>> {
    let nft = Socket::open()?.has_table_in(family, "filter")?;
    let plain = if family == Family::V4 { "iptables" } else { "ip6tables" };
    let used = [("legacy", uses_legacy(family)), ("nft", nft)].into_iter().filter(|(_, is_used)| *is_used);
    Ok(used.filter_map(|(backend, _)| find(&format!("{plain}-{backend}")).or_else(|| find(plain))).collect())
}

fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    directories
        .filter(|directory| directory.is_absolute())
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())
}
