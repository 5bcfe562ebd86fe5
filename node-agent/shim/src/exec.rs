//! Exec: runs another process in a running container, with the container's confinement and streams from the agent.

use std::{
    fs,
    io::ErrorKind,
    os::fd::{AsFd, OwnedFd},
    rc::Rc,
};

use crate::{
    child,
    container::{self, Container},
    error::Refusal,
    init::{self, Fault, Join, Profile, Step},
    null,
    oci::{Process, Task},
    protocol::ExecSetup,
    sys::{self, Cloned},
    terminal,
    verify::Mismatch,
};

/// A process that the shim started beside a container's first one.
pub(crate) struct Exec {
    /// The agent's name for it.
    pub(crate) number: u64,
    pub(crate) pid: u32,
    pidfd: OwnedFd,
    /// The near end of the terminal that an OCI runtime has made, until the agent gets it.
    pub(crate) terminal: Option<OwnedFd>,
    /// In gVisor: its container, and its process ID there.
    inner: Option<(Rc<Task>, String)>,
}

impl Exec {
    /// Starts the program; returns when it is executed.
    pub(crate) fn start(
        number: u64,
        container: &Container,
        setup: &ExecSetup,
        mut stdio: [OwnedFd; 3],
    ) -> Result<Self, Refusal> {
        null::replace(&mut stdio).map_err(|error| Refusal::create(format!("making a null device: {error}")))?;
        if let Some(task) = &container.task {
            return Self::delegate(number, container, task, setup, &stdio);
        }
        let program = container.bounds.program(&setup.args, &setup.env)?;
        let uid = container.bounds.uid_on_node();
        match setup.terminal {
            true => rustix::fs::fchown(&stdio[0], Some(rustix::fs::Uid::from_raw(uid)), None),
            false => stdio.iter().try_for_each(|end| container::own(end, uid)),
        }
        .map_err(Refusal::no_process)?;
        let (ends, sync) = container::sync_pipes(stdio, None).map_err(Refusal::no_process)?;
        let group = container.placement.open().map_err(Refusal::no_process)?;
        let profile = Profile::of(&container.bounds).map_err(Refusal::no_process)?;
        let mut cloned = container::clone_inside(&container.pidfd, group.as_ref().map(AsFd::as_fd));
        // A cgroup that has enabled controllers for its children takes no process, as with Docker or systemd in a container.
        if cloned.as_ref().is_err_and(|error| error.kind() == ErrorKind::ResourceBusy)
            && let Some(nested) = nested_cgroup(container)
        {
            cloned = container::clone_inside(&container.pidfd, Some(nested.as_fd()));
        }
        let Cloned::Parent { pid, pidfd } = cloned.map_err(Refusal::no_process)? else {
            let (container, bounds) = (container.pidfd.as_fd(), &container.bounds);
            init::join(&Join { container, profile, bounds, program: &program, terminal: setup.terminal }, &ends)
        };
        drop(ends);
        if let Err(refusal) = container::release(pid, &container.placement, &sync, |fault| words(fault, setup)) {
            child::kill(pid, &pidfd);
            return Err(refusal);
        }
        Ok(Self { number, pid, pidfd, terminal: None, inner: None })
    }

    /// Only the container's OCI runtime knows what confines its processes.
    fn delegate(
        number: u64,
        container: &Container,
        task: &Rc<Task>,
        setup: &ExecSetup,
        stdio: &[OwnedFd; 3],
    ) -> Result<Self, Refusal> {
        let failed = |error: rustix::io::Errno| Refusal::create(format!("connecting the standard streams: {error}"));
        stdio.iter().try_for_each(|end| container::own(end, container.bounds.uid_on_node())).map_err(failed)?;
        let started = task.exec(&setup.args, &container.bounds.env_with(&setup.env), setup.terminal, stdio);
        let (Process { pid, pidfd, console }, inner) = started.map_err(Refusal::run)?;
        let terminal = console.as_ref().map(terminal::take).transpose().map_err(failed)?;
        Ok(Self { number, pid, pidfd, terminal, inner: inner.map(|pid| (Rc::clone(task), pid)) })
    }

    pub(crate) fn signal(&self, number: i32) -> Result<(), Refusal> {
        if let Some((task, pid)) = &self.inner {
            return task.kill(Some(pid.as_str()), number);
        }
        sys::send_signal(self.pidfd.as_fd(), number)
            .map_err(|error| Refusal::not_found(format!("signal {number}: {error}")))
    }
}

/// The cgroup of the container's first process, if that is below the container's own.
fn nested_cgroup(container: &Container) -> Option<OwnedFd> {
    let top = container.placement.cgroup2.as_ref()?;
    let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", container.pid)).ok()?;
    let path = cgroups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let (_, below) = path.split_once(&format!("/{}/", top.file_name()?.to_str()?))?;
    fs::File::open(top.join(below.trim_start_matches('/'))).ok().map(OwnedFd::from)
}

fn words(fault: Fault, setup: &ExecSetup) -> Refusal {
    let error = rustix::io::Errno::from_raw_os_error(fault.errno);
    match fault.step {
        Step::Exec => Refusal::run(container::exec_words(&setup.args[0], error)),
        Step::Verify => Refusal::create(Mismatch::words(fault.index)),
        step => Refusal::create(format!("joining the container: {step:?}: {}", container::text(error))),
    }
}
