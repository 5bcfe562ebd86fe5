//! `kontiki down`: leaves no process, namespace, mount, cgroup, firewall rule or file behind.
//!
//! It relies only on `cluster.json`: processes are found by network namespace and cgroup, and mounts by path. It is
//! therefore idempotent, and works after any crash.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use kontiki_access::cluster::{Cluster, clusters};
use kontiki_host::files::PathContext as _;
use kontiki_host::process::Process;
use linux::mountinfo;
use nix::{
    fcntl::{Flock, FlockArg},
    mount::{MntFlags, umount2},
    sys::signal::Signal,
};
use sys::extents::shut_down;

pub use crate::volumes::mounts_below;
use crate::{
    gateway,
    kill::{KILL_DEADLINE, kill_all, pause, wait_while},
    network::{self, FABRIC},
    volumes,
};

/// A file in the cluster's directory from a stop until the next start.
pub(crate) const STOPPING: &str = "stopping";
/// An agent takes at most twice its `--shutdown-grace-period`, which is 90 s by default.
const STOP_DEADLINE: Duration = Duration::from_secs(200);
const CHAOS_DEADLINE: Duration = Duration::from_secs(20);
const LOCK: &str = "/run/lock/kontiki-up.lock";

/// Ends the cluster and removes every trace of it, and its directory except for the entries named in `kept`.
pub(crate) fn remove_except(cluster: &Cluster, kept: &[OsString]) -> Result<()> {
    halt(cluster)?;
    let lock = lock_machine();
    clusters::remove(cluster);
    drop(lock);
    remove_files(&cluster.dir, kept).cannot("remove", &cluster.dir)
}

/// Waits until no other command of this machine chooses a subnet or a name.
pub(crate) fn lock_machine() -> Result<Flock<fs::File>> {
    let file = fs::create_dir_all("/run/lock").and_then(|()| fs::File::create(LOCK));
    let file = file.with_context(|| format!("cannot write {LOCK}"))?;
    Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| error).context("cannot lock")
}

/// Lets the agents terminate their pods, ends the masters, and then halts what is left.
pub(crate) fn stop(cluster: &Cluster) -> Result<()> {
    await_chaos(cluster);
    fs::write(cluster.dir.join(STOPPING), "")?;
    for role in ["agent", "server"] {
        let processes = Vec::from_iter(cluster.running().into_iter().filter(|(_, own, _)| *own == role));
        for (.., process) in &processes {
            process.signal(Signal::SIGTERM)?;
            // `kontiki chaos` may have paused it.
            process.signal(Signal::SIGCONT)?;
        }

        wait_while(STOP_DEADLINE, || processes.iter().any(|(.., process)| process.is_alive()));
    }
    halt(cluster)
}

/// Kills the cluster, and removes all of it but its files and its name.
pub(crate) fn halt(cluster: &Cluster) -> Result<()> {
    await_chaos(cluster);

    let cgroups = cgroups(&cluster.cgroup_root());
    let hosts = cluster.hosts.iter().map(|host| host.name.as_str()).chain([FABRIC]);
    let namespaces = namespaces(hosts.map(|host| cluster.netns_path(host)), &cluster.dir);
    cluster.hosts.iter().try_for_each(|host| end_pauses(cluster, &host.name))?;
    kill_all(|| {
        let mut found: Vec<Process> = in_cgroups(&cgroups);
        found.extend(in_namespaces(&namespaces));
        found.extend(cluster.running().into_iter().map(|(_, _, process)| process));
        found.extend(Process::load(&cluster.dir.join("proxy.pid")).filter(Process::is_alive));
        found
    })?;
    unmount_all(&cluster.dir)?;
    // The files behind a mount may be those of a persistent volume.
    let real = fs::canonicalize(&cluster.dir).unwrap_or_else(|_| cluster.dir.clone());
    unmount_all(&real)?;
    if let Some((mount, _)) = mounts_below(&real).first() {
        bail!("{} is still mounted, so no file was deleted: unmount it, and repeat this", mount.display());
    }
    remove_cgroups(&cgroups)?;
    gateway::close(cluster)?;
    network::remove(cluster)
}

/// Gives a chaos run that is ending the time to heal its faults, for which it starts processes and writes files.
fn await_chaos(cluster: &Cluster) {
    let is_held = || {
        let file = fs::File::open(cluster.dir.join("chaos/lock"));
        file.is_ok_and(|file| Flock::lock(file, FlockArg::LockSharedNonblock).is_err())
    };
    wait_while(CHAOS_DEADLINE, is_held);
}

fn remove_files(dir: &Path, kept: &[OsString]) -> std::io::Result<()> {
    if kept.is_empty() {
        return fs::remove_dir_all(dir);
    }
    for entry in fs::read_dir(dir)?.flatten().filter(|entry| !kept.contains(&entry.file_name())) {
        if entry.file_type()?.is_dir() { fs::remove_dir_all(entry.path()) } else { fs::remove_file(entry.path()) }?;
    }
    Ok(())
}

/// Ends a host's processes, discards its volumes' unflushed writes, and removes its mounts and cgroups.
pub(crate) fn end_host(cluster: &Cluster, host: &str) -> Result<()> {
    end_pauses(cluster, host)?;
    kill_all(|| found_on(cluster, host))?;
    let mut stopped = Vec::new();
    for (point, directory) in volumes::mounted(cluster, host) {
        shut_down(&directory).cannot("stop the volume at", &point)?;
        stopped.push(point);
    }
    unmount_all(&cluster.host_dir(host))?;
    // A copy of a mount in another mount namespace would keep the stopped file system for the next boot. It goes with its directory.
    stopped.iter().filter(|point| fs::remove_dir(point).is_ok()).try_for_each(fs::create_dir)?;
    remove_cgroups(&cgroups_of(cluster, host))
}

/// Kills a host's server and agent, upon which a shell that pauses a volume thaws it. If that shell were killed too, the volume
/// would stay frozen in the shared kernel, and its writers could never exit.
fn end_pauses(cluster: &Cluster, host: &str) -> Result<()> {
    for (.., process) in cluster.running().into_iter().filter(|(name, ..)| name == host) {
        process.signal(Signal::SIGKILL)?;
    }
    let is_pause = |process: &Process| {
        let arguments = fs::read_to_string(format!("/proc/{}/cmdline", process.pid()));
        arguments.is_ok_and(|arguments| arguments.contains("\0kontiki-volume-pause\0"))
    };
    wait_while(KILL_DEADLINE, || found_on(cluster, host).iter().any(is_pause));
    Ok(())
}

/// How many processes a host has, those of its pods included.
pub fn processes_on(cluster: &Cluster, host: &str) -> usize {
    found_on(cluster, host).iter().map(Process::pid).collect::<BTreeSet<_>>().len()
}

/// The processes of a host, some of them repeatedly. Its server and agent come first, so that they do not see the others end.
pub fn found_on(cluster: &Cluster, host: &str) -> Vec<Process> {
    let running = cluster.running().into_iter().filter(|(name, ..)| name == host);
    let mut found: Vec<Process> = running.map(|(_, _, process)| process).collect();
    let own = [cluster.netns_path(host)];
    found.extend(in_namespaces(&namespaces(own.into_iter(), &cluster.host_dir(host))));
    found.extend(in_pods_of(cluster, host));
    found
}

/// The processes in a host's cgroups.
pub fn in_pods_of(cluster: &Cluster, host: &str) -> Vec<Process> {
    in_cgroups(&cgroups_of(cluster, host))
}

/// The processes of one pod. It does not read the cgroups of the host's other pods.
pub fn in_pod(cluster: &Cluster, host: &str, uid: &str) -> Vec<Process> {
    let own = format!("pod{uid}");
    let mut found = Vec::new();
    let mut folders = cgroups_of(cluster, host);
    while let Some(folder) = folders.pop() {
        match folder.file_name().and_then(|name| name.to_str()) {
            Some(name) if name == own => found.push(folder),
            Some(name) if name.starts_with("pod") && name.len() == own.len() => {}
            _ => folders.extend(subfolders(&folder)),
        }
    }
    in_cgroups(&found)
}

fn cgroups_of(cluster: &Cluster, host: &str) -> Vec<PathBuf> {
    cgroups(&format!("{}/{host}", cluster.cgroup_root()))
}

/// The inodes of these network namespaces and of every namespace mounted below a directory.
fn namespaces(paths: impl Iterator<Item = PathBuf>, dir: &Path) -> BTreeSet<u64> {
    let mut paths: Vec<PathBuf> = paths.collect();
    paths.extend(mounts_below(dir).into_iter().filter(|(_, kind)| kind == "nsfs").map(|(path, _)| path));
    paths.iter().filter_map(|path| Some(fs::metadata(path).ok()?.ino())).collect()
}

fn in_namespaces(namespaces: &BTreeSet<u64>) -> Vec<Process> {
    let inside = |pid: &i32| {
        let namespace = fs::metadata(format!("/proc/{pid}/ns/net"));
        namespace.is_ok_and(|n| namespaces.contains(&n.ino()))
    };
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(inside).filter_map(Process::find).collect()
}

/// The roots of this cluster in every mounted hierarchy.
fn cgroups(name: &str) -> Vec<PathBuf> {
    let mounts = mountinfo::read().unwrap_or_default();
    let hierarchies = mounts.iter().filter(|mount| mount.file_system.starts_with("cgroup"));
    hierarchies.map(|mount| mount.point.join(name)).filter(|root| root.is_dir()).collect()
}

fn in_cgroups(roots: &[PathBuf]) -> Vec<Process> {
    let mut found = BTreeSet::new();
    let mut folders = roots.to_vec();
    while let Some(folder) = folders.pop() {
        let listed = fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
        found.extend(listed.lines().filter_map(|pid| pid.parse::<i32>().ok()));
        folders.extend(subfolders(&folder));
    }
    found.into_iter().filter_map(Process::find).collect()
}

fn subfolders(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.flatten().filter(|entry| entry.file_type().is_ok_and(|t| t.is_dir())).map(|entry| entry.path()).collect()
}

fn remove_cgroups(roots: &[PathBuf]) -> Result<()> {
    for root in roots {
        remove_cgroup(root).cannot("remove the cgroup", root)?;
    }
    Ok(())
}

/// Removes a cgroup and all below it; the kernel holds one for a moment after its last process.
pub fn remove_cgroup(folder: &Path) -> Result<()> {
    for below in subfolders(folder) {
        remove_cgroup(&below)?;
    }
    let start = Instant::now();
    loop {
        match linux::files::ignore_missing(fs::remove_dir(folder)) {
            Ok(()) => return Ok(()),
            Err(error) if start.elapsed() > KILL_DEADLINE => return Err(error.into()),
            Err(_) => pause(),
        }
    }
}

/// Also detaches the loop devices of block volumes, which no mount holds.
fn unmount_all(dir: &Path) -> Result<()> {
    let pods = namespaces(std::iter::empty(), dir);
    node_agent_network::cni::remove_names(&pods).context("cannot remove the pods' network namespaces")?;

    // A loop device is found by the path of its file, so the disks that hold such files go last.
    let is_disk = |path: &PathBuf| path == dir || path.parent() == Some(&dir.join("hosts"));
    let (disks, others): (Vec<_>, Vec<_>) = mounts_below(dir).into_iter().map(|(path, _)| path).partition(is_disk);
    others.iter().try_for_each(|path| unmount(path))?;
    node_agent::detach_loop_devices(dir).context("cannot detach the loop devices of local volumes")?;
    disks.iter().try_for_each(|path| unmount(path))
}

fn unmount(path: &Path) -> Result<()> {
    match umount2(path, MntFlags::MNT_DETACH) {
        Ok(()) | Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => Ok(()),
        Err(error) => Err(error).cannot("unmount", path),
    }
}
