//! The record of unhealed faults, in the cluster directory.
//!
//! An entry is synced to disk before its fault is injected, so the guard, `kontiki chaos heal`, the next run or
//! `kontiki up` can undo it after a killed run. Undo actions are idempotent.
//!
//! The holder of the cluster owns the shared record. Any process can also have a record of its own, which the next holder takes over
//! when that process has ended.

use std::{
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    process::Child,
    sync::OnceLock,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::cluster::Cluster;
use kontiki_host::{
    files::{self, PathContext as _},
    process::Process,
};
use kontiki_local_cluster::{power, up::start};
use linux::files::remove_all;
use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
    sys::signal::Signal,
};
use serde::{Deserialize, Serialize};

use super::{
    cgroup::{self, Short},
    clock, delay, descriptors, disasters, drain, filter, harmless, link, overload, pods, process,
};
use crate::blocking::{pause, until};

/// How long a killed process may take to be gone.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(5);

/// How long another command may still hold the cluster.
const HOLD_TIMEOUT: Duration = Duration::from_secs(3);

/// The process whose own record this one uses instead of the shared one.
static OWNER: OnceLock<u32> = OnceLock::new();

/// How one fault is undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Undo {
    /// Let all packets of this host pass.
    Unfilter(String),
    /// Remove the rules and queues with this number from this host's pods.
    UnfilterPods(String, u16),
    /// Remove the rules that send this host's packets to the queue with this number.
    Undelay(String, u16),
    /// Let the scheduler use this node again.
    Uncordon(String),
    /// Remove this host's firewall against the nodes' probes.
    AllowProbes(String),
    /// Bring this host's link up.
    PlugIn(String),
    /// Give this host its network back after a power cut.
    PowerOn(String),
    /// Take the limits off this host's link.
    Unslow(String),
    /// Let the processes of this host take the machine's time.
    SetClock(String),
    /// Let a stopped process go on.
    Continue(Process),
    /// Let this process have so many descriptors.
    Descriptors(Process, u64),
    /// Take everybody out of this host's group that is short of something, back into this one.
    Release(String, Short, PathBuf),
    /// Start this host's server or agent, if it does not run.
    Start(String, String),
    /// The same, when this process has ended: it was told to, and may be at it for a while.
    Restart(String, String, Process),
    /// Delete the namespace of a run or an overload.
    DeleteNamespace(String),
    /// Undo the damage to a log.
    FlipBack(disasters::Flip),
    /// Remove the copy of this master's directory.
    RemoveSnapshot(String),
}

impl Undo {
    fn apply(&self, cluster: &Cluster) -> Result<Option<Child>> {
        match self {
            Self::Unfilter(host) => filter::remove(cluster, host)?,
            Self::UnfilterPods(host, id) => pods::network::remove(cluster, host, *id)?,
            Self::Undelay(host, id) => delay::remove(cluster, host, *id)?,
            Self::Uncordon(host) => drain::uncordon(cluster, host)?,
            Self::AllowProbes(host) => harmless::allow_probes(cluster, host)?,
            Self::PlugIn(host) => link::set(cluster, host, true)?,
            Self::PowerOn(host) => power::on(cluster, host)?,
            Self::Unslow(host) => link::unslow(cluster, host)?,
            Self::SetClock(host) => clock::reset(cluster, host)?,
            Self::Continue(process) => process.signal(Signal::SIGCONT)?,
            Self::Descriptors(process, limit) => descriptors::restore(process, *limit)?,
            Self::Release(host, short, back) => cgroup::remove(cluster, host, *short, back)?,
            Self::DeleteNamespace(name) => overload::delete_namespace(cluster, name)?,
            Self::FlipBack(flip) => flip.undo()?,
            Self::RemoveSnapshot(host) => disasters::remove_snapshot(&cluster.host_dir(host))?,
            Self::Start(host, role) => return start_if_ended(cluster, host, role),
            Self::Restart(host, role, ending) => {
                kill(ending)?;
                return start_if_ended(cluster, host, role);
            }
        }
        Ok(None)
    }

    /// What it does, for people.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Unfilter(host) => format!("{host} gets all its packets again"),
            Self::UnfilterPods(host, _) => format!("the pods on {host} get all their packets again"),
            Self::Undelay(host, _) => format!("the packets on {host} are not delayed"),
            Self::Uncordon(host) => format!("{host} is uncordoned"),
            Self::AllowProbes(host) => format!("{host} lets the nodes' probes pass again"),
            Self::PlugIn(host) => format!("{host} is plugged in"),
            Self::PowerOn(host) => format!("{host} has power"),
            Self::Unslow(host) => format!("the link of {host} is fast again"),
            Self::SetClock(host) => format!("the clock of {host} is right again"),
            Self::Continue(process) => format!("process {} is resumed", process.pid()),
            Self::Descriptors(process, limit) => format!("process {} may open {limit} files", process.pid()),
            Self::Release(host, short, _) => format!("the {} of {host} are its own again", short.of()),
            Self::DeleteNamespace(name) => format!("the namespace {name} is deleted"),
            Self::FlipBack(flip) => format!("{} has no flipped bit", flip.file.display()),
            Self::RemoveSnapshot(host) => format!("{host} has no snapshot of its disk"),
            Self::Start(host, role) | Self::Restart(host, role, _) => format!("{role} on {host} runs"),
        }
    }
}

fn start_if_ended(cluster: &Cluster, name: &str, role: &str) -> Result<Option<Child>> {
    if Process::load(&cluster.process_file(name, role)).is_some_and(|process| process.is_alive()) {
        return Ok(None);
    }
    start::again(cluster, cluster.host(name)?, role).map(Some)
}

/// Ends a process and waits until it has.
fn kill(process: &Process) -> Result<()> {
    process.signal(Signal::SIGKILL)?;
    let has_exited = until(KILL_TIMEOUT, PAUSE, || Ok(!process.is_alive()))?;
    ensure!(has_exited, "process {} did not exit", process.pid());
    Ok(())
}

/// The directory of everything that `kontiki chaos` keeps in a cluster's directory.
pub(crate) fn folder(cluster: &Cluster) -> Result<PathBuf> {
    let folder = cluster.dir.join("chaos");
    files::private_folder(&folder)?;
    Ok(folder)
}

fn path(dir: &Path) -> PathBuf {
    OWNER.get().map_or_else(|| dir.join("chaos/injected.json"), |pid| own_path(dir, *pid))
}

fn own_path(dir: &Path, pid: u32) -> PathBuf {
    dir.join(format!("chaos/{pid}.injected"))
}

/// From now on, this process uses only the record of `pid`, and needs no hold of the cluster.
pub(crate) fn use_own(pid: u32) {
    OWNER.get_or_init(|| pid);
}

/// Records what has to be undone only if this process ends before it has removed the returned file.
pub(crate) fn add_for_exit(cluster: &Cluster, undo: &Undo) -> Result<PathBuf> {
    let path = own_path(&cluster.dir, std::process::id());
    files::write_durably(&path, &serde_json::to_vec(&[undo])?, 0o600).map(|()| path)
}

fn take_over(cluster: &Cluster) -> Result<()> {
    for entry in fs::read_dir(folder(cluster)?)?.flatten() {
        let owner = entry.file_name().to_str().and_then(|name| name.strip_suffix(".injected")?.parse().ok());
        if owner.is_some_and(|pid| Process::find(pid).is_none()) {
            add(cluster, &read(&entry.path())?)?;
            remove_all(&entry.path())?;
        }
    }
    Ok(())
}

/// What is not healed.
pub(crate) fn load(cluster: &Cluster) -> Result<Vec<Undo>> {
    read(&path(&cluster.dir))
}

/// The same, with the records of all processes.
pub(crate) fn load_all(cluster: &Cluster) -> Result<Vec<Undo>> {
    let files = fs::read_dir(folder(cluster)?)?.flatten().map(|entry| entry.path());
    let own = files.filter(|path| path.extension().is_some_and(|suffix| suffix == "injected"));
    Ok(own.map(|path| read(&path)).chain([load(cluster)]).collect::<Result<Vec<_>>>()?.concat())
}

fn read(path: &Path) -> Result<Vec<Undo>> {
    let Some(text) = files::read_if_present(path)? else { return Ok(Vec::new()) };
    serde_json::from_slice(&text).with_context(|| format!("{} is damaged", path.display()))
}

/// Writes down how to undo what is about to be made.
pub(crate) fn add(cluster: &Cluster, undo: &[Undo]) -> Result<()> {
    let mut all = load(cluster)?;
    all.extend(undo.iter().filter(|one| !all.contains(one)).cloned().collect::<Vec<_>>());
    if all.is_empty() { Ok(()) } else { save(cluster, &all) }
}

/// Forgets how to undo what needs no undoing any more.
pub(crate) fn forget(cluster: &Cluster, done: &[Undo]) -> Result<()> {
    let mut all = load(cluster)?;
    all.retain(|one| !done.contains(one));
    save(cluster, &all)
}

fn save(cluster: &Cluster, all: &[Undo]) -> Result<()> {
    let path = path(&cluster.dir);
    if all.is_empty() {
        return fs::remove_file(path).context("cannot remove the record of faults");
    }
    folder(cluster)?;
    files::write_json(&path, &all)
}

/// Undoes everything that is written down: what was undone, and the processes that were started for it. The record goes
/// only when all of it succeeded.
pub(crate) fn heal(cluster: &Cluster) -> Result<(Vec<Undo>, Vec<Child>)> {
    undo(cluster, |_| true)
}

/// The same, without starting processes: `kontiki up` does that by itself. What needs the API stays in the record while a master is down.
pub(crate) fn heal_all_but_starts(cluster: &Cluster) -> Result<Vec<Undo>> {
    let masters_run = cluster.masters().all(|host| process::of(cluster, &host.name, "server").is_ok());
    let must_wait = |one: &Undo| !masters_run && matches!(one, Undo::DeleteNamespace(_) | Undo::Uncordon(_));
    let (all, _) = undo(cluster, |one| !matches!(one, Undo::Start(..) | Undo::Restart(..)) && !must_wait(one))?;
    let (waiting, undone): (Vec<Undo>, Vec<Undo>) = all.into_iter().partition(must_wait);
    add(cluster, &waiting)?;
    Ok(undone)
}

/// Starts the processes that have ended, and leaves the record as it is: they may end again.
pub(crate) fn restart(cluster: &Cluster, starts: &[Undo]) -> Result<Vec<Child>> {
    apply_all(cluster, starts.iter())
}

/// Undoes one fault of several: what is written down of this and nothing else. Gives the processes that were started for it.
pub(crate) fn heal_one(cluster: &Cluster, fault: &[Undo]) -> Result<Vec<Child>> {
    let written: Vec<Undo> = load(cluster)?.into_iter().filter(|one| fault.contains(one)).collect();
    let started = apply_all(cluster, written.iter())?;
    if !written.is_empty() {
        forget(cluster, &written)?;
    }
    Ok(started)
}

fn undo(cluster: &Cluster, wanted: impl Fn(&Undo) -> bool) -> Result<(Vec<Undo>, Vec<Child>)> {
    let all = load(cluster)?;
    if !all.is_empty() {
        wait_for_children(cluster)?;
    }
    let started = apply_all(cluster, all.iter().filter(|one| wanted(one)))?;
    if !all.is_empty() {
        save(cluster, &[])?;
    }
    Ok((all, started))
}

fn apply_all<'a>(cluster: &Cluster, all: impl Iterator<Item = &'a Undo>) -> Result<Vec<Child>> {
    let (mut started, mut failures) = (Vec::new(), Vec::new());
    for one in all {
        match one.apply(cluster) {
            Ok(child) => started.extend(child),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    if !failures.is_empty() {
        bail!("not everything could be healed: {}; try `kontiki chaos heal` again", failures.join("; "));
    }
    Ok(started)
}

/// A locked file to give a child process as a stream that it does not use. The child can outlive a killed run and inject its
/// fault late, so healing waits until every such file is closed.
pub(super) fn child_lock(cluster: &Cluster) -> Result<File> {
    let file = open_lock(cluster, "children.lock")?;
    file.lock_shared().context("cannot lock children.lock")?;
    Ok(file)
}

fn wait_for_children(cluster: &Cluster) -> Result<()> {
    let file = open_lock(cluster, "children.lock")?;
    let is_locked = until(KILL_TIMEOUT, PAUSE, || Ok(file.try_lock().is_ok()))?;
    ensure!(is_locked, "an `ip`, `cp`, `tc` or `nft` of an earlier run hangs: end it, then heal again");
    file.unlock().context("cannot unlock children.lock")
}

fn open_lock(cluster: &Cluster, name: &str) -> Result<File> {
    let path = folder(cluster)?.join(name);
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
    file.cannot("open", &path)
}

/// Held while faults are injected or healed: one command at a time. The kernel lets go of it when its holder ends.
pub(crate) struct Hold(#[allow(dead_code, reason = "held, not read")] Flock<File>);

/// Takes hold of a cluster, unless another command holds it.
pub(crate) fn hold(cluster: &Cluster) -> Result<Option<Hold>> {
    match Flock::lock(open_lock(cluster, "lock")?, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => take_over(cluster).map(|()| Some(Hold(lock))),
        Err((_, Errno::EWOULDBLOCK)) => Ok(None),
        Err((_, error)) => Err(error).with_context(|| format!("cannot lock {}/chaos/lock", cluster.dir.display())),
    }
}

/// The same, retried until a timeout: what a killed run had just started may hold on for a moment.
pub(crate) fn hold_with_timeout(cluster: &Cluster) -> Result<Option<Hold>> {
    let deadline = Instant::now() + HOLD_TIMEOUT;
    loop {
        match hold(cluster)? {
            None if Instant::now() < deadline => pause(PAUSE),
            held => return Ok(held),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(dir: &Path) -> Cluster {
        Cluster::plan(dir.into(), 7, 40_000, 1, 0, false)
    }

    #[test]
    fn what_is_recorded_is_undone_once_and_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = cluster(dir.path());
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::find(i32::try_from(child.id()).unwrap()).unwrap();
        process.save(&dir.path().join("server.pid")).unwrap();
        add(&cluster, &[Undo::Continue(process)]).unwrap();
        add(&cluster, &[Undo::Continue(process)]).unwrap();
        assert_eq!(load(&cluster).unwrap(), [Undo::Continue(process)]);
        process.signal(Signal::SIGSTOP).unwrap();
        assert_eq!(heal(&cluster).unwrap().0, [Undo::Continue(process)]);
        assert!(!crate::faults::process::is_stopped(&process));
        assert_eq!(heal(&cluster).unwrap().0, []);
        add(&cluster, &[Undo::Continue(process), Undo::PlugIn("m1".into())]).unwrap();
        forget(&cluster, &[Undo::PlugIn("m1".into())]).unwrap();
        assert_eq!(load(&cluster).unwrap(), [Undo::Continue(process)]);
        forget(&cluster, &[Undo::Continue(process)]).unwrap();
        assert_eq!(load(&cluster).unwrap(), []);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn one_fault_of_two_is_undone_alone() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = cluster(dir.path());
        for host in ["m1", "w1"] {
            fs::create_dir_all(cluster.host_dir(host)).unwrap();
            add(&cluster, &[Undo::SetClock(host.into())]).unwrap();
            clock::set(&cluster, host, jiff::SignedDuration::from_mins(40)).unwrap();
        }
        heal_one(&cluster, &[Undo::SetClock("m1".into()), Undo::PlugIn("m1".into())]).unwrap();
        assert_eq!(load(&cluster).unwrap(), [Undo::SetClock("w1".into())]);
        assert!(!cluster.clock_file("m1").exists() && cluster.clock_file("w1").exists());
        heal(&cluster).unwrap();
        assert!(!cluster.clock_file("w1").exists());
    }

    #[test]
    fn a_record_that_could_not_be_undone_stays() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = cluster(dir.path());
        add(&cluster, &[Undo::Start("m9".into(), "server".into())]).unwrap();
        assert!(heal(&cluster).unwrap_err().to_string().contains("m9"));
        assert_eq!(load(&cluster).unwrap().len(), 1);
    }

    #[test]
    fn a_namespace_does_not_keep_stopped_masters_from_starting() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = cluster(dir.path());
        let all = [Undo::Start("m1".into(), "server".into()), Undo::DeleteNamespace("full".into())];
        add(&cluster, &all).unwrap();
        assert_eq!(heal_all_but_starts(&cluster).unwrap(), all[..1]);
        assert_eq!(load(&cluster).unwrap(), all[1..]);
    }

    #[test]
    fn healing_waits_for_the_children_of_a_killed_run() {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, late) = (cluster(dir.path()), dir.path().join("late"));
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "sleep 0.2; touch \"$0\""]).arg(&late).stdin(child_lock(&cluster).unwrap());
        let mut child = command.spawn().unwrap();
        drop(command);
        wait_for_children(&cluster).unwrap();
        assert!(late.exists());
        child.wait().unwrap();
    }

    #[test]
    fn one_command_holds_a_cluster_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = cluster(dir.path());
        let held = hold(&cluster).unwrap();
        assert!(held.is_some());
        assert!(hold(&cluster).unwrap().is_none());
        drop(held);
        assert!(hold(&cluster).unwrap().is_some());
    }
}
