//! Kills processes, and waits until they are gone.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use nix::sys::signal::Signal;

/// How long killed processes may take to be gone.
pub(crate) const KILL_DEADLINE: Duration = Duration::from_secs(10);
/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(5);

/// Kills until a whole look finds no process: one may be born while another is being killed. How many there were.
pub(crate) fn kill_all(find: impl Fn() -> Vec<Process>) -> Result<usize> {
    let start = Instant::now();
    let mut killed = BTreeSet::new();
    loop {
        let found = find();
        if found.is_empty() {
            return Ok(killed.len());
        }
        killed.extend(found.iter().map(Process::pid));
        for process in &found {
            process.signal(Signal::SIGKILL)?;
        }
        if start.elapsed() > KILL_DEADLINE {
            let ids: Vec<String> = found.iter().map(|p| p.pid().to_string()).collect();
            bail!("processes {} do not exit: they may hang in the kernel; try again later", ids.join(", "));
        }
        pause();
    }
}

#[allow(clippy::disallowed_methods, reason = "the pause between two looks at a condition that has a deadline")]
pub(crate) fn pause() {
    std::thread::sleep(PAUSE);
}

/// Kills those masters and agents of a cluster whose host and role `is_chosen` accepts.
pub(crate) fn kill_running(cluster: &Cluster, is_chosen: impl Fn(&str, &str) -> bool) -> Result<usize> {
    let chosen = || cluster.running().into_iter().filter(|(host, role, _)| is_chosen(host, role));
    kill_all(|| chosen().map(|(.., process)| process).collect())
}

/// Waits while `holds` is true, for at most `limit`.
pub(crate) fn wait_while(limit: Duration, holds: impl Fn() -> bool) {
    let start = Instant::now();
    while holds() && start.elapsed() < limit {
        pause();
    }
}
