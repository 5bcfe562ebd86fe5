//! Exceptions from a FORWARD policy of DROP, which Docker and ufw set.
//!
//! A packet that one table drops is lost even if another accepts it, so the exceptions must be in iptables' own chain.
//! They are appended, so they override its policy but not the administrator's rules. If the host has no filter table,
//! nothing is run or created.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::netfilter::Socket;

/// The bit of the packet mark that the service proxy sets on forwarded packets of node ports and external addresses.
pub(crate) const SERVICE_MARK: u32 = 0x4000;
/// How long to wait for the lock of the legacy backend.
const LOCK_SECONDS: &str = "5";
/// The exit code when that time has passed.
const BUSY: i32 = 4;

/// Rules of the FORWARD chain that accept packets.
#[derive(Debug)]
pub(super) struct Exceptions {
    /// Tells these rules from everybody else's.
    pub(super) comment: String,
    /// What each rule matches, as arguments of iptables separated by spaces.
    pub(super) matches: Vec<String>,
}

impl Exceptions {
    /// Appends the rules that are missing.
    pub(super) fn add(&self) -> io::Result<()> {
        self.for_each(
            |program, rule| if self.exists(program, rule)? { Ok(()) } else { self.change(program, "-A", rule) },
        )
    }

    /// Deletes the rules that are there.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.for_each(|program, rule| {
            while self.exists(program, rule)? {
                self.change(program, "-D", rule)?;
            }
            Ok(())
        })
    }

    fn for_each(&self, work: impl Fn(&Path, &str) -> io::Result<()>) -> io::Result<()> {
        // A host may use both backends; one that fails does not keep the other from getting its rules.
        let results: Vec<_> =
            programs()?.iter().map(|program| self.matches.iter().try_for_each(|rule| work(program, rule))).collect();
        results.into_iter().collect()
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
        Err(io::Error::other(format!("{} {operation} FORWARD {rule}: {}", program.display(), complaint.trim())))
    }

    fn run(&self, program: &Path, operation: &str, rule: &str) -> io::Result<Output> {
        let mut command = Command::new(program);
        command.args(["-w", LOCK_SECONDS, operation, "FORWARD"]).args(rule.split(' '));
        command.args(["-m", "comment", "--comment", &self.comment, "-j", "ACCEPT"]).output()
    }
}

/// The program of each backend that has a filter table in this network namespace.
fn programs() -> io::Result<Vec<PathBuf>> {
    let legacy_tables = std::fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default();
    let legacy = legacy_tables.lines().any(|table| table == "filter");
    let nft = Socket::open()?.has_table("filter")?;
    let used = [("iptables-legacy", legacy), ("iptables-nft", nft)].into_iter().filter(|(_, is_used)| *is_used);
    Ok(used.filter_map(|(name, _)| find(name).or_else(|| find("iptables"))).collect())
}

fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    directories
        .filter(|directory| directory.is_absolute())
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())
}
