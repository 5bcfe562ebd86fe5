//! Finds out whether the kernel killed an earlier process for lack of memory.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader},
};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

/// The kernel gives the machine's own PID namespace a fixed number.
const INITIAL_PID_NAMESPACE: &str = "pid:[4026531836]";

/// A process, and the kernel's counts of such kills while it ran.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Process {
    boot: String,
    /// As the kernel's log has it; unknown in a container.
    pid: Option<u32>,
    machine_kills: u64,
    cgroup_kills: u64,
}

impl Process {
    pub(super) fn own() -> Self {
        let is_outside = fs::read_link("/proc/self/ns/pid").is_ok_and(|link| link.as_os_str() == INITIAL_PID_NAMESPACE);
        Self {
            boot: read("/proc/sys/kernel/random/boot_id").trim().to_owned(),
            pid: is_outside.then(std::process::id),
            machine_kills: kills("/proc/vmstat").unwrap_or(0),
            cgroup_kills: read("/proc/self/cgroup").lines().find_map(kills_in_cgroup).unwrap_or(0),
        }
    }

    pub(super) fn was_killed(&self) -> bool {
        self.was_killed_before(&Self::own(), kernel_log)
    }

    /// The log names the victim. Without it, a kill in the master's own cgroup counts.
    fn was_killed_before(&self, next: &Self, log: fn() -> Option<Vec<String>>) -> bool {
        if next.boot != self.boot || next.machine_kills <= self.machine_kills {
            return false;
        }
        match self.pid.and_then(|pid| Some((format!("Killed process {pid} ("), log()?))) {
            Some((own, lines)) => {
                // An earlier victim may have had the same ID.
                let since = usize::try_from(next.machine_kills - self.machine_kills).unwrap_or(usize::MAX);
                lines.iter().rev().take(since).any(|line| line.contains(&own))
            }
            None => next.cgroup_kills > self.cgroup_kills,
        }
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn kills(path: &str) -> Option<u64> {
    read(path).lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
}

/// For a line of `/proc/self/cgroup`.
fn kills_in_cgroup(line: &str) -> Option<u64> {
    match line.split_once(':')?.1.split_once(':')? {
        ("memory", path) => kills(&format!("/sys/fs/cgroup/memory{path}/memory.oom_control")),
        ("", path) => kills(&format!("/sys/fs/cgroup{path}/memory.events.local")),
        _ => None,
    }
}

/// The lines about such kills, the oldest first.
fn kernel_log() -> Option<Vec<String>> {
    let log = rustix::fs::open("/dev/kmsg", OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).ok()?;
    // A broken pipe says that old lines were overwritten meanwhile.
    let lines = BufReader::new(File::from(log))
        .lines()
        .filter(|line| !line.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe));
    Some(lines.map_while(Result::ok).filter(|line| line.contains("Killed process ")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kill_of_this_process_in_this_boot_counts() {
        let log = || Some([7, 42].map(|pid| format!("3,9,1,-;Out of memory: Killed process {pid} (kontiki)")).into());
        let process = |pid| Process { boot: "a".to_owned(), pid, machine_kills: 1, cgroup_kills: 0 };
        let next = Process { machine_kills: 2, ..process(None) };
        assert_eq!([42, 4, 7].map(|pid| process(Some(pid)).was_killed_before(&next, log)), [true, false, false]);
        assert!(!process(Some(42)).was_killed_before(&Process { boot: "b".to_owned(), ..next.clone() }, log));
        assert!(!process(None).was_killed_before(&next, log));
        assert!(process(Some(4)).was_killed_before(&Process { cgroup_kills: 1, ..next }, || None));
    }
}
