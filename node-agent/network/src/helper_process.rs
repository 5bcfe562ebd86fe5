//! Starts, finds and ends the processes that outlive the agent: cluster DNS, and WireGuard in user space.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::io::unix::AsyncFd;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

/// How long a killed process is waited for.
const EXIT_MAX: Duration = Duration::from_secs(5);

/// A pidfd, which no other process can inherit as it can a pid.
pub(crate) struct Handle(AsyncFd<OwnedFd>);

impl Handle {
    pub(crate) fn open(pid: Option<i32>) -> io::Result<Self> {
        let pid = pid.and_then(Pid::from_raw).ok_or_else(|| io::Error::other("the process has no pid"))?;
        Ok(Self(sys::poll::register(pidfd_open(pid, PidfdFlags::empty())?)?))
    }

    pub(crate) fn signal(&self, signal: Signal) {
        // It may have ended already.
        pidfd_send_signal(&self.0, signal).ok();
    }

    pub(crate) async fn kill(self) {
        self.signal(Signal::KILL);
        timeout(EXIT_MAX, self.0.readable()).await.ok();
    }
}

/// A subcommand of `program`, a `kontiki` executable, that inherits nothing.
pub(crate) fn command(program: &Path, subcommand: &str) -> Command {
    let mut command = Command::new(program);
    command.arg0("kontiki").arg(subcommand).env_clear().current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
    command
}

/// A path to `name` that fits a socket address, however long that of the directory is.
pub(crate) fn short_path(directory: &File, name: &str) -> PathBuf {
    Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name)
}

/// The process that listens at `socket` in the run directory, and a connection to it.
pub(crate) async fn connect(run_dir: &Path, socket: &str) -> io::Result<(Handle, UnixStream)> {
    let directory = File::open(run_dir)?;
    let stream = UnixStream::connect(short_path(&directory, socket)).await?;
    Ok((Handle::open(stream.peer_cred()?.pid())?, stream))
}

/// Kills the process that listens at `socket`, if there is one, and removes its socket and its log.
pub(crate) async fn stop(run_dir: &Path, socket: &str, log: &str) -> io::Result<()> {
    if let Ok((process, _)) = connect(run_dir, socket).await {
        process.kill().await;
    }
    [socket, log].iter().try_for_each(|name| linux::files::remove_all(&run_dir.join(name)))
}
