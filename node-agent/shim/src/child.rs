//! Pipes to a child process, and killing one.

use std::os::fd::OwnedFd;

use rustix::{
    pipe::PipeFlags,
    process::{Pid, Signal, WaitOptions},
};

pub(crate) fn pipe() -> rustix::io::Result<(OwnedFd, OwnedFd)> {
    rustix::pipe::pipe_with(PipeFlags::CLOEXEC)
}

/// Ends and reaps a process that did not get as far as its program.
pub(crate) fn kill(pid: u32, pidfd: &OwnedFd) {
    rustix::process::pidfd_send_signal(pidfd, Signal::KILL).ok();
    reap(pid);
}

fn reap(pid: u32) {
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return };
    while let Err(rustix::io::Errno::INTR) = rustix::process::waitpid(Some(pid), WaitOptions::empty()) {}
}
