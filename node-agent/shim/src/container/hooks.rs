//! OCI hooks: programs that run around a container's start and end, with its state on their standard input.
//!
//! They find its root file system as under any OCI runtime, by `config.json` in the bundle that the state names. The shim does
//! nothing else while one runs. In a pod with an OCI runtime it runs only `poststart` and `poststop`, and the runtime the others.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::FileExt,
    },
    path::Path,
    time::Instant,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec},
    fs::MemfdFlags,
    io::{Errno, retry_on_intr},
    process::{Pid, Signal, WaitOptions},
};
use serde_json::{Value, json};

use super::{Placement, clone_beside, clone_inside, exec_words, release, sync_pipes, text};
use crate::{
    cancellation, child,
    error::Refusal,
    init::{self, Fault, Join, Place, Profile, Step},
    oci::POD_NAMESPACES,
    plan::{Bounds, Program},
    protocol::{ContainerSetup, HookSetup},
    sys::{self, Cloned},
};

const OCI_VERSION: &str = "1.2.0";
/// How much of the end of a failed hook's output is reported.
const OUTPUT_MAX: usize = 1024;
/// How often a new agent is looked for while a hook runs.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// The hooks of one container.
#[derive(Default)]
pub(super) struct Hooks {
    all: Vec<HookSetup>,
    /// Without `status` and `pid`.
    state: Value,
    /// The node's namespaces that the shim has left.
    node: Vec<OwnedFd>,
}

/// A container's first process.
pub(super) struct Process<'a> {
    pub(super) pid: u32,
    pub(super) pidfd: &'a OwnedFd,
    pub(super) bounds: &'a Bounds,
    pub(super) placement: &'a Placement,
}

/// Where a hook runs.
#[derive(Clone, Copy)]
enum Scene<'a> {
    Node,
    /// In the container's namespaces and cgroups, with the node's files and the shim's privileges.
    Beside(&'a Process<'a>),
    /// As any process of the container: its program may come from the image.
    Inside(&'a Process<'a>),
}

impl Hooks {
    /// Makes `folder` the bundle, if there is a hook.
    pub(super) fn new(id: &str, setup: &ContainerSetup, folder: &Path, bounds: &Bounds) -> Result<Self, Refusal> {
        if setup.hooks.is_empty() {
            return Ok(Self::default());
        }
        let failed = |error: io::Error| Refusal::create(format!("preparing the CDI hooks: {error}"));
        let user = json!({ "uid": bounds.identity.uid, "gid": bounds.identity.gid });
        let configuration = json!({
            "ociVersion": OCI_VERSION,
            "root": { "path": setup.attach_at.to_string_lossy(), "readonly": setup.read_only_root },
            "process": { "args": setup.args, "env": setup.env, "cwd": setup.cwd, "user": user },
            "annotations": setup.annotations,
        });
        fs::write(folder.join("config.json"), configuration.to_string()).map_err(failed)?;
        let open = |(_, name): (&str, &str)| File::open(setup.node_namespaces.join(name)).map(OwnedFd::from);
        let node = POD_NAMESPACES.into_iter().map(open).collect::<io::Result<_>>().map_err(failed)?;
        let bundle = folder.to_string_lossy();
        let state = json!({ "ociVersion": OCI_VERSION, "id": id, "bundle": bundle, "annotations": setup.annotations });
        Ok(Self { all: setup.hooks.clone(), state, node })
    }

    /// Runs the hooks for which the process has paused.
    pub(super) fn during(&self, pause: u16, process: &Process<'_>) -> Result<(), Refusal> {
        let inner_pid = innermost_pid(process.pid);
        if pause != init::BEFORE_PIVOT {
            return self.run("startContainer", "created", inner_pid, Scene::Inside(process));
        }
        self.run("prestart", "creating", Some(process.pid), Scene::Node)?;
        self.run("createRuntime", "creating", Some(process.pid), Scene::Node)?;
        self.run("createContainer", "creating", inner_pid, Scene::Beside(process))
    }

    pub(super) fn after_start(&self, process: &Process<'_>) -> Result<(), Refusal> {
        self.run("poststart", "running", Some(process.pid), Scene::Node)
    }

    /// Runs the last hooks, whose failures only reach the shim's own log, and lets go of the node's namespaces.
    pub(super) fn after_stop(&mut self) {
        let hooks = std::mem::take(self);
        for hook in hooks.all.iter().filter(|hook| hook.stage == "poststop") {
            if let Err(refusal) = hooks.run_one(hook, "stopped", None, Scene::Node) {
                drop(writeln!(io::stderr(), "{}", refusal.message));
            }
        }
    }

    fn run(&self, stage: &str, status: &str, pid: Option<u32>, scene: Scene<'_>) -> Result<(), Refusal> {
        self.all.iter().filter(|hook| hook.stage == stage).try_for_each(|hook| self.run_one(hook, status, pid, scene))
    }

    fn run_one(&self, hook: &HookSetup, status: &str, pid: Option<u32>, scene: Scene<'_>) -> Result<(), Refusal> {
        let failed = |problem: String| Refusal::create(format!("CDI hook {} ({}): {problem}", hook.path, hook.stage));
        let mut state = self.state.clone();
        state["status"] = status.into();
        if let Some(pid) = pid {
            state["pid"] = pid.into();
        }
        let (stdio, output) = streams(&state).map_err(|error| failed(error.to_string()))?;
        let (pid, pidfd) = self.spawn(hook, scene, stdio).map_err(|refusal| failed(refusal.message))?;
        wait(pid, &pidfd, hook).map_err(|problem| match last_words(&output) {
            words if words.is_empty() => failed(problem),
            words => failed(format!("{problem}: {words}")),
        })
    }

    /// Returns when the hook's program is executed.
    fn spawn(&self, hook: &HookSetup, scene: Scene<'_>, stdio: [OwnedFd; 3]) -> Result<(u32, OwnedFd), Refusal> {
        let program = Program::at(&hook.path, &hook.args, &hook.env)?;
        let (ends, held) = sync_pipes(stdio, None).map_err(Refusal::no_process)?;
        let with_shim = Placement { cgroup2: None, cgroup_procs: Vec::new(), oom_score_adj: Some(0) };
        let group = |process: &Process<'_>| process.placement.open().map_err(Refusal::no_process);
        let (cloned, placement, profile) = match scene {
            Scene::Node => (sys::clone3(0, None), &with_shim, None),
            Scene::Beside(process) => {
                (clone_beside(process.pidfd, 0, group(process)?.as_ref().map(AsFd::as_fd)), process.placement, None)
            }
            Scene::Inside(process) => {
                let profile = Profile::of(process.bounds).map_err(Refusal::no_process)?;
                (clone_inside(process.pidfd, group(process)?.as_ref().map(AsFd::as_fd)), process.placement, profile)
            }
        };
        let Cloned::Parent { pid, pidfd } = cloned.map_err(Refusal::no_process)? else {
            match scene {
                Scene::Node => init::hook(Place::Node(&self.node), &program, &ends),
                Scene::Beside(process) => init::hook(Place::Container(process.pidfd.as_fd()), &program, &ends),
                Scene::Inside(process) => {
                    let (container, bounds) = (process.pidfd.as_fd(), process.bounds);
                    init::join(&Join { container, profile, bounds, program: &program, terminal: false }, &ends)
                }
            }
        };
        drop(ends);
        let words = |fault: Fault| {
            let error = Errno::from_raw_os_error(fault.errno);
            Refusal::create(match fault.step {
                Step::Exec => exec_words(&hook.path, error),
                step => format!("{step:?}: {}", text(error)),
            })
        };
        if let Err(refusal) = release(pid, placement, &held, words) {
            child::kill(pid, &pidfd);
            return Err(refusal);
        }
        Ok((pid, pidfd))
    }
}

/// A process's ID in its own PID namespace.
fn innermost_pid(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("NSpid:"))?.split_whitespace().next_back()?.parse().ok()
}

/// The standard streams of a hook, and its output. They are memory files, so that the hook never waits for the shim.
fn streams(state: &Value) -> io::Result<([OwnedFd; 3], File)> {
    let create = || rustix::fs::memfd_create(c"hook", MemfdFlags::CLOEXEC).map(File::from);
    let (input, output) = (create()?, create()?);
    input.write_all_at(state.to_string().as_bytes(), 0)?;
    Ok(([input, output.try_clone()?, output.try_clone()?].map(OwnedFd::from), output))
}

fn last_words(output: &File) -> String {
    let length = output.metadata().map_or(0, |metadata| metadata.len());
    let mut end = [0; OUTPUT_MAX];
    let read = output.read_at(&mut end, length.saturating_sub(OUTPUT_MAX as u64)).unwrap_or(0);
    String::from_utf8_lossy(&end[..read]).trim().to_owned()
}

/// Reaps a hook. One that takes too long, or keeps a new agent waiting, is killed, with its process group.
fn wait(pid: u32, pidfd: &OwnedFd, hook: &HookSetup) -> Result<(), String> {
    let process = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or("it has no process ID")?;
    let grace = if hook.stage == "poststop" { cancellation::CLEANUP_GRACE } else { cancellation::WORK_GRACE };
    let began = Instant::now();
    let mut end = [PollFd::new(pidfd, PollFlags::IN)];
    while rustix::event::poll(&mut end, Some(&TICK)) != Ok(1) {
        let problem = if began.elapsed().as_secs() >= u64::from(hook.timeout) {
            format!("killed after {} s", hook.timeout)
        } else if cancellation::is_due(grace) {
            cancellation::REASON.to_owned()
        } else {
            continue;
        };
        rustix::process::kill_process_group(process, Signal::KILL).ok();
        child::kill(pid, pidfd);
        return Err(problem);
    }
    let reaped = retry_on_intr(|| rustix::process::waitpid(Some(process), WaitOptions::empty())).map_err(text)?;
    match reaped.and_then(|(_, status)| status.exit_status()) {
        Some(0) => Ok(()),
        Some(code) => Err(format!("exit code {code}")),
        None => Err("killed by a signal".to_owned()),
    }
}
