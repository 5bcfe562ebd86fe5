//! The user's `--workload` command, which runs during the faults.
//!
//! At the end every process of its session gets SIGTERM, and may make a final check. A shell dies of that signal at once, so this process adopts
//! the shell's children to learn how they end.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    os::unix::process::ExitStatusExt as _,
    path::PathBuf,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result};
use kontiki_access::cluster::Cluster;
use kontiki_host::files::PathContext as _;
use kontiki_host::process::Process;
use nix::{
    errno::Errno,
    sys::{
        prctl::set_child_subreaper,
        signal::{Signal, killpg},
    },
    unistd::{Pid, getpgid, getsid},
};
use rustix::process::{WaitOptions, waitpgid};

use crate::{
    blocking::until,
    faults::{process::is_stopped, record},
};

/// How long it may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

/// The running command; dropping it ends it.
pub(crate) struct Workload {
    child: Child,
    /// The ID of the shell, of its process group and of its session. Programs such as `timeout` leave the group.
    session: Pid,
    log: PathBuf,
}

/// How it ended.
#[derive(Clone, Debug)]
pub(crate) enum Ended {
    /// It ran until it was told to end.
    Asked,
    /// It exited with success.
    Done,
    /// It failed, and said this last.
    Failed(String),
}

impl Workload {
    /// Starts it in a session of its own, with the cluster's kubeconfig and with its output in a file.
    pub(crate) fn start(command: &str, cluster: &Cluster, namespace: &str) -> Result<Self> {
        let log = record::folder(cluster)?.join("workload.log");
        let output = File::create(&log).cannot("write", &log)?;
        let child = Command::new("setsid")
            .args(["sh", "-c", command])
            .env("KUBECONFIG", super::probes::shell::kubeconfig(cluster, namespace, false)?)
            .env("KONTIKI_DIR", &cluster.dir)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .context("cannot run setsid: install util-linux")?;
        let session = Pid::from_raw(i32::try_from(child.id())?);
        until(GRACE, PAUSE, || Ok(getsid(Some(session))? == session))?;
        Ok(Self { child, session, log })
    }

    /// Ends it if it runs, and tells how it went.
    pub(crate) fn finish(mut self) -> Result<Ended> {
        self.end(GRACE)
    }

    fn end(&mut self, grace: Duration) -> Result<Ended> {
        if let Some(status) = self.child.try_wait()? {
            let left = self.signal_all(Signal::SIGKILL)?;
            return Ok(match status.success() {
                true if left.is_empty() => Ended::Done,
                true => self.failed("it left processes whose result is not known; let it `wait` for them"),
                false => self.failed(&status.to_string()),
            });
        }
        set_child_subreaper(true)?;
        let ended = self.terminate(grace);
        set_child_subreaper(false)?;
        ended
    }

    fn terminate(&mut self, grace: Duration) -> Result<Ended> {
        let group = self.session;
        // A shell that is waiting could collect the status of a quick check just before it dies. One that was stopped dies first.
        signal(group, Signal::SIGSTOP)?;
        until(STOP_TIMEOUT, PAUSE, || {
            Ok(members(group)?.iter().all(|(own, member)| *own != group || is_stopped(member)))
        })?;
        let groups = self.signal_all(Signal::SIGTERM)?;
        signal(group, Signal::SIGCONT)?;
        let mut statuses = Vec::new();
        let in_time = until(grace, PAUSE, || self.collect(&groups, &mut statuses));
        self.signal_all(Signal::SIGKILL)?;
        self.child.wait()?;
        Ok(match statuses.iter().find(|status| !status.success()) {
            Some(status) => self.failed(&format!("{status} after SIGTERM")),
            None if !in_time? => self.failed(&format!("it did not end within {} s of SIGTERM", grace.as_secs())),
            None if statuses.is_empty() => Ended::Asked,
            None => Ended::Done,
        })
    }

    /// Returns the process groups that got the signal.
    fn signal_all(&self, which: Signal) -> Result<BTreeSet<Pid>> {
        let groups = BTreeSet::from_iter(members(self.session)?.into_iter().map(|(group, _)| group));
        groups.iter().try_for_each(|group| signal(*group, which))?;
        Ok(groups)
    }

    /// Adds the statuses that are verdicts: the shell's own, or else those of the processes that it left. True when no more will come.
    fn collect(&mut self, groups: &BTreeSet<Pid>, statuses: &mut Vec<ExitStatus>) -> Result<bool> {
        let Some(own) = self.child.try_wait()? else { return Ok(false) };
        if is_verdict(&own) {
            statuses.push(own);
            return Ok(true);
        }
        // The end of one process hands its children over, so only a pass that finds nothing is the last.
        let mut is_last = true;
        for group in groups.iter().filter_map(|group| rustix::process::Pid::from_raw(group.as_raw())) {
            match waitpgid(group, WaitOptions::NOHANG) {
                Ok(ended) => {
                    statuses.extend(ended.map(|(_, status)| ExitStatus::from_raw(status.as_raw())).filter(is_verdict));
                    is_last = false;
                }
                Err(rustix::io::Errno::CHILD) => {}
                Err(error) => return Err(error).context("cannot wait for the workload"),
            }
        }
        Ok(is_last)
    }

    fn failed(&self, how: &str) -> Ended {
        let said = fs::read(&self.log).unwrap_or_default();
        let said = String::from_utf8_lossy(&said);
        Ended::Failed(format!("{how}: {} (see {})", said.lines().last().unwrap_or_default(), self.log.display()))
    }
}

/// Whether a status says more than that SIGTERM ended the process, which shells and Java report as 143.
fn is_verdict(status: &ExitStatus) -> bool {
    status.signal() != Some(Signal::SIGTERM as i32) && status.code() != Some(143)
}

/// The processes of a session, each after its group.
fn members(session: Pid) -> Result<Vec<(Pid, Process)>> {
    let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let own = pids.map(Pid::from_raw).filter(|pid| getsid(Some(*pid)) == Ok(session));
    Ok(own.filter_map(|pid| getpgid(Some(pid)).ok().zip(Process::find(pid.as_raw()))).collect())
}

impl Drop for Workload {
    fn drop(&mut self) {
        if let Err(error) = self.end(GRACE) {
            tracing::warn!(%error, "the workload could not be stopped");
        }
    }
}

fn signal(group: Pid, signal: Signal) -> Result<()> {
    match killpg(group, signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => Err(error).context("the workload cannot be stopped"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checker_in_another_process_group_or_in_the_background_does_not_pass_unseen() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::plan(dir.path().into(), 7, 40_000, 1, 0, false);
        fs::write(dir.path().join("check"), "trap 'exit 3' TERM; echo ready; while :; do sleep 0.05; done").unwrap();
        for (end, wanted) in [("; true", "exit status: 3 after SIGTERM"), (" &", "result is not known")] {
            let mut workload =
                Workload::start(&format!("timeout 60 sh $KONTIKI_DIR/check{end}"), &cluster, "default").unwrap();
            assert!(until(GRACE, PAUSE, || Ok(fs::metadata(&workload.log)?.len() > 0)).unwrap());
            if end == " &" {
                workload.child.wait().unwrap();
            }
            let ended = format!("{:?}", workload.end(GRACE).unwrap());
            assert!(ended.contains(wanted), "{ended}");
            assert!(until(GRACE, PAUSE, || Ok(members(workload.session)?.is_empty())).unwrap());
        }
    }

    #[test]
    fn a_command_that_fails_is_told_from_one_that_was_ended() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::plan(dir.path().into(), 7, 40_000, 1, 0, false);
        let running = Workload::start("sleep 60", &cluster, "default").unwrap();
        assert!(matches!(running.finish().unwrap(), Ended::Asked));
        let mut failing = Workload::start("echo no luck; exit 4", &cluster, "default").unwrap();
        failing.child.wait().unwrap();
        let Ended::Failed(why) = failing.finish().unwrap() else { panic!("it did not fail") };
        assert!(why.contains("no luck") && why.contains('4'), "{why}");

        for (at_sigterm, grace, wanted) in [
            ("echo 7 lost; exit 1", GRACE, "exit status: 1 after SIGTERM: 7 lost"),
            ("sleep 0.2; exit 2", GRACE, "exit status: 2 after SIGTERM"),
            ("kill -KILL $$", GRACE, "(SIGKILL) after SIGTERM"),
            ("sleep 60", Duration::from_millis(100), "it did not end within"),
            ("exit 0", GRACE, "Done"),
            ("exit 143", GRACE, "Asked"),
        ] {
            let script = format!("trap '{at_sigterm}' TERM; echo ready; while :; do sleep 0.05; done");
            fs::write(dir.path().join("check"), &script).unwrap();
            for command in [&script, "cd $KONTIKI_DIR; sh check; true", "sh -c 'sh $KONTIKI_DIR/check; true' & wait"] {
                let mut workload = Workload::start(command, &cluster, "default").unwrap();
                assert!(until(GRACE, PAUSE, || Ok(fs::metadata(&workload.log)?.len() > 0)).unwrap());
                let ended = format!("{:?}", workload.end(grace).unwrap());
                assert!(ended.contains(wanted), "{command} with {at_sigterm}: {ended}");
            }
        }
    }
}
