//! The fence: kills the pod at a deadline unless the agent moves the deadline first.
//!
//! A watchdog process waits for a timer on `CLOCK_BOOTTIME`, which counts suspend. It is separate from the shim, which may be
//! blocked in a container's start or a log write, stopped, or dead. It kills by cgroup, since a container that changes its user
//! no longer dies with its parent. It kills the shim too, so an expired fence cannot be extended and starts nothing again.

use std::{
    fs, io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags},
    io::Errno,
    process::{Pid, PidfdFlags, Signal},
};

use crate::{
    child,
    protocol::{FENCED_FILE, Setup},
    sys::{self, Cloned},
};

/// Killing is repeated until the cgroups are empty. A process that outlasts this is stuck in the kernel and runs no more code.
const KILL_ROUNDS: u32 = 200;
const KILL_PAUSE: Duration = Duration::from_millis(5);

/// The fence of one pod.
#[derive(Default)]
pub(crate) struct Fence {
    /// The pod's cgroup in each hierarchy.
    cgroups: Vec<PathBuf>,
    marker: PathBuf,
    watchdog: Option<Watchdog>,
}

struct Watchdog {
    pid: u32,
    pidfd: OwnedFd,
    /// Shared with the watchdog.
    timer: OwnedFd,
    deadline: Duration,
}

impl Fence {
    /// A fence that is not armed.
    pub(crate) fn new(setup: &Setup) -> Self {
        // The shim's own cgroup is a child of the pod's.
        let of_pod = |procs: &PathBuf| Some(procs.parent()?.parent()?.to_owned());
        let cgroups = setup.cgroup_procs.iter().filter_map(of_pod).collect();
        Self { cgroups, marker: setup.pod_dir.join(FENCED_FILE), watchdog: None }
    }

    pub(crate) fn is_armed(&self) -> bool {
        self.watchdog.is_some()
    }

    /// Starts the watchdog, or extends the deadline of the one that runs.
    pub(crate) fn arm(&mut self, deadline: Duration) -> io::Result<()> {
        if self.is_armed() {
            return self.extend(deadline);
        }
        if self.cgroups.is_empty() {
            return Err(io::Error::other("the pod has no cgroup"));
        }
        if sys::boot_time()? >= deadline {
            return Err(expired());
        }
        let timer = sys::boot_timer()?;
        sys::set_timer(timer.as_fd(), deadline)?;
        let shim = rustix::process::getpid();
        let shim_fd = rustix::process::pidfd_open(shim, PidfdFlags::empty())?;
        let Cloned::Parent { pid, pidfd } = sys::clone3(0, None)? else {
            // The shim's sockets and pipes must close when the shim dies. Its standard streams are 0 to 2, so these are not.
            let ready = sys::duplicate_to(timer.as_fd(), 0, false)
                .and_then(|()| sys::duplicate_to(shim_fd.as_fd(), 1, false))
                .and_then(|()| sys::close_from(2))
                .and_then(|()| rustix::thread::set_name(c"kontiki-fence"));
            if ready.is_ok() {
                self.watch(sys::borrow(0), shim, sys::borrow(1));
            }
            sys::exit_now(0)
        };
        self.watchdog = Some(Watchdog { pid, pidfd, timer, deadline });
        Ok(())
    }

    /// Moves the deadline later. Fails once it has passed; does nothing if the fence is not armed.
    pub(crate) fn extend(&mut self, deadline: Duration) -> io::Result<()> {
        let Some(watchdog) = &mut self.watchdog else { return Ok(()) };
        if sys::boot_time()? >= watchdog.deadline {
            return Err(expired());
        }
        if deadline > watchdog.deadline {
            sys::set_timer(watchdog.timer.as_fd(), deadline)?;
            watchdog.deadline = deadline;
        }
        Ok(())
    }

    /// Stops the watchdog. Fails once the deadline has passed: the watchdog may be halfway through.
    pub(crate) fn disarm(&mut self) -> io::Result<()> {
        self.extend(Duration::MAX)?;
        if let Some(watchdog) = self.watchdog.take() {
            child::kill(watchdog.pid, &watchdog.pidfd);
        }
        Ok(())
    }

    /// Takes note of an ended child. If it was the watchdog, nothing would enforce the deadline: kills the pod and returns true.
    pub(crate) fn reaped(&mut self, pid: u32) -> bool {
        let lost = self.watchdog.take_if(|watchdog| watchdog.pid == pid).is_some();
        if lost {
            self.kill_all_but(&[rustix::process::getpid()]);
        }
        lost
    }

    /// The watchdog: waits for the deadline or the shim's death, then kills the pod.
    fn watch(&self, timer: BorrowedFd<'_>, shim: Pid, shim_fd: BorrowedFd<'_>) {
        let mut set = [PollFd::new(&timer, PollFlags::IN), PollFd::new(&shim_fd, PollFlags::IN)];
        while rustix::event::poll(&mut set, None) == Err(Errno::INTR) {}
        // The shim dies last: its death makes the agent remove the pod's directory and kill the watchdog.
        rustix::process::pidfd_send_signal(shim_fd, Signal::STOP).ok();
        self.kill_all_but(&[shim, rustix::process::getpid()]);
        if !set[0].revents().is_empty() {
            // Only for the agent's Event; the pod is dead either way.
            fs::write(&self.marker, "").ok();
        }
        rustix::process::pidfd_send_signal(shim_fd, Signal::KILL).ok();
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the watchdog has no runtime, and cgroup v1 does not signal that it is empty"
    )]
    fn kill_all_but(&self, spared: &[Pid]) {
        for _ in 0..KILL_ROUNDS {
            if self.cgroups.iter().map(|cgroup| kill_cgroup(cgroup, spared)).sum::<usize>() == 0 {
                return;
            }
            std::thread::sleep(KILL_PAUSE);
        }
    }
}

/// Kills the processes of a cgroup and its descendants, and returns how many there were.
fn kill_cgroup(cgroup: &Path, spared: &[Pid]) -> usize {
    let procs = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    let pids = procs.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?));
    let (kept, doomed): (Vec<Pid>, Vec<Pid>) = pids.partition(|pid| spared.contains(pid));
    if kept.is_empty() && !doomed.is_empty() {
        // Atomic against forks, where the kernel has it.
        fs::write(cgroup.join("cgroup.kill"), "1").ok();
    }
    for pid in &doomed {
        rustix::process::kill_process(*pid, Signal::KILL).ok();
    }
    let entries = fs::read_dir(cgroup).into_iter().flatten().flatten();
    let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    doomed.len() + children.map(|child| kill_cgroup(&child.path(), spared)).sum::<usize>()
}

fn expired() -> io::Error {
    io::Error::other("the deadline has passed")
}
