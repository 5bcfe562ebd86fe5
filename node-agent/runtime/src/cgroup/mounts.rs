//! Detects the node's cgroup hierarchies.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use linux::mountinfo::{self, Mount};

use super::Version;

/// The controllers this runtime uses of a v2 hierarchy.
pub(super) const CONTROLLERS: [&str; 4] = ["cpu", "memory", "pids", "cpuset"];
/// What a v1 hierarchy must have to be of use here.
const WANTED: [&str; 6] = ["cpu", "cpuacct", "memory", "pids", "devices", "freezer"];
/// The v1 hierarchies that are left alone until they are needed.
const ON_DEMAND: [&str; 2] = ["cpuset", "hugetlb"];

/// One mounted hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hierarchy {
    /// Where it is mounted.
    pub(super) mount: PathBuf,
    pub(super) version: Version,
    /// Its controllers are handed down group by group.
    pub(super) delegates: bool,
    controllers: BTreeSet<String>,
}

impl Hierarchy {
    pub(super) fn has(&self, controller: &str) -> bool {
        self.controllers.contains(controller)
    }
}

/// A hierarchy as containers see it below `/sys/fs/cgroup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ControllerView {
    /// Controllers of a v1 hierarchy; `None` is v2.
    pub(crate) controllers: Option<Vec<String>>,
    /// Name of its directory, when there are several.
    pub(crate) folder: String,
}

/// All hierarchies of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mounts {
    hierarchies: Vec<Hierarchy>,
    /// The v2 mount, alone or beside v1.
    pub(super) unified: Option<PathBuf>,
    /// The v1 hierarchies in which only an OCI runtime makes groups.
    pub(super) others: Vec<PathBuf>,
}

impl Mounts {
    pub(super) fn read() -> io::Result<Self> {
        let controllers_of = |mount: &Path| fs::read_to_string(mount.join("cgroup.controllers")).unwrap_or_default();
        let mounts = Self::of(mountinfo::read()?, controllers_of);
        if mounts.hierarchies.iter().any(|hierarchy| hierarchy.has("memory")) {
            return Ok(mounts);
        }
        let fix = match mounts.unified {
            Some(_) => "the memory controller is off; add cgroup_enable=memory to the kernel's command line",
            None => "no hierarchy with the memory controller is mounted; mount cgroup2 at /sys/fs/cgroup",
        };
        Err(io::Error::new(io::ErrorKind::NotFound, fix))
    }

    fn of(table: Vec<Mount>, controllers_of: impl Fn(&Path) -> String) -> Self {
        let mut hierarchies: Vec<Hierarchy> = Vec::new();
        let (mut unified, mut others) = (None, Vec::new());
        for Mount { point: mount, file_system, options, .. } in table {
            match file_system.as_str() {
                "cgroup2" if unified.is_none() => unified = Some(mount),
                "cgroup" => {
                    let known = hierarchies.iter().flat_map(|hierarchy| &hierarchy.controllers).cloned().collect();
                    let named: BTreeSet<_> = options.into_iter().collect();
                    let controllers: BTreeSet<_> = named.difference(&known).cloned().collect();
                    if controllers.iter().any(|name| WANTED.iter().chain(&ON_DEMAND).any(|used| name == used)) {
                        hierarchies.push(Hierarchy { mount, version: Version::V1, delegates: false, controllers });
                    } else {
                        others.push(mount);
                    }
                }
                _ => {}
            }
        }
        if let Some(mount) = &unified {
            let own = controllers_of(mount);
            let mut controllers: BTreeSet<String> = own.split_whitespace().map(str::to_owned).collect();
            let old: Vec<_> = hierarchies.iter().flat_map(|hierarchy| &hierarchy.controllers).collect();
            controllers.retain(|name| !old.contains(&name));
            let delegates = controllers.contains("memory");
            if hierarchies.iter().all(|hierarchy| !hierarchy.has("devices")) {
                // On v2 device access is answered by a program, which needs no controller.
                controllers.insert("devices".to_owned());
            }
            hierarchies.push(Hierarchy { mount: mount.clone(), version: Version::V2, delegates, controllers });
        }
        Self { hierarchies, unified, others }
    }

    /// The hierarchies to make a group in.
    pub(super) fn hierarchies(&self, cpuset: bool) -> impl Iterator<Item = &Hierarchy> {
        self.hierarchies.iter().filter(move |hierarchy| {
            cpuset || hierarchy.version == Version::V2 || WANTED.iter().any(|name| hierarchy.has(name))
        })
    }

    /// What a container may see of its own groups.
    pub(super) fn views(&self) -> Vec<ControllerView> {
        let mut views = Vec::new();
        for hierarchy in &self.hierarchies {
            let controllers: Option<Vec<String>> = match hierarchy.version {
                Version::V1 => Some(hierarchy.controllers.iter().cloned().collect()),
                Version::V2 if CONTROLLERS.iter().any(|name| hierarchy.has(name)) => None,
                // It holds no limits, and programs that find it look for theirs in the files of v2.
                Version::V2 => continue,
            };
            let name = hierarchy.mount.file_name().unwrap_or_default().to_string_lossy().into_owned();
            // `cpu,cpuacct` is also expected as `cpu` and as `cpuacct`.
            let folders: BTreeSet<&str> = name.split(',').chain([name.as_str()]).collect();
            for folder in folders {
                views.push(ControllerView { controllers: controllers.clone(), folder: folder.to_owned() });
            }
        }
        views
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HYBRID: &str = "\
25 24 0:22 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755
26 25 0:23 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu
27 25 0:24 / /sys/fs/cgroup/cpuacct rw,relatime - cgroup cgroup rw,cpuacct
28 25 0:25 / /sys/fs/cgroup/cpuset rw,relatime - cgroup cgroup rw,cpuset
29 25 0:26 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
30 25 0:27 / /sys/fs/cgroup/devices rw,relatime - cgroup cgroup rw,devices
31 25 0:28 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,name=systemd
32 25 0:29 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
";

    fn names(mounts: &Mounts, cpuset: bool) -> Vec<&str> {
        mounts.hierarchies(cpuset).filter_map(|hierarchy| hierarchy.mount.file_name()?.to_str()).collect()
    }

    #[test]
    fn hybrid_nodes_have_old_limits_and_a_unified_tree() {
        let mounts = Mounts::of(mountinfo::parse(HYBRID.as_bytes()), |_| "hugetlb\n".to_owned());
        assert_eq!(names(&mounts, false), ["cpu", "cpuacct", "memory", "devices", "unified"]);
        assert_eq!(names(&mounts, true), ["cpu", "cpuacct", "cpuset", "memory", "devices", "unified"]);
        let unified = mounts.hierarchies.last().unwrap();
        assert!(!unified.has("devices") && !unified.delegates);
    }

    #[test]
    fn unified_nodes_have_one_hierarchy_for_all() {
        let text = "25 24 0:22 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n";
        let mounts = Mounts::of(mountinfo::parse(text.as_bytes()), |_| "cpuset cpu io memory pids\n".to_owned());
        let [only] = mounts.hierarchies.as_slice() else { panic!("{mounts:?}") };
        assert!(only.has("memory") && only.has("cpu") && only.has("devices") && only.delegates);
    }

    #[test]
    fn containers_see_the_hierarchies_with_limits_under_each_of_their_names() {
        let joined = "26 25 0:23 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n";
        let unified = "25 24 0:22 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n";
        for (text, of_v2, expected) in [
            (HYBRID, "hugetlb", "cpu cpuacct cpuset memory devices"),
            (HYBRID, "pids", "cpu cpuacct cpuset memory devices unified"),
            (joined, "", "cpu cpu,cpuacct cpuacct"),
            (unified, "cpu memory", "cgroup"),
        ] {
            let views = Mounts::of(mountinfo::parse(text.as_bytes()), |_| of_v2.to_owned()).views();
            let folders: Vec<String> = views.into_iter().map(|view| view.folder).collect();
            assert_eq!(folders.join(" "), expected);
        }
    }

    #[test]
    fn joined_controllers_are_one_hierarchy() {
        let text = "26 25 0:23 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
                    27 25 0:23 / /mnt/again rw - cgroup cgroup rw,cpu,cpuacct\n";
        let mounts = Mounts::of(mountinfo::parse(text.as_bytes()), |_| String::new());
        assert_eq!(names(&mounts, false), ["cpu,cpuacct"]);
    }
}
