//! Cgroups of pods and containers.
//!
//! Every hierarchy has the same tree, `<root>/kubepods[/burstable|/besteffort]/pod<uid>/<container>`. Cgroup v2 has one
//! hierarchy. On v1, limits are set in the legacy hierarchies, and a hybrid v2 mount is used to kill a whole cgroup.
//! The agent keeps no state in cgroups: it writes the desired values, and removes whatever it finds.

mod cpu;
mod cpuset;
mod devices;
mod hugetlb;
mod memory;
mod mounts;
mod pids;
pub mod scope;
mod statistics;

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::resources::{QosClass, Resources, Stats};
pub(crate) use devices::{AllowedDevice, DeviceAccess};
use linux::files::{ignore_missing, read_number};
pub(crate) use mounts::ControllerView;
use mounts::Mounts;
pub use statistics::{DeviceIo, Statistics};

/// How long a group with dying processes is waited for.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(20);
const REMOVE_RETRY: Duration = Duration::from_millis(10);

/// A cgroup could not be made, changed or removed.
#[derive(Debug, thiserror::Error)]
#[error("cgroup {}: {source}", path.display())]
pub struct Error {
    /// The file or directory.
    pub path: PathBuf,
    /// Why.
    #[source]
    pub source: io::Error,
}

impl Error {
    fn at(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self { path, source }
    }
}

/// Which interface files a hierarchy has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A file of a group and what to write into it.
type Setting = (&'static str, String);

/// The cgroups of one agent.
#[derive(Debug, Clone)]
pub struct Cgroups {
    mounts: Mounts,
    /// Relative to the mount of each hierarchy.
    root: PathBuf,
}

/// What a new process must do, or have done to it, to become a member of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    /// Directory of a v2 group it can be born in.
    pub(crate) cgroup2: Option<PathBuf>,
    /// Files that take its process id.
    pub(crate) procs: Vec<PathBuf>,
    /// File that counts kills for want of memory.
    pub(crate) oom_events: Option<PathBuf>,
}

impl Placement {
    /// The `cgroup.procs` files of all hierarchies, for a process that joins each by writing to it.
    pub(crate) fn into_procs(self) -> Vec<PathBuf> {
        self.procs.into_iter().chain(self.cgroup2.map(|folder| folder.join("cgroup.procs"))).collect()
    }
}

impl Cgroups {
    /// Finds the hierarchies of this node and makes the groups above the pods. `root` is relative to each hierarchy.
    pub fn open(root: &str) -> Result<Self, Error> {
        let relative = Path::new(root.trim_matches('/'));
        let plain = relative.components().all(|part| matches!(part, std::path::Component::Normal(_)));
        if !plain {
            let wrong =
                io::Error::new(io::ErrorKind::InvalidInput, "the root cgroup must be a relative path without \"..\"");
            return Err(Error { path: relative.to_owned(), source: wrong });
        }
        let mounts = Mounts::read().map_err(Error::at(linux::mountinfo::PATH))?;
        let cgroups = Self { mounts, root: relative.to_owned() };
        for class in [QosClass::Guaranteed, QosClass::Burstable, QosClass::BestEffort] {
            let group = cgroups.class(class);
            // What asks for nothing gets only what nobody else wants.
            let request = (class == QosClass::BestEffort).then_some(0);
            cgroups.create(
                &group,
                &Resources { cpu_request: request, ..Resources::default() },
                DeviceAccess::Inherited,
            )?;
        }
        Ok(cgroups)
    }

    /// The group of a class. That of Guaranteed pods holds the two others.
    pub(crate) fn class(&self, class: QosClass) -> PathBuf {
        let pods = self.root.join("kubepods");
        match class {
            QosClass::Guaranteed => pods,
            QosClass::Burstable => pods.join("burstable"),
            QosClass::BestEffort => pods.join("besteffort"),
        }
    }

    /// The hierarchies, as containers see them.
    pub(crate) fn views(&self) -> Vec<ControllerView> {
        self.mounts.views()
    }

    /// The group of a pod.
    pub(crate) fn pod(&self, class: QosClass, uid: &str) -> PathBuf {
        self.class(class).join(format!("pod{uid}"))
    }

    /// Makes a group with its parents, and sets its limits.
    pub(crate) fn create(&self, group: &Path, resources: &Resources, devices: DeviceAccess) -> Result<(), Error> {
        let mut done = Vec::new();
        for hierarchy in self.mounts.hierarchies(resources.cpus.is_some()) {
            let folder = hierarchy.mount.join(group);
            fs::create_dir_all(&folder).map_err(Error::at(&folder))?;
            if hierarchy.delegates {
                // `io` sets no limit here, but a cgroup without it counts no disk I/O.
                delegate(&hierarchy.mount, group, &[mounts::CONTROLLERS.as_slice(), &["io"]].concat())?;
            }
            if hierarchy.has("cpuset") && hierarchy.version == Version::V1 {
                cpuset::inherit(&hierarchy.mount, group)?;
            }
            for (controller, settings) in settings(resources, hierarchy.version) {
                if hierarchy.has(controller) && !done.contains(&controller) {
                    done.push(controller);
                    write_all(&folder, &settings)?;
                }
            }
            if hierarchy.has("memory") && resources.memory_limit.is_some() {
                memory::set_limit(&folder, hierarchy.version, resources.memory_limit)?;
            }
            if hierarchy.has("devices") {
                devices::limit(&folder, devices, hierarchy.version).map_err(Error::at(&folder))?;
            }
        }
        Ok(())
    }

    /// Makes a container's group.
    pub(crate) fn create_container(
        &self,
        group: &Path,
        resources: &Resources,
        devices: DeviceAccess,
    ) -> Result<(), Error> {
        self.create(group, resources, devices)?;
        match self.controller("memory", group) {
            Some((folder, Version::V2)) => memory::mark_container(&folder),
            Some((_, Version::V1)) | None => Ok(()),
        }
    }

    /// Changes the settings of a group that exists. A CPU or memory limit that is `None` is removed.
    pub(crate) fn update(&self, group: &Path, resources: &Resources) -> Result<(), Error> {
        if let Some((folder, version)) = self.controller("memory", group) {
            memory::set_limit(&folder, version, resources.memory_limit)?;
        }
        if let Some((folder, version)) = self.controller("cpu", group) {
            let mut settings = cpu::settings(resources, version);
            settings.extend(resources.cpu_limit.is_none().then(|| cpu::no_limit(version)));
            write_all(&folder, &settings)?;
        }
        self.controller("pids", group).map_or(Ok(()), |(folder, _)| write_all(&folder, &pids::settings(resources)))
    }

    /// Sets a group's CPU weight from a request in thousandths of a core.
    pub(crate) fn weigh(&self, group: &Path, request: u64) -> Result<(), Error> {
        let Some((folder, version)) = self.controller("cpu", group) else { return Ok(()) };
        write_all(&folder, &cpu::settings(&Resources { cpu_request: Some(request), ..Resources::default() }, version))
    }

    /// Sets the weight of the root, which is what competes with the machine's services. A root that the user chose keeps its own.
    pub(crate) fn weigh_root(&self, request: u64) -> Result<(), Error> {
        match self.root.to_str() {
            Some(scope::SCOPE) => scope::set_weight(cpu::weight(cpu::shares(request))).map_err(Error::at(&self.root)),
            Some(scope::DEFAULT_ROOT) => self.weigh(&self.root, request),
            _ => Ok(()),
        }
    }

    /// The CPU and memory limits that are in force.
    pub(crate) fn limits(&self, group: &Path) -> Resources {
        Resources {
            memory_limit: self.controller("memory", group).and_then(|(at, version)| memory::limit(&at, version)),
            cpu_limit: self.controller("cpu", group).and_then(|(at, version)| cpu::limit(&at, version)),
            ..Resources::default()
        }
    }

    /// The group's directory in the hierarchy that has the controller.
    fn controller(&self, name: &str, group: &Path) -> Option<(PathBuf, Version)> {
        let hierarchy = self.mounts.hierarchies(false).find(|hierarchy| hierarchy.has(name))?;
        Some((hierarchy.mount.join(group), hierarchy.version))
    }

    /// How a process gets into a group.
    pub(crate) fn placement(&self, group: &Path, resources: &Resources) -> Placement {
        let mut placement = Placement::default();
        for hierarchy in self.mounts.hierarchies(resources.cpus.is_some()) {
            let folder = hierarchy.mount.join(group);
            if hierarchy.has("memory") {
                placement.oom_events = Some(folder.join(memory::events_file(hierarchy.version)));
            }
            match hierarchy.version {
                Version::V1 => placement.procs.push(folder.join("cgroup.procs")),
                Version::V2 => placement.cgroup2 = Some(folder),
            }
        }
        placement
    }

    /// Kills every process in the group and the groups below it. A group that is not there has none.
    pub(crate) fn kill(&self, group: &Path) -> Result<(), Error> {
        if let Some(unified) = &self.mounts.unified {
            let file = unified.join(group).join("cgroup.kill");
            match fs::write(&file, "1") {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => return result.map_err(Error::at(file)),
            }
        }
        let Some((folder, _)) = self.controller("freezer", group) else { return Ok(()) };
        kill_frozen(&folder).map_err(Error::at(folder))
    }

    /// The processes in the group and the groups below it.
    pub(crate) fn processes(&self, group: &Path) -> Vec<u32> {
        let mut pids = Vec::new();
        let mut list = |folder: &Path| {
            let text = fs::read_to_string(folder.join("cgroup.procs"))?;
            pids.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()));
            Ok(())
        };
        if let Some((folder, _)) = self.controller("memory", group) {
            // A group that is gone has none.
            each_group(&folder, &mut list).ok();
        }
        pids
    }

    /// The file that freezes the group: `cgroup.freeze`, or `freezer.state` on cgroup v1.
    pub(crate) fn freezer(&self, group: &Path) -> Option<PathBuf> {
        let v1 = self.controller("freezer", group).map(|(folder, _)| folder.join("freezer.state"));
        let v2 = self.mounts.unified.as_ref().map(|unified| unified.join(group).join("cgroup.freeze"));
        v1.into_iter().chain(v2).find(|file| file.exists())
    }

    /// Removes the group and the groups below it from all hierarchies, waiting for its processes to be gone.
    pub(crate) async fn remove(&self, group: &Path) -> Result<(), Error> {
        let deadline = tokio::time::Instant::now() + REMOVE_TIMEOUT;
        loop {
            let folders: Vec<_> = self.mounts.hierarchies(true).map(|hierarchy| hierarchy.mount.join(group)).collect();
            let others: Vec<_> = self.mounts.others.iter().map(|mount| mount.join(group)).collect();
            let attempt = move || -> Result<(), Error> {
                folders.iter().try_for_each(|folder| remove_tree(folder).map_err(Error::at(folder)))?;
                for folder in &others {
                    // It limits nothing, and may be systemd's.
                    remove_tree(folder).ok();
                }
                Ok(())
            };
            let result = tokio::task::spawn_blocking(attempt)
                .await
                .unwrap_or_else(|failure| Err(Error { path: group.to_owned(), source: io::Error::other(failure) }));
            match result {
                Err(error) if error.source.kind() == io::ErrorKind::ResourceBusy => {
                    if tokio::time::Instant::now() > deadline {
                        return Err(error);
                    }
                }
                result => return result,
            }
            tokio::time::sleep(REMOVE_RETRY).await;
        }
    }

    /// Removes the groups above the pods, for an agent that leaves the node for good.
    pub async fn remove_root(&self) -> Result<(), Error> {
        self.kill(&self.root)?;
        self.remove(&self.root).await?;
        // Parents may be shared with other agents; what is empty goes.
        for parent in self.root.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty()) {
            for mount in self.mounts.hierarchies(true).map(|hierarchy| &hierarchy.mount).chain(&self.mounts.others) {
                fs::remove_dir(mount.join(parent)).ok();
            }
        }
        Ok(())
    }

    /// What the group has used and uses.
    pub(crate) fn stats(&self, group: &Path) -> Stats {
        let mut stats = Stats::default();
        for hierarchy in self.mounts.hierarchies(false) {
            let folder = hierarchy.mount.join(group);
            if hierarchy.has("cpuacct") || (hierarchy.version == Version::V2 && hierarchy.has("cpu")) {
                cpu::read(&folder, hierarchy.version, &mut stats);
            }
            if hierarchy.has("memory") {
                memory::read(&folder, hierarchy.version, &mut stats);
            }
            if hierarchy.has("pids") {
                stats.pids = number(&folder.join("pids.current"));
            }
        }
        stats
    }
}

fn settings(resources: &Resources, version: Version) -> [(&'static str, Vec<Setting>); 3] {
    [
        ("cpu", cpu::settings(resources, version)),
        ("pids", pids::settings(resources)),
        ("cpuset", cpuset::settings(resources)),
    ]
}

fn write_all(folder: &Path, settings: &[Setting]) -> Result<(), Error> {
    for (file, value) in settings {
        let path = folder.join(file);
        fs::write(&path, value).map_err(Error::at(path))?;
    }
    Ok(())
}

/// Lets every group above `group` hand down those of the controllers that it has.
pub fn delegate(mount: &Path, group: &Path, controllers: &[&str]) -> Result<(), Error> {
    let mut folder = mount.to_owned();
    for part in group.components() {
        let available = fs::read_to_string(folder.join("cgroup.controllers")).map_err(Error::at(&folder))?;
        let control = folder.join("cgroup.subtree_control");
        let enabled = fs::read_to_string(&control).map_err(Error::at(&control))?;
        for &controller in controllers {
            let has = |list: &str| list.split_whitespace().any(|name| name == controller);
            if has(&available) && !has(&enabled) {
                if folder == mount {
                    empty_root(mount).map_err(Error::at(mount))?;
                }
                fs::write(&control, format!("+{controller}")).map_err(Error::at(&control))?;
            }
        }
        folder.push(part);
    }
    Ok(())
}

/// A group with processes cannot hand controllers down, so those in a container's root move to its child `init`, as they do under k3s.
/// The machine's own root, which has no `cgroup.type`, is exempt from that rule.
fn empty_root(mount: &Path) -> io::Result<()> {
    let mut moved = std::collections::BTreeSet::new();
    // A process may fork just before it is moved.
    while mount.join("cgroup.type").exists()
        && let Some(pid) = fs::read_to_string(mount.join("cgroup.procs"))?.lines().find(|pid| !moved.contains(*pid))
    {
        fs::create_dir_all(mount.join("init"))?;
        match fs::write(mount.join("init/cgroup.procs"), pid) {
            Err(error) if error.raw_os_error() != Some(nix::libc::ESRCH) => return Err(error),
            _ => moved.insert(pid.to_owned()),
        };
    }
    Ok(())
}

/// Kills without the kernel's help: while the group is frozen no process can make another.
fn kill_frozen(folder: &Path) -> io::Result<()> {
    let state = folder.join("freezer.state");
    match fs::write(&state, "FROZEN") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    }
    let killed = each_group(folder, &mut |group| {
        for pid in fs::read_to_string(group.join("cgroup.procs"))?.lines().filter_map(|line| line.parse().ok()) {
            // A process that is gone needs no signal.
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL).ok();
        }
        Ok(())
    });
    fs::write(&state, "THAWED")?;
    killed
}

fn each_group(folder: &Path, action: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            each_group(&entry.path(), action)?;
        }
    }
    action(folder)
}

/// Only directories can be removed from a cgroup file system; the files in them are not ours.
fn remove_tree(folder: &Path) -> io::Result<()> {
    let mut remove = |group: &Path| ignore_missing(fs::remove_dir(group));
    if folder.exists() { ignore_missing(each_group(folder, &mut remove)) } else { Ok(()) }
}

fn number(file: &Path) -> u64 {
    read_number(file).unwrap_or_default()
}

/// The value of `key` in a file of `key value` lines.
fn field(text: &str, key: &str) -> u64 {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(name, _)| *name == key).and_then(|(_, value)| value.trim().parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_outside_the_hierarchies_is_refused() {
        for root in ["../up", "a/../../b"] {
            let error = Cgroups::open(root).unwrap_err();
            assert!(error.to_string().contains("relative path"), "{error}");
        }
    }

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let text = "total_inactive_file 7\ninactive_file 5\nbroken\n";
        assert_eq!(field(text, "inactive_file"), 5);
        assert_eq!(field(text, "file"), 0);
    }
}
