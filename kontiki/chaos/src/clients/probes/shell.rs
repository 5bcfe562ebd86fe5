//! Runs the user's shell commands, with a kubeconfig for the scenario's namespace.

use std::{
    fs::File,
    io::{Read as _, Seek as _},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use client::Kubeconfig;
use kontiki_access::cluster::Cluster;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio_util::sync::CancellationToken;

use super::hit_hosts;
use crate::{
    blocking::pause,
    faults::{process, record},
};

/// Between two looks at a command that runs.
const POLL: Duration = Duration::from_millis(5);

/// Several probes may need the same copy of the kubeconfig.
static COPYING: Mutex<()> = Mutex::new(());

/// The cluster's kubeconfig, or a copy with this namespace. Its proxy listens only on this machine's loopback, so a command in a
/// host's network gets the context of a master without a fault.
pub(crate) fn kubeconfig(cluster: &Cluster, namespace: &str, is_inside: bool) -> Result<PathBuf> {
    let original = cluster.dir.join("kubeconfig");
    if namespace == "default" && !is_inside {
        return Ok(original);
    }

    let mut copy = Kubeconfig::read(&original)?;
    copy.contexts.iter_mut().for_each(|named| named.context.namespace = Some(namespace.to_owned()));
    let mut name = namespace.to_owned();
    if is_inside {
        let is_hit = hit_hosts(cluster)?;
        let is_down = |host: &str| !process::of(cluster, host, "server").is_ok_and(|it| !process::is_stopped(&it));
        let master = cluster.masters().min_by_key(|host| is_hit(&host.name) || is_down(&host.name));
        let suffix = format!("-{}", master.context("there is no master")?.name);
        let context = copy.contexts.iter().find(|named| named.name.ends_with(&suffix));
        copy.current_context = context.context("the kubeconfig has lost the contexts of its masters")?.name.clone();
        name = format!("{name}.{suffix}");
    }

    let path = record::folder(cluster)?.join(name + ".kubeconfig");
    let _copying = COPYING.lock();
    if !Kubeconfig::read(&path).is_ok_and(|present| present == copy) {
        copy.write(&path)?;
    }
    Ok(path)
}

/// Runs a command for the cluster in `dir`, and returns its output. Its process group is killed at the timeout.
pub(crate) fn run(
    command: &str,
    dir: &Path,
    kubeconfig: &Path,
    timeout: Duration,
    stop: &CancellationToken,
) -> Result<String> {
    // A pipe would block the command when it is full, and a process in the background would keep it open.
    let new_file = || memfd_create("output", MemfdFlags::CLOEXEC).map(File::from);
    let stdout = new_file()?;
    let stderr = new_file()?;
    let began = Instant::now();

    // `timeout` ends the process group also if this process is killed.
    let mut child = Command::new("timeout")
        .args(["-s", "KILL", &(timeout.as_secs() + 5).to_string(), "sh", "-c", command])
        .env("KUBECONFIG", kubeconfig)
        .env("KONTIKI_DIR", dir)
        .stdin(Stdio::null())
        .stdout(stdout.try_clone()?)
        .stderr(stderr.try_clone()?)
        .process_group(0)
        .spawn()
        .context("cannot run timeout: install coreutils")?;
    while child.try_wait()?.is_none() {
        if began.elapsed() > timeout || stop.is_cancelled() {
            killpg(Pid::from_raw(i32::try_from(child.id())?), Signal::SIGKILL)?;
            child.wait()?;
            ensure!(!stop.is_cancelled(), "it was interrupted");
            return Err(anyhow!("not done within {} s", began.elapsed().as_secs()));
        }
        pause(POLL);
    }
    let text = |mut file: File| {
        let mut bytes = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut bytes)).map(|_| String::from_utf8_lossy_owned(bytes))
    };
    let (status, stdout, stderr) = (child.wait()?, text(stdout)?, text(stderr)?);
    // The very last line of `kubectl exec` only repeats the exit code.
    let mut last_lines = Vec::from_iter(stderr.lines().rev().take(2).chain(stdout.lines().last()));
    last_lines.reverse();
    ensure!(status.success(), "{status}: {:.2000}", last_lines.join("; "));
    Ok(stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(command: &str) -> Result<String> {
        let timeout = Duration::from_secs(60);
        super::run(command, Path::new("/none"), Path::new("/none/kubeconfig"), timeout, &CancellationToken::new())
    }

    #[test]
    fn a_command_counts_by_its_exit_code_and_says_why() {
        assert_eq!(run("head -c 100000 /dev/zero >&2; echo web-0").unwrap(), "web-0\n");
        assert!(run("test $KUBECONFIG = /none/kubeconfig").is_ok());
        let failure = run("echo no such thing >&2; exit 3").unwrap_err().to_string();
        assert!(failure.contains("no such thing") && failure.contains('3'), "{failure}");
    }

    #[test]
    fn a_failed_command_is_reported_while_its_background_process_runs() {
        let failure = run("sleep 60 & echo $! >&2; false").unwrap_err().to_string();
        let pid = failure.rsplit(' ').next().unwrap().parse().unwrap();
        kontiki_host::process::Process::find(pid).expect("it still runs").signal(Signal::SIGKILL).unwrap();
    }
}
