//! Checks that the tests of `kontiki chaos` and of failover share. Each panics when it fails.

use std::fs;

use nix::unistd::Pid;
use testing::eventually_blocking;

use crate::{Cluster, cluster::TIMEOUT, command::Said};

/// A command ended with this exit code, and its error names the fix.
pub fn refused(said: &Said, code: i32, fix: &str) {
    assert!(said.code == Some(code) && said.err.contains(fix), "{code}, {fix}: {:?}\n{}", said.code, said.all());
}

/// Nothing is injected: every master runs, follows one leader, and gets all its packets.
pub fn is_whole(cluster: &Cluster) {
    assert!(!cluster.dir().join("chaos/injected.json").exists(), "a fault is still recorded");
    assert_eq!(cluster.network_faults(), Vec::<String>::new());
    all_serve(cluster);
    assert!(cluster.masters().iter().all(|(master, _)| cluster.runs(master, "server")));
}

/// The child of a run that is its guard.
pub fn guard_of(run: u32) -> Pid {
    let all = fs::read_dir("/proc").expect("/proc").flatten();
    let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let is_guard = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let parent = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let parent = parent.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(1)?.parse::<u32>().ok());
        parent == Some(run) && String::from_utf8_lossy(&line).contains("\0guard\0")
    };
    let mut guards = pids.filter(is_guard);
    Pid::from_raw(guards.next().expect("a run has its guard"))
}

/// Waits until all masters lead or follow.
pub fn all_serve(cluster: &Cluster) {
    eventually_blocking(TIMEOUT, || {
        let status = cluster.kontiki_said("status", &[]).out;
        let serving = status.lines().filter(|line| line.contains("leader") || line.contains("follower")).count();
        if serving == cluster.masters().len() { Ok(()) } else { Err(status) }
    });
}
