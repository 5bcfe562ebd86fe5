//! Cgroup faults: moves a process into a cgroup with almost no memory, or with throttled CPU time or disk writes.
//!
//! The cgroup is `<hierarchy>/<the cluster's root>/chaos/<host>`, on cgroup v1 or v2, so that `kontiki down` finds it
//! too.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::cluster::Cluster;
use kontiki_host::files::PathContext as _;
use kontiki_host::process::Process;
use kontiki_local_cluster::down;
use linux::mountinfo::{self, Mount};
use nix::unistd::{AccessFlags, access};
use serde::{Deserialize, Serialize};

/// A few pages: whatever a process needs next, it does not get.
pub(super) const MEMORY_BYTES: u32 = 65536;
/// The directory of all groups of one cluster.
const FOLDER: &str = "chaos";

/// What a group is short of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Short {
    /// Memory, in bytes.
    Memory,
    /// Writes a second to the disk that the host's data is on.
    Disk,
    /// CPU time, in percent of a core.
    Cpu,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A mounted hierarchy.
#[derive(Debug, PartialEq, Eq)]
struct Hierarchy {
    mount: PathBuf,
    version: Version,
}

impl Short {
    fn controller(self, version: Version) -> &'static str {
        match (self, version) {
            (Self::Memory, _) => "memory",
            (Self::Cpu, _) => "cpu",
            (Self::Disk, Version::V1) => "blkio",
            (Self::Disk, Version::V2) => "io",
        }
    }

    /// What is limited, for people.
    pub(crate) fn of(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "writes",
            Self::Cpu => "CPU cycles",
        }
    }

    fn hierarchy(self) -> Result<Hierarchy> {
        let mounts = mountinfo::read().context("/proc is not mounted")?;
        let controllers = |mount: &Path| fs::read_to_string(mount.join("cgroup.controllers")).unwrap_or_default();
        let found = find(mounts, self, controllers);
        found.with_context(|| format!("no control group limits {} on this machine", self.of()))
    }

    /// The files of a group that limit it, in the order to be written; those with false are not on every kernel.
    fn settings(self, version: Version, disk: &str, limit: u32) -> Vec<(&'static str, String, bool)> {
        match (self, version) {
            // What does not fit must not go to swap either.
            (Self::Memory, Version::V1) => vec![
                ("memory.limit_in_bytes", limit.to_string(), true),
                ("memory.memsw.limit_in_bytes", limit.to_string(), false),
            ],
            (Self::Memory, Version::V2) => {
                vec![("memory.swap.max", "0".to_owned(), false), ("memory.max", limit.to_string(), true)]
            }
            (Self::Disk, Version::V1) => vec![("blkio.throttle.write_iops_device", format!("{disk} {limit}"), true)],
            (Self::Disk, Version::V2) => vec![("io.max", format!("{disk} wiops={limit}"), true)],
            // Microseconds in each period, which is 100 ms in a new group.
            (Self::Cpu, Version::V1) => vec![("cpu.cfs_quota_us", (limit * 1000).to_string(), true)],
            (Self::Cpu, Version::V2) => vec![("cpu.max", (limit * 1000).to_string(), true)],
        }
    }
}

/// The hierarchy of what is short, among the mounts of a machine.
fn find(mounts: Vec<Mount>, short: Short, controllers: impl Fn(&Path) -> String) -> Option<Hierarchy> {
    mounts.into_iter().find_map(|Mount { point, file_system, options, .. }| {
        let (version, has) = match file_system.as_str() {
            "cgroup" => (Version::V1, options),
            "cgroup2" => (Version::V2, controllers(&point).split_whitespace().map(str::to_owned).collect()),
            _ => return None,
        };
        has.iter().any(|name| name == short.controller(version)).then_some(Hierarchy { mount: point, version })
    })
}

/// What this machine lacks for such a group, for any master of the cluster.
pub(crate) fn lacks(cluster: &Cluster, short: Short) -> Option<String> {
    let able = || -> Result<()> {
        let Hierarchy { mount, .. } = short.hierarchy()?;
        access(&mount, AccessFlags::W_OK).with_context(|| format!("{} cannot be written", mount.display()))?;
        if short == Short::Disk {
            cluster.masters().try_for_each(|host| disk_of(&data(cluster, &host.name)).map(drop))?;
        }
        Ok(())
    };
    able().err().map(|error| format!("{error:#}"))
}

/// Makes the group of a host with its limit, and moves a process in. What that has already stays counted where it was.
pub(crate) fn confine(cluster: &Cluster, host: &str, short: Short, limit: u32, process: &Process) -> Result<()> {
    let Hierarchy { mount, version } = short.hierarchy()?;
    let group = group(&mount, cluster, host);
    fs::create_dir_all(&group).cannot("create the cgroup", &group)?;
    if version == Version::V2 {
        node_agent_runtime::cgroup::delegate(&mount, group.strip_prefix(&mount)?, &[short.controller(version)])?;
    }
    let disk = if short == Short::Disk { disk_of(&data(cluster, host))? } else { String::new() };
    for (file, value, everywhere) in short.settings(version, &disk, limit) {
        let file = group.join(file);
        if everywhere || file.exists() {
            write(&file, &value)?;
        }
    }
    write(&group.join("cgroup.procs"), &process.pid().to_string())
}

/// The group that a process is in.
pub(crate) fn own(short: Short, process: &Process) -> Result<PathBuf> {
    let Hierarchy { mount, version } = short.hierarchy()?;
    let text = super::process::read(process, "cgroup")?;
    let relative = relative(&text, short.controller(version), version);
    let relative = relative.with_context(|| format!("/proc/{}/cgroup does not name the group", process.pid()))?;
    Ok(mount.join(relative.trim_start_matches('/')))
}

/// Puts a process into all groups that another one is in.
pub(crate) fn join(pid: u32, other: &Process) -> Result<()> {
    let text = super::process::read(other, "cgroup")?;
    for Mount { point, file_system, options, .. } in mountinfo::read().context("/proc is not mounted")? {
        let group = match file_system.as_str() {
            "cgroup" => options.iter().find_map(|controller| relative(&text, controller, Version::V1)),
            "cgroup2" => relative(&text, "", Version::V2),
            _ => None,
        };
        let procs = group.map(|group| point.join(group.trim_start_matches('/')).join("cgroup.procs"));
        procs.iter().filter(|procs| procs.exists()).try_for_each(|procs| write(procs, &pid.to_string()))?;
    }
    Ok(())
}

/// Of the lines `<number>:<controllers>:<group>` (cgroups(7)); version 2 names no controllers.
fn relative<'a>(text: &'a str, controller: &str, version: Version) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let is_it = match version {
            Version::V1 => controllers.split(',').any(|name| name == controller),
            Version::V2 => controllers.is_empty(),
        };
        is_it.then_some(group)
    })
}

/// Takes everybody out of the group of a host, back to where they were, and removes it.
pub(crate) fn remove(cluster: &Cluster, host: &str, short: Short, back: &Path) -> Result<()> {
    let Hierarchy { mount, .. } = short.hierarchy()?;
    let group = group(&mount, cluster, host);
    let inside = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    let back = if back.is_dir() { back } else { &mount };
    for process in inside.lines().filter_map(|pid| Process::find(pid.parse().ok()?)) {
        match write(&back.join("cgroup.procs"), &process.pid().to_string()) {
            Err(error) if process.is_alive() => return Err(error),
            _ => {}
        }
    }
    down::remove_cgroup(&group).cannot("remove the cgroup", &group)?;
    remove_above(&group, &mount);
    Ok(())
}

/// Removes the directories above a group that have no others in them. Whoever made them may have ended before it came
/// to the lowest.
fn remove_above(group: &Path, mount: &Path) {
    for folder in group.ancestors().skip(1).take_while(|folder| *folder != mount) {
        match fs::remove_dir(folder) {
            Err(error) if error.kind() != ErrorKind::NotFound => break,
            _ => {}
        }
    }
}

/// How many processes of a host's group the kernel has ended for want of memory.
pub(crate) fn kills(cluster: &Cluster, host: &str) -> Result<u64> {
    let Hierarchy { mount, version } = Short::Memory.hierarchy()?;
    let file = match version {
        Version::V1 => "memory.oom_control",
        Version::V2 => "memory.events",
    };
    counter(&group(&mount, cluster, host).join(file), "oom_kill")
}

/// In how many periods a host's group has run out of CPU time.
pub(crate) fn throttled(cluster: &Cluster, host: &str) -> Result<u64> {
    counter(&group(&Short::Cpu.hierarchy()?.mount, cluster, host).join("cpu.stat"), "nr_throttled")
}

fn counter(path: &Path, name: &str) -> Result<u64> {
    let text = fs::read_to_string(path).cannot("read", path)?;
    let count = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    count.with_context(|| format!("{} has no {name}", path.display()))
}

fn group(mount: &Path, cluster: &Cluster, host: &str) -> PathBuf {
    mount.join(cluster.cgroup_root()).join(FOLDER).join(host)
}

/// Where a master's data is.
fn data(cluster: &Cluster, host: &str) -> PathBuf {
    cluster.host_dir(host).join("server")
}

/// The number of the disk that a directory is on, as controllers want it: of the whole disk, not of a part of it.
fn disk_of(folder: &Path) -> Result<String> {
    let device = fs::metadata(folder).cannot("read", folder)?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let on_a_disk = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}"));
    let device = on_a_disk.with_context(|| format!("{} is on no disk ({major}:{minor})", folder.display()))?;
    let whole = if device.join("partition").exists() { device.parent().unwrap_or(&device) } else { &device };
    let number = fs::read_to_string(whole.join("dev"))?.trim().to_owned();
    ensure!(!number.is_empty(), "{} has no number", whole.display());
    Ok(number)
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {text:?} into {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HYBRID: &str = "\
31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
38 31 0:35 / /sys/fs/cgroup/blkio rw,relatime - cgroup cgroup rw,blkio
41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
";

    #[test]
    fn the_hierarchy_is_the_one_that_has_the_controller() {
        let mount = |mounts: &str, short, controllers: &'static str| {
            find(mountinfo::parse(mounts.as_bytes()), short, |_| controllers.to_owned())
                .map(|found| found.mount.to_string_lossy().into_owned())
        };
        assert_eq!(mount(HYBRID, Short::Memory, "hugetlb").as_deref(), Some("/sys/fs/cgroup/memory"));
        assert_eq!(mount(HYBRID, Short::Disk, "hugetlb").as_deref(), Some("/sys/fs/cgroup/blkio"));
        let unified = "25 24 0:22 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(mount(unified, Short::Disk, "cpu io memory\n").as_deref(), Some("/sys/fs/cgroup"));
        assert_eq!(mount(unified, Short::Memory, "cpu pids\n"), None);
    }

    #[test]
    fn a_process_is_found_in_its_group_of_either_version() {
        let text = "7:cpu,blkio:/\n4:memory:/a/b\n0::/c\n";
        assert_eq!(relative(text, "memory", Version::V1), Some("/a/b"));
        assert_eq!(relative(text, "blkio", Version::V1), Some("/"));
        assert_eq!(relative(text, "memory", Version::V2), Some("/c"));
        assert_eq!(relative(text, "pids", Version::V1), None);
    }

    #[test]
    fn groups_that_were_half_made_are_removed() {
        let mount = tempfile::tempdir().unwrap();
        let group = mount.path().join("cluster/chaos/m1");
        fs::create_dir(mount.path().join("cluster")).unwrap();
        remove_above(&group, mount.path());
        assert!(!mount.path().join("cluster").exists() && mount.path().exists());
        fs::create_dir_all(mount.path().join("cluster/chaos/m2")).unwrap();
        remove_above(&group, mount.path());
        assert!(mount.path().join("cluster/chaos/m2").exists());
    }

    #[test]
    fn a_folder_in_memory_is_on_no_disk() {
        assert!(disk_of(Path::new("/proc")).unwrap_err().to_string().contains("is on no disk"));
    }
}
