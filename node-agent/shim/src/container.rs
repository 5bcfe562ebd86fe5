//! One container's lifecycle, from its start to its exit record.

mod hooks;

use std::{
    fs,
    io::{self, Write},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
    rc::Rc,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec},
    fs::{FileType, Mode, OFlags},
    net::{AddressFamily, SocketFlags, SocketType, socketpair},
    process::PidfdFlags,
    thread::{LinkNameSpaceType, ThreadNameSpaceType},
};

use crate::{
    child::{kill, pipe},
    clock,
    error::Refusal,
    init::{self, Ends, Fault, Step},
    logs::{LogFile, Stream},
    null,
    oci::{self, Runtime, Task},
    plan::{Bounds, Plan},
    protocol::{ContainerRecord, ContainerSetup, EXIT_FILE, ExitRecord},
    sys::{self, Cloned},
    tap::Tap,
    terminal,
    user_namespace::UserNamespace,
    verify::Mismatch,
};
use hooks::{Hooks, Process};

/// A process that has not executed its program by then is killed: a mount may hang on a dead server.
const START_TIMEOUT: Timespec = Timespec { tv_sec: 30, tv_nsec: 0 };
const PIPE_SIZE: usize = 256 * 1024;
/// Clients that may be attached to one container.
const ATTACHED_MAX: usize = 16;

/// A container of this pod.
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) pid: u32,
    pub(crate) streams: [Stream; 2],
    pub(crate) log: LogFile,
    pub(crate) pidfd: OwnedFd,
    pub(crate) bounds: Bounds,
    pub(crate) placement: Placement,
    /// An OCI runtime runs it.
    pub(crate) task: Option<Rc<Task>>,
    /// The writing end of its standard input.
    stdin: Option<OwnedFd>,
    terminal: bool,
    pub(crate) started_nanos: i64,
    folder: PathBuf,
    oom_events: Option<PathBuf>,
    exit: Option<ExitRecord>,
    hooks: Hooks,
}

/// Where the processes of a container belong.
pub(crate) struct Placement {
    /// Directory of a cgroup2 group in which a process is born.
    pub(crate) cgroup2: Option<PathBuf>,
    /// Further `cgroup.procs` files.
    pub(crate) cgroup_procs: Vec<PathBuf>,
    pub(crate) oom_score_adj: Option<i32>,
}

/// The shim's ends of the pipes through which a new process is let go and reports a fault.
pub(crate) struct SyncPipes {
    go: OwnedFd,
    fault: OwnedFd,
}

/// The shim's ends of a new process's standard streams.
struct Streams {
    stdin: Option<OwnedFd>,
    stdout: Option<OwnedFd>,
    stderr: Option<OwnedFd>,
    console: Option<OwnedFd>,
}

impl Container {
    /// Starts a container; returns when its program is executed. It joins the PID namespace of the process
    /// `pid_namespace`, if that is given.
    pub(crate) fn start(
        id: &str,
        setup: &ContainerSetup,
        folder: PathBuf,
        pid_namespace: Option<(u32, &OwnedFd)>,
        users: Option<Rc<UserNamespace>>,
        runtime: Option<&Rc<Runtime>>,
    ) -> Result<Self, Refusal> {
        let plan = Plan::new(setup, users)?;
        let mut hooks = Hooks::new(id, setup, &folder, &plan.bounds)?;
        let log = LogFile::open(&setup.log_path)
            .map_err(|error| Refusal::create(format!("log file {}: {error}", setup.log_path.display())))?;
        let (ends, sync, mut streams) = pipes(setup).map_err(Refusal::no_process)?;
        for end in &ends.stdio {
            own(end, plan.bounds.uid_on_node()).map_err(Refusal::no_process)?;
        }
        let placement = Placement {
            cgroup2: setup.cgroup2.clone(),
            cgroup_procs: setup.cgroup_procs.clone(),
            oom_score_adj: setup.oom_score_adj,
        };
        let (pid, pidfd, task) = if let Some(runtime) = runtime {
            let beside = pid_namespace.map(|(pid, _)| pid);
            let started = runtime.start(id, setup, &plan, &folder, &ends.stdio, beside);
            let (task, oci::Process { pid, pidfd, console }) = started.inspect_err(|_| hooks.after_stop())?;
            streams.console = console;
            (pid, pidfd, Some(Rc::new(task)))
        } else {
            let (pid, pidfd) = clone(setup, &plan, &ends, &placement, pid_namespace).map_err(Refusal::no_process)?;
            (pid, pidfd, None)
        };
        drop(ends);
        let process = Process { pid, pidfd: &pidfd, bounds: &plan.bounds, placement: &placement };
        let paused = |pause| hooks.during(pause, &process);
        let released = match task {
            Some(_) => Ok(()),
            None => release_in_steps(pid, &placement, &sync, |fault| words(fault, setup), paused),
        };
        let started = released.and_then(|()| streams.take_terminal());
        if let Err(refusal) = started.and_then(|()| hooks.after_start(&process)) {
            kill(pid, &pidfd);
            if let Some(task) = &task {
                task.delete();
            }
            hooks.after_stop();
            return Err(refusal);
        }
        Ok(Self {
            id: id.to_owned(),
            pid,
            streams: [(streams.stdout, "stdout"), (streams.stderr, "stderr")]
                .map(|(pipe, name)| Stream::new(pipe, name, setup.partial_last_line)),
            log,
            pidfd,
            bounds: plan.bounds,
            placement,
            task,
            stdin: streams.stdin,
            terminal: setup.terminal,
            started_nanos: clock::now_nanos(),
            folder,
            oom_events: setup.oom_events.clone(),
            exit: None,
            hooks,
        })
    }

    /// Begins to copy the output to these pipes; returns the writing end of the input, and whether it is a terminal.
    pub(crate) fn attach(&mut self, pipes: [Option<OwnedFd>; 2]) -> Result<(Option<OwnedFd>, bool), Refusal> {
        self.require_running()?;
        for (stream, pipe) in self.streams.iter_mut().zip(pipes) {
            let Some(pipe) = pipe else { continue };
            if stream.taps.len() == ATTACHED_MAX {
                return Err(Refusal::refused(format!("{ATTACHED_MAX} clients are attached already")));
            }
            // A stream that has ended says so at once, by the end of the pipe.
            if stream.pipe.is_some() {
                stream.taps.push(Tap::new(pipe).map_err(|error| Refusal::refused(error.to_string()))?);
            }
        }
        let stdin = self.stdin.as_ref().map(OwnedFd::try_clone).transpose();
        Ok((stdin.map_err(|error| Refusal::refused(error.to_string()))?, self.terminal))
    }

    /// The standard input ends. A terminal has no end but that of its process.
    pub(crate) fn close_stdin(&mut self) {
        if !self.terminal {
            self.stdin = None;
        }
    }

    pub(crate) fn runs(&self) -> bool {
        self.exit.is_none()
    }

    pub(crate) fn require_running(&self) -> Result<(), Refusal> {
        if self.runs() { Ok(()) } else { Err(self.exited()) }
    }

    fn exited(&self) -> Refusal {
        Refusal::not_found(format!("container {} has exited", self.id))
    }

    pub(crate) fn record(&self) -> ContainerRecord {
        let (id, exit) = (self.id.clone(), self.exit.clone());
        ContainerRecord { id, pid: self.pid, started_nanos: self.started_nanos, exit }
    }

    pub(crate) fn signal(&self, number: i32) -> Result<(), Refusal> {
        self.require_running()?;
        if let Some(task) = self.task.as_ref().filter(|task| task.is_in_gvisor()) {
            return task.kill(None, number);
        }
        sys::send_signal(self.pidfd.as_fd(), number).map_err(|error| match error {
            rustix::io::Errno::SRCH => self.exited(),
            error => Refusal::refused(format!("signal {number}: {error}")),
        })
    }

    /// Has the OCI runtime, if there is one, remove the ended container.
    pub(crate) fn delete(&self) {
        if let Some(task) = &self.task {
            task.delete();
        }
    }

    /// Writes down how the process ended, once its output is in the log.
    pub(crate) fn ended(&mut self, code: i32, signal: Option<i32>, buffer: &mut [u8]) -> ExitRecord {
        let code = self.task.as_ref().and_then(|task| task.exit_code()).unwrap_or(code);
        let mut entries = Vec::new();
        for stream in &mut self.streams {
            stream.drain(buffer, &mut entries, &mut self.log);
        }
        self.stdin = None;
        let oom_killed = code != 0 && self.oom_events.as_deref().is_some_and(saw_oom_kill);
        let (started_nanos, finished_nanos) = (self.started_nanos, clock::now_nanos());
        let exit = ExitRecord { code, signal, oom_killed, started_nanos, finished_nanos };
        // Before anybody learns of the end, and starts the container again.
        self.hooks.after_stop();
        if let Err(error) = write_exit(&self.folder, &exit) {
            // The agent still hears of it by socket; this line is for the shim's own log file.
            drop(writeln!(io::stderr(), "{}: {EXIT_FILE}: {error}", self.folder.display()));
        }
        self.exit = Some(exit.clone());
        exit
    }
}

impl Placement {
    pub(crate) fn open(&self) -> rustix::io::Result<Option<OwnedFd>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        self.cgroup2.as_ref().map(|path| rustix::fs::open(path, flags, Mode::empty())).transpose()
    }
}

impl Streams {
    /// The terminal the process has made, if it was to make one.
    fn take_terminal(&mut self) -> Result<(), Refusal> {
        let Some(console) = self.console.take() else { return Ok(()) };
        let failed = |what: &str| Refusal::create(format!("taking over the container's terminal: {what}"));
        let near = terminal::take(&console).map_err(|error| failed(&error.to_string()))?;
        self.stdin = Some(near.try_clone().map_err(|error| failed(&error.to_string()))?);
        self.stdout = Some(near);
        Ok(())
    }
}

/// Makes a container's first process, which waits until it is released.
fn clone(
    setup: &ContainerSetup,
    plan: &Plan,
    ends: &Ends,
    placement: &Placement,
    pid_namespace: Option<(u32, &OwnedFd)>,
) -> io::Result<(u32, OwnedFd)> {
    let group = placement.open()?;
    let group = group.as_ref().map(AsFd::as_fd);
    let cloned = match pid_namespace {
        Some((_, member)) => clone_beside(member, libc::CLONE_NEWNS, group),
        None => sys::clone3(libc::CLONE_NEWNS | if setup.private_pid { libc::CLONE_NEWPID } else { 0 }, group),
    };
    match cloned? {
        Cloned::Child => init::run(plan, ends),
        Cloned::Parent { pid, pidfd } => Ok((pid, pidfd)),
    }
}

/// A program that opens /dev/stdout again does it as its own user. What is no pipe is not the container's.
pub(crate) fn own(end: &OwnedFd, uid: u32) -> rustix::io::Result<()> {
    if FileType::from_raw_mode(rustix::fs::fstat(end)?.st_mode) != FileType::Fifo {
        return Ok(());
    }
    rustix::fs::fchown(end, Some(rustix::fs::Uid::from_raw(uid)), None)
}

/// Makes a process in the PID namespace of the process `member`. The shim itself stays in its own.
fn clone_beside(member: &OwnedFd, flags: i32, cgroup: Option<BorrowedFd<'_>>) -> io::Result<Cloned> {
    let own = rustix::process::pidfd_open(rustix::process::getpid(), PidfdFlags::empty())?;
    let choose =
        |of: &OwnedFd| rustix::thread::move_into_thread_name_spaces(of.as_fd(), ThreadNameSpaceType::PROCESS_ID);
    choose(member)?;
    let cloned = sys::clone3(flags, cgroup);
    if !matches!(cloned, Ok(Cloned::Child)) {
        choose(&own)?;
    }
    cloned
}

/// Makes a process in the mount and PID namespaces of the process `member`. The container sees it from its first
/// moment, and may read its mount table, so it must never have the node's.
pub(crate) fn clone_inside(member: &OwnedFd, cgroup: Option<BorrowedFd<'_>>) -> io::Result<Cloned> {
    let home = fs::File::open("/proc/thread-self/ns/mnt")?;
    rustix::thread::move_into_thread_name_spaces(member.as_fd(), ThreadNameSpaceType::MOUNT)?;
    let cloned = clone_beside(member, 0, cgroup);
    if !matches!(cloned, Ok(Cloned::Child))
        && rustix::thread::move_into_link_name_space(home.as_fd(), Some(LinkNameSpaceType::Mount)).is_err()
    {
        // Every path of the shim would lead to the container's files. The agent makes a new sandbox.
        sys::exit_now(1);
    }
    cloned
}

/// The pipes that hold a new process back, and the process's ends with these standard streams.
pub(crate) fn sync_pipes(stdio: [OwnedFd; 3], console: Option<OwnedFd>) -> rustix::io::Result<(Ends, SyncPipes)> {
    let ((go_read, go), (fault, fault_write)) = (pipe()?, pipe()?);
    Ok((Ends { go: go_read, fault: fault_write, stdio, console }, SyncPipes { go, fault }))
}

fn pipes(setup: &ContainerSetup) -> rustix::io::Result<(Ends, SyncPipes, Streams)> {
    if setup.terminal {
        let flags = SocketFlags::CLOEXEC;
        let (near, far) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        let (ends, sync) = sync_pipes([null::open()?, null::open()?, null::open()?], Some(far))?;
        return Ok((ends, sync, Streams { stdin: None, stdout: None, stderr: None, console: Some(near) }));
    }
    let ((stdout, stdout_write), (stderr, stderr_write)) = (pipe()?, pipe()?);
    for end in [&stdout, &stderr] {
        rustix::fs::fcntl_setfl(end, OFlags::NONBLOCK)?;
        // A user's pipe quota may refuse; the default size works too.
        rustix::pipe::fcntl_setpipe_size(end, PIPE_SIZE).ok();
    }
    let (stdin_read, stdin) = match setup.stdin {
        true => pipe().map(|(read, write)| (read, Some(write)))?,
        false => (null::open()?, None),
    };
    let (ends, sync) = sync_pipes([stdin_read, stdout_write, stderr_write], None)?;
    Ok((ends, sync, Streams { stdin, stdout: Some(stdout), stderr: Some(stderr), console: None }))
}

/// Puts the new process where it belongs, lets it go, and waits until it has executed its program.
pub(crate) fn release(
    pid: u32,
    placement: &Placement,
    sync: &SyncPipes,
    words: impl FnOnce(Fault) -> Refusal,
) -> Result<(), Refusal> {
    release_in_steps(pid, placement, sync, words, |_| Ok(()))
}

/// As [`release`], for a process that pauses on its way.
fn release_in_steps(
    pid: u32,
    placement: &Placement,
    sync: &SyncPipes,
    words: impl FnOnce(Fault) -> Refusal,
    paused: impl Fn(u16) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    for procs in &placement.cgroup_procs {
        fs::write(procs, pid.to_string()).map_err(|error| Refusal::create(format!("{}: {error}", procs.display())))?;
    }
    if let Some(adjustment) = placement.oom_score_adj {
        // Lowering needs a capability that nodes may lack; the agent says so once, and pods run without.
        drop(fs::write(format!("/proc/{pid}/oom_score_adj"), adjustment.to_string()));
    }
    loop {
        match advance(sync)? {
            None => return Ok(()),
            Some(Fault { step: Step::Wait, index, errno: 0 }) => paused(index)?,
            Some(fault) => return Err(words(fault)),
        }
    }
}

/// Lets a waiting process go on; returns what it reports next, or `None` when it has executed its program.
fn advance(sync: &SyncPipes) -> Result<Option<Fault>, Refusal> {
    let failed = |what: &str| Refusal::create(format!("starting the container's process: {what}"));
    rustix::io::write(&sync.go, &[1]).map_err(|error| failed(&error.to_string()))?;
    let mut wait = [PollFd::new(&sync.fault, PollFlags::IN)];
    loop {
        match rustix::event::poll(&mut wait, Some(&START_TIMEOUT)) {
            Ok(0) => return Err(failed("it hangs before exec")),
            Ok(_) => break,
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(failed(&error.to_string())),
        }
    }
    let mut bytes = [0; Fault::LEN];
    match rustix::io::read(&sync.fault, &mut bytes) {
        Ok(0) => Ok(None),
        Ok(Fault::LEN) => Fault::decode(bytes).map(Some).ok_or_else(|| failed("unknown fault")),
        Ok(_) => Err(failed("torn fault")),
        Err(error) => Err(failed(&error.to_string())),
    }
}

/// Says what a fault means.
fn words(fault: Fault, setup: &ContainerSetup) -> Refusal {
    let index = usize::from(fault.index);
    let error = rustix::io::Errno::from_raw_os_error(fault.errno);
    let create = |what: String| Refusal::create(format!("{what}: {}", text(error)));
    let pick = |list: &[String]| list.get(index).cloned().unwrap_or_default();
    match fault.step {
        Step::Wait => create("waiting for the cgroups".to_owned()),
        Step::AppArmor => create(format!("applying AppArmor profile {:?}", setup.apparmor.as_deref().unwrap_or(""))),
        Step::Namespaces => create("creating namespaces".to_owned()),
        Step::Root => create("preparing the root file system".to_owned()),
        Step::Filesystem => {
            let at = setup.filesystems.get(index).map_or("", |filesystem| &filesystem.target);
            create(format!("mounting {at}"))
        }
        Step::Device => create(format!(
            "creating device {}",
            setup.devices.get(index).map_or("links", |device| device.path.as_str())
        )),
        Step::Mask => create(format!("masking {}", pick(&setup.masked_paths))),
        Step::ReadOnly => create(format!("making {} read-only", pick(&setup.read_only_paths))),
        Step::Bind => create(setup.binds.get(index).map_or_else(String::new, |bind| {
            format!("mounting {} at {}", bind.source.display(), bind.target.display())
        })),
        Step::Redirected => {
            let at = setup.binds.get(index).map_or(Path::new(""), |bind| &bind.target).display();
            Refusal::create(format!(
                "mount path {at} leads to /proc or to the root: remove the link, or mount elsewhere"
            ))
        }
        Step::Verify => Refusal::create(Mismatch::words(fault.index)),
        Step::Pivot => create("changing the root file system".to_owned()),
        Step::Terminal => create("creating a terminal in /dev/pts, which no volume may cover".to_owned()),
        Step::Streams => create("connecting the standard streams".to_owned()),
        Step::Session => create("taking the terminal".to_owned()),
        Step::Privileges => create("limiting privileges".to_owned()),
        Step::User => create("changing the user".to_owned()),
        Step::Filter => create("installing the seccomp filter".to_owned()),
        Step::WorkingDirectory => Refusal::run(format!("chdir to cwd ({:?}): {}", setup.cwd, text(error))),
        Step::Exec => Refusal::run(exec_words(&setup.args[0], error)),
    }
}

/// The words that other runtimes use, since people search for them.
pub(crate) fn exec_words(program: &str, error: rustix::io::Errno) -> String {
    match error {
        rustix::io::Errno::NOENT if !program.contains('/') => {
            format!("exec: {program:?}: executable file not found in $PATH")
        }
        rustix::io::Errno::NOENT => format!("exec: {program:?}: stat {program}: no such file or directory"),
        error => format!("exec: {program:?}: {}", text(error)),
    }
}

/// The kernel's text as C prints it, without the number that Rust adds.
pub(crate) fn text(error: rustix::io::Errno) -> String {
    let text = io::Error::from(error).to_string().to_lowercase();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

fn saw_oom_kill(events: &Path) -> bool {
    let text = fs::read_to_string(events).unwrap_or_default();
    text.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count.trim() != "0")
}

fn write_exit(folder: &Path, exit: &ExitRecord) -> io::Result<()> {
    let temporary = folder.join(format!("{EXIT_FILE}.tmp"));
    fs::write(&temporary, serde_json::to_vec(exit)?)?;
    fs::rename(temporary, folder.join(EXIT_FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_errors_use_the_familiar_words() {
        use rustix::io::Errno;
        assert_eq!(exec_words("foo", Errno::NOENT), "exec: \"foo\": executable file not found in $PATH");
        assert_eq!(exec_words("/foo", Errno::NOENT), "exec: \"/foo\": stat /foo: no such file or directory");
        assert_eq!(exec_words("/foo", Errno::ACCESS), "exec: \"/foo\": permission denied");
        assert_eq!(exec_words("/foo", Errno::NOEXEC), "exec: \"/foo\": exec format error");
    }
}
