//! Process faults: kill, graceful shutdown and pause.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

/// How long a signal may take to be obeyed. One that is killed gives its memory back first; one that ends in order waits for
/// its connections.
const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(5);

/// The process of this role on a host, which must run.
pub(crate) fn of(cluster: &Cluster, host: &str, role: &str) -> Result<Process> {
    let process = Process::load(&cluster.process_file(host, role)).filter(Process::is_alive);
    process.with_context(|| format!("{role} on {host} does not run: start it with `kontiki up`"))
}

/// Sends the signal and waits until the process has obeyed: it has ended, or stands still.
pub(crate) async fn signal(process: &Process, signal: Signal) -> Result<()> {
    process.signal(signal)?;
    until(|| obeyed(process, signal), || format!("process {} did not react to {signal}", process.pid())).await
}

/// Waits until the process has ended.
pub(crate) async fn ended(process: &Process) -> Result<()> {
    until(|| !process.is_alive(), || format!("process {} did not exit", process.pid())).await
}

async fn until(is_so: impl Fn() -> bool, what: impl Fn() -> String) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !is_so() {
        if Instant::now() > deadline {
            bail!("{} within {TIMEOUT:?}", what());
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

fn obeyed(process: &Process, signal: Signal) -> bool {
    match signal {
        Signal::SIGSTOP => is_stopped(process),
        _ => !process.is_alive(),
    }
}

/// Whether it stands still by SIGSTOP (proc(5), `stat`, field 3).
pub(crate) fn is_stopped(process: &Process) -> bool {
    let stat = read(process, "stat").unwrap_or_default();
    stat.rsplit_once(')').is_some_and(|(_, fields)| fields.trim_start().starts_with('T'))
}

/// The resident memory that no file backs, which the kernel cannot take back (proc(5), `RssAnon`).
pub(crate) fn anonymous_bytes(process: &Process) -> Option<u64> {
    Some(number_in(&format!("/proc/{}/status", process.pid()), "RssAnon:")? << 10)
}

/// The number after a label in a file of `/proc`.
pub(crate) fn number_in(path: &str, label: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next()?.parse().ok())
}

/// The text of a file in the directory that /proc has for the process.
pub(crate) fn read(process: &Process, file: &str) -> Result<String> {
    let path = format!("/proc/{}/{file}", process.pid());
    std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_is_stopped_goes_on_and_ends() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::find(i32::try_from(child.id()).unwrap()).unwrap();
        assert!(!is_stopped(&process));
        signal(&process, Signal::SIGSTOP).await.unwrap();
        assert!(is_stopped(&process) && process.is_alive());
        process.signal(Signal::SIGCONT).unwrap();
        signal(&process, Signal::SIGKILL).await.unwrap();
        child.wait().unwrap();
        assert!(!is_stopped(&process));
    }
}
