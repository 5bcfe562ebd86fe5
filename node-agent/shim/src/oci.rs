//! Runs a pod's containers through an OCI runtime of the node, by the command line that runc has established.
//!
//! The shim mounts the root file system and the volumes, resolves the user, and keeps the streams, as for any container. The
//! runtime creates the process, which the shim inherits as the subreaper. A process in gVisor is not a process of the node,
//! so a `runsc` that waits for it stands in for it.

use std::{
    cell::RefCell,
    fs::{self, File},
    io,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::net::UnixListener,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    rc::Rc,
    time::Instant,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec},
    fs::{CWD, Mode, StatVfsMountFlags},
    mount::{MountFlags, MoveMountFlags},
    process::{Pid, PidfdFlags, WaitId, WaitIdOptions, WaitOptions, WaitStatus},
};
use serde_json::{Value, json};

use crate::{
    cancellation, child,
    error::{Refusal, during},
    null, overlay,
    plan::Plan,
    protocol::{ContainerSetup, GvisorSetup, OCI_PATH, OCI_TIMEOUT, OciSetup, PAUSE},
    sys,
};

/// Files in a bundle, which is the runtime's working directory.
const CONFIG: &str = "config.json";
const PROCESS: &str = "process.json";
const LOG: &str = "runtime.log";
const PID: &str = "pid";
const INNER_PID: &str = "inner-pid";
const CONSOLE: &str = "console.sock";
const WAITED: &str = "waited.json";

const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 10_000_000 };
/// Characters of a runtime's error that are passed on.
const MESSAGE_MAX: usize = 2000;
/// The exit code of a container whose gVisor has died.
const KILLED: i32 = 137;
/// A runtime that remounts a volume clears the flags that its options lack.
const MOUNT_FLAGS: [(StatVfsMountFlags, &str); 4] = [
    (StatVfsMountFlags::RDONLY, "ro"),
    (StatVfsMountFlags::NOSUID, "nosuid"),
    (StatVfsMountFlags::NODEV, "nodev"),
    (StatVfsMountFlags::NOEXEC, "noexec"),
];

/// The namespaces in which the shim may have left the node: their types in a configuration, and their files.
pub(crate) const POD_NAMESPACES: [(&str, &str); 3] = [("network", "net"), ("ipc", "ipc"), ("uts", "uts")];

/// The pod's OCI runtime.
pub(crate) struct Runtime {
    program: String,
    flags: Vec<String>,
    /// Holds the runtime's state, and the bundle of gVisor's sandbox.
    dir: PathBuf,
    /// The ID of gVisor's sandbox.
    sandbox_id: Option<String>,
    /// The process of gVisor's sandbox.
    pub(crate) sandbox_pid: Option<u32>,
    /// Children that have ended during a deletion.
    reaped: RefCell<Vec<(Pid, WaitStatus)>>,
}

/// A container, as the runtime knows it.
pub(crate) struct Task {
    runtime: Rc<Runtime>,
    id: String,
    bundle: PathBuf,
    /// The `process` of its configuration.
    process: Value,
    oom_score_adj: Option<i32>,
}

/// A child of the shim that the runtime has started.
pub(crate) struct Process {
    pub(crate) pid: u32,
    pub(crate) pidfd: OwnedFd,
    /// The near end of its terminal can be received from this.
    pub(crate) console: Option<OwnedFd>,
}

/// What the runtime's command, and so all that it starts, is given.
#[derive(Default)]
struct SpawnOptions<'a> {
    stdio: Option<&'a [OwnedFd; 3]>,
    cgroup_procs: Vec<PathBuf>,
    oom_score_adj: Option<i32>,
    /// The files of namespaces to enter.
    namespaces: Vec<PathBuf>,
}

impl Runtime {
    /// With gVisor, starts the pod's sandbox.
    pub(crate) fn open(setup: &OciSetup, pod_dir: &Path) -> Result<Self, String> {
        let (program, flags) = setup.command.split_first().ok_or("the OCI runtime has no program")?;
        let mut runtime = Self {
            program: program.clone(),
            flags: flags.to_vec(),
            dir: pod_dir.join("oci"),
            sandbox_id: setup.gvisor.as_ref().map(|gvisor| gvisor.id.clone()),
            sandbox_pid: None,
            reaped: RefCell::default(),
        };
        fs::create_dir_all(&runtime.dir).map_err(during(runtime.dir.display()))?;
        if let Some(gvisor) = &setup.gvisor {
            // The agent puts the sandbox into a cgroup itself, and gVisor would take the whole pod's.
            runtime.flags.push("--ignore-cgroups".to_owned());
            let pid = runtime.start_sandbox(gvisor).inspect_err(|_| runtime.delete_sandbox())?;
            runtime.sandbox_pid = Some(pid);
        }
        Ok(runtime)
    }

    fn is_gvisor(&self) -> bool {
        self.sandbox_id.is_some()
    }

    /// gVisor lives as long as its first container, whose root holds nothing but a copy of the shim that pauses.
    fn start_sandbox(&self, gvisor: &GvisorSetup) -> Result<u32, String> {
        let root = self.dir.join("root");
        let prepare = || -> io::Result<()> {
            fs::create_dir(&root)?;
            // The pod's directory may be on a file system that executes nothing.
            rustix::mount::mount("tmpfs", &root, "tmpfs", MountFlags::empty(), c"mode=755")?;
            fs::copy("/proc/self/exe", root.join(PAUSE))?;
            fs::write(self.dir.join(CONFIG), gvisor.config.to_string())
        };
        let options =
            SpawnOptions { cgroup_procs: gvisor.cgroup_procs.clone(), oom_score_adj: Some(0), ..Default::default() };
        with_own_mounts(|| {
            prepare().map_err(during("preparing gVisor's sandbox"))?;
            self.launch(&self.dir, &gvisor.id, false, &options)
        })?;
        Ok(adopt(&self.dir, None)?.pid)
    }

    pub(crate) fn delete_sandbox(&self) {
        if let Some(id) = &self.sandbox_id {
            self.delete(&self.dir, id);
        }
    }

    /// The children that have ended and that `wait` no longer returns.
    pub(crate) fn take_reaped(&self) -> Vec<(Pid, WaitStatus)> {
        self.reaped.take()
    }

    /// Starts a container. `beside` is a process whose PID namespace it joins.
    pub(crate) fn start(
        self: &Rc<Self>,
        id: &str,
        setup: &ContainerSetup,
        plan: &Plan,
        bundle: &Path,
        stdio: &[OwnedFd; 3],
        beside: Option<u32>,
    ) -> Result<(Task, Process), Refusal> {
        // An agent of an earlier release asks for an ordinary container, which would be outside the pod's sandbox.
        let unknown = "the pod has an OCI runtime, which this release of the agent does not know: recreate the pod";
        let mut config = setup.oci.clone().ok_or_else(|| Refusal::create(unknown))?;
        self.complete(&mut config, plan, beside);
        let mut options = SpawnOptions { stdio: Some(stdio), oom_score_adj: setup.oom_score_adj, ..Default::default() };
        if !setup.hooks.is_empty() {
            // Hooks expect the node's namespaces and get the runtime's, so the container cannot inherit the pod's.
            options.namespaces.extend(POD_NAMESPACES.map(|(_, name)| setup.node_namespaces.join(name)));
            for (kind, name) in POD_NAMESPACES {
                join_namespace(&mut config, kind, name, std::process::id());
            }
        }
        if let Some(sandbox) = self.sandbox_pid {
            // For the process that serves the container's files.
            options.cgroup_procs.clone_from(&setup.cgroup_procs);
            options.cgroup_procs.extend(setup.cgroup2.as_ref().map(|group| group.join("cgroup.procs")));
            set_oom_score(&sandbox.to_string(), setup.oom_score_adj);
        }
        let console = setup.terminal.then(|| listen(bundle)).transpose().map_err(Refusal::create)?;
        let launched = with_own_mounts(|| {
            attach(plan, bundle, &mut config).map_err(during("mounting the container's files"))?;
            fs::write(bundle.join(CONFIG), config.to_string()).map_err(during(CONFIG))?;
            self.launch(bundle, id, setup.terminal, &options)
        });
        let (runtime, process, oom_score_adj) = (Rc::clone(self), config["process"].take(), setup.oom_score_adj);
        let task = Task { runtime, id: id.to_owned(), bundle: bundle.to_owned(), process, oom_score_adj };
        match launched.and_then(|()| task.first_process(console.as_ref())) {
            Ok(process) => Ok((task, process)),
            Err(message) => {
                task.delete();
                Err(Refusal::run(message))
            }
        }
    }

    /// Adds what the agent cannot know.
    fn complete(&self, config: &mut Value, plan: &Plan, beside: Option<u32>) {
        let (process, user) = (&mut config["process"], &plan.bounds.identity);
        process["user"] = json!({ "uid": user.uid, "gid": user.gid, "additionalGids": user.groups });
        process["env"] = json!(plan.bounds.env_with(&[]));
        if self.is_gvisor() {
            if user.uid != 0 {
                // Linux clears these at the exec of another user than root; gVisor leaves them.
                process["capabilities"]["effective"] = json!([]);
                process["capabilities"]["permitted"] = json!([]);
            }
        } else if let Some(pid) = beside {
            join_namespace(config, "pid", "pid", pid);
        }
        for device in config["linux"]["devices"].as_array_mut().into_iter().flatten() {
            for (key, own) in [("uid", user.uid), ("gid", user.gid)] {
                if device[key].is_null() {
                    device[key] = json!(own);
                }
            }
        }
    }

    /// runc takes a container's streams at `create`, and gVisor at `start`.
    fn launch(&self, bundle: &Path, id: &str, terminal: bool, options: &SpawnOptions<'_>) -> Result<(), String> {
        let (path, pid_file) = (bundle.to_string_lossy(), bundle.join(PID).to_string_lossy().into_owned());
        let mut create = vec!["create", "--bundle", &*path, "--pid-file", pid_file.as_str()];
        if terminal {
            create.extend(["--console-socket", CONSOLE]);
        }
        create.push(id);
        self.run(bundle, &create, options)?;
        self.run(bundle, &["start", id], options)
    }

    /// Best effort: the agent kills and removes whatever is left.
    fn delete(&self, bundle: &Path, id: &str) {
        let command = self.command(bundle, &["delete", "--force", id], &SpawnOptions::default());
        // gVisor waits until its processes have been reaped.
        command.and_then(|mut command| self.finish(&command.spawn()?, true)).ok();
    }

    fn run(&self, bundle: &Path, args: &[&str], options: &SpawnOptions<'_>) -> Result<(), String> {
        let ran = self.command(bundle, args, options).and_then(|mut command| self.finish(&command.spawn()?, false));
        let why = match ran {
            Ok(0) => return Ok(()),
            Ok(code) => last_error(bundle).unwrap_or_else(|| format!("exit code {code}")),
            Err(error) => error.to_string(),
        };
        Err(format!("{} {}: {why}", self.program, args[0]))
    }

    fn command(&self, bundle: &Path, args: &[&str], options: &SpawnOptions<'_>) -> io::Result<Command> {
        let log = bundle.join(LOG);
        File::create(&log)?;
        let stream = |number: usize| match options.stdio {
            Some(stdio) => stdio[number].try_clone().map(Stdio::from),
            None => Ok(null::open()?.into()),
        };
        let mut command = Command::new(&self.program);
        command.args(&self.flags).arg("--root").arg(self.dir.join("state"));
        command.arg("--log").arg(log).args(["--log-format", "json"]).args(args);
        command.current_dir(bundle).env("PATH", OCI_PATH).stdin(stream(0)?).stdout(stream(1)?).stderr(stream(2)?);
        let cgroup_procs = options.cgroup_procs.clone();
        let oom_score_adj = options.oom_score_adj;
        let namespaces = options.namespaces.iter().map(File::open).collect::<io::Result<Vec<_>>>()?;
        sys::before_exec(&mut command, move || {
            sys::reset_signals();
            rustix::process::umask(Mode::from_raw_mode(0o022));
            set_oom_score("self", oom_score_adj);
            for namespace in &namespaces {
                rustix::thread::move_into_link_name_space(namespace.as_fd(), None)?;
            }
            cgroup_procs.iter().try_for_each(|procs| fs::write(procs, "0"))
        });
        Ok(command)
    }

    /// Waits for a command and returns its exit code. During a deletion, other children are reaped too.
    fn finish(&self, command: &Child, deletes: bool) -> io::Result<i32> {
        let pid = Pid::from_child(command);
        let pidfd = rustix::process::pidfd_open(pid, PidfdFlags::empty())?;
        let reap = || match deletes {
            true => rustix::process::wait(WaitOptions::NOHANG),
            false => rustix::process::waitpid(Some(pid), WaitOptions::NOHANG),
        };
        let grace = if deletes { cancellation::CLEANUP_GRACE } else { cancellation::WORK_GRACE };
        let began = Instant::now();
        while began.elapsed() < OCI_TIMEOUT {
            rustix::event::poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], Some(&TICK)).ok();
            while let Some((ended, status)) = reap()? {
                if ended == pid {
                    return Ok(status.exit_status().unwrap_or_else(|| 128 + status.terminating_signal().unwrap_or(0)));
                }
                self.reaped.borrow_mut().push((ended, status));
            }
            if cancellation::is_due(grace) {
                child::kill(command.id(), &pidfd);
                return Err(io::Error::other(cancellation::REASON));
            }
        }
        child::kill(command.id(), &pidfd);
        Err(io::Error::other(format!("it did not finish within {} s", OCI_TIMEOUT.as_secs())))
    }
}

impl Task {
    pub(crate) fn is_in_gvisor(&self) -> bool {
        self.runtime.is_gvisor()
    }

    fn first_process(&self, console: Option<&UnixListener>) -> Result<Process, String> {
        if !self.is_in_gvisor() {
            return adopt(&self.bundle, console);
        }
        let wait = || -> io::Result<u32> {
            let mut command = self.runtime.command(&self.bundle, &["wait", &self.id], &SpawnOptions::default())?;
            Ok(command.stdout(File::create(self.bundle.join(WAITED))?).spawn()?.id())
        };
        follow(wait().map_err(during("waiting for the container"))?, console)
    }

    /// The container's exit code, if that of its stand-in says nothing about it.
    pub(crate) fn exit_code(&self) -> Option<i32> {
        let reported = || {
            let waited: Value = serde_json::from_slice(&fs::read(self.bundle.join(WAITED)).ok()?).ok()?;
            i32::try_from(waited["exitStatus"].as_i64()?).ok()
        };
        self.is_in_gvisor().then(|| reported().unwrap_or(KILLED))
    }

    /// Runs a further program. With gVisor, also returns its process ID inside.
    pub(crate) fn exec(
        &self,
        args: &[String],
        env: &[String],
        terminal: bool,
        stdio: &[OwnedFd; 3],
    ) -> Result<(Process, Option<String>), String> {
        let mut process = self.process.clone();
        process["args"] = json!(args);
        process["env"] = json!(env);
        process["terminal"] = json!(terminal);
        let path = |name: &str| self.bundle.join(name).to_string_lossy().into_owned();
        let (file, pid_file, inner_file) = (path(PROCESS), path(PID), path(INNER_PID));
        fs::write(&file, process.to_string()).map_err(during(PROCESS))?;
        fs::remove_file(&pid_file).ok();
        let console = terminal.then(|| listen(&self.bundle)).transpose()?;
        let mut exec = vec!["exec", "--detach", "--process", file.as_str(), "--pid-file", pid_file.as_str()];
        if terminal {
            exec.extend(["--console-socket", CONSOLE]);
        }
        if self.is_in_gvisor() {
            exec.extend(["--internal-pid-file", inner_file.as_str()]);
        }
        exec.push(&self.id);
        let options = SpawnOptions { stdio: Some(stdio), oom_score_adj: self.oom_score_adj, ..Default::default() };
        self.runtime.run(&self.bundle, &exec, &options)?;
        let inner = self.is_in_gvisor().then(|| fs::read_to_string(&inner_file)).transpose();
        Ok((adopt(&self.bundle, console.as_ref())?, inner.map_err(during(INNER_PID))?))
    }

    /// Sends a signal in gVisor, to the first process or to `inner`. It fails mostly because the process has just ended.
    pub(crate) fn kill(&self, inner: Option<&str>, signal: i32) -> Result<(), Refusal> {
        let signal = signal.to_string();
        let mut kill = vec!["kill"];
        kill.extend(inner.into_iter().flat_map(|pid| ["--pid", pid.trim()]));
        kill.extend([self.id.as_str(), signal.as_str()]);
        let sent = self.runtime.run(&self.bundle, &kill, &SpawnOptions::default());
        sent.map_err(Refusal::not_found)
    }

    pub(crate) fn delete(&self) {
        self.runtime.delete(&self.bundle, &self.id);
    }
}

/// Puts the container into a namespace of the process `pid`.
fn join_namespace(config: &mut Value, kind: &str, name: &str, pid: u32) {
    if let Some(namespaces) = config["linux"]["namespaces"].as_array_mut() {
        namespaces.push(json!({ "type": kind, "path": format!("/proc/{pid}/ns/{name}") }));
    }
}

/// Best effort, since lowering a score needs a capability that nodes may lack.
fn set_oom_score(process: &str, adjustment: Option<i32>) {
    if let Some(adjustment) = adjustment {
        fs::write(format!("/proc/{process}/oom_score_adj"), adjustment.to_string()).ok();
    }
}

/// What `work` mounts is seen only by the processes that it starts, so a crash leaves nothing to unmount.
fn with_own_mounts(work: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    overlay::in_mount_namespace(libc::MS_SLAVE, || Ok(work())).map_err(|(error, what)| format!("{what}: {error}"))?
}

/// Attaches the root file system and the volumes in the bundle, and points the configuration's bind mounts there.
fn attach(plan: &Plan, bundle: &Path, config: &mut Value) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    rustix::mount::move_mount(&plan.root, c"", CWD, &plan.attach_at, flags)?;
    let mounts = config["mounts"].as_array_mut().into_iter().flatten().filter(|mount| mount["type"] == "bind");
    for (index, (bind, mount)) in plan.binds.iter().zip(mounts).enumerate() {
        let at = bundle.join(format!("volume-{index}"));
        match bind.folder {
            true => fs::create_dir(&at)?,
            false => fs::write(&at, "")?,
        }
        rustix::mount::move_mount(&bind.mount, c"", CWD, &at, flags)?;
        let has = rustix::fs::fstatvfs(&bind.mount)?.f_flag;
        if let Some(options) = mount["options"].as_array_mut() {
            options.extend(MOUNT_FLAGS.iter().filter(|(flag, _)| has.contains(*flag)).map(|(_, name)| json!(name)));
        }
        mount["source"] = json!(at.to_string_lossy());
    }
    Ok(())
}

/// The socket to which the runtime sends a terminal. It is bound through a descriptor, since socket addresses are short.
fn listen(bundle: &Path) -> Result<UnixListener, String> {
    let bind = || -> io::Result<UnixListener> {
        fs::remove_file(bundle.join(CONSOLE)).ok();
        let folder = File::open(bundle)?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/{CONSOLE}", folder.as_raw_fd()))?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    };
    bind().map_err(during(CONSOLE))
}

/// The process whose ID the runtime has written down.
fn adopt(bundle: &Path, console: Option<&UnixListener>) -> Result<Process, String> {
    let text = fs::read_to_string(bundle.join(PID)).map_err(during("the runtime's PID file"))?;
    follow(text.trim().parse::<u32>().map_err(during("the runtime's PID file"))?, console)
}

fn follow(pid: u32, console: Option<&UnixListener>) -> Result<Process, String> {
    let id = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or("the runtime has named no process")?;
    let pidfd = rustix::process::pidfd_open(id, PidfdFlags::empty()).map_err(during("the runtime's process"))?;
    // The exit of any other process would never be seen.
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    rustix::process::waitid(WaitId::PidFd(pidfd.as_fd()), peek)
        .map_err(during("the runtime does not leave its process to its caller, as runc does"))?;
    let console = console.map(UnixListener::accept).transpose().map_err(during("the runtime has sent no terminal"))?;
    Ok(Process { pid, pidfd, console: console.map(|(connection, _)| connection.into()) })
}

fn last_error(bundle: &Path) -> Option<String> {
    let log = fs::read_to_string(bundle.join(LOG)).ok()?;
    let mut entries = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let entry = entries.rfind(|entry| entry["level"] == "error" || entry["level"] == "fatal")?;
    Some(entry["msg"].as_str()?.chars().take(MESSAGE_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_error_of_the_log_is_the_message() {
        let dir = std::env::temp_dir().join(format!("shim-oci-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        assert_eq!(last_error(&dir), None);
        let entry = |level: &str, text: &str| json!({ "level": level, "msg": text }).to_string();
        let lines = [entry("error", "first"), entry("error", "second"), entry("warning", "third"), "torn".to_owned()];
        fs::write(dir.join(LOG), lines.join("\n")).unwrap();
        assert_eq!(last_error(&dir).as_deref(), Some("second"));
        fs::remove_dir_all(dir).unwrap();
    }
}
