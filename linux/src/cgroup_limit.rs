//! The memory limit of a machine that is itself a cgroup, such as a container or a host of a local cluster.

use std::fs;
use std::path::{Path, PathBuf};

use crate::files::read_number;
use crate::mountinfo;

/// The cgroup hierarchy that has a controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hierarchy {
    /// Where it is mounted.
    pub mount: PathBuf,
    /// Whether it is the one hierarchy of cgroup v2.
    pub is_v2: bool,
}

impl Hierarchy {
    /// The v1 hierarchy with this controller, or else the v2 hierarchy.
    pub fn of(controller: &str) -> Option<Self> {
        let mounts = mountinfo::read().ok()?;
        let v1 = mounts.iter().find(|it| it.file_system == "cgroup" && it.options.iter().any(|it| it == controller));
        let mount = v1.or_else(|| mounts.iter().find(|it| it.file_system == "cgroup2"))?;
        Some(Self { mount: mount.point.clone(), is_v2: v1.is_none() })
    }

    /// The file with a cgroup's memory limit.
    pub fn limit_file(&self, group: &Path) -> PathBuf {
        self.mount.join(group).join(if self.is_v2 { "memory.max" } else { "memory.limit_in_bytes" })
    }

    /// The memory of a cgroup without its page cache, which `MemAvailable` also counts as available. It is zero without the cgroup.
    pub fn memory_in_use(&self, group: &Path) -> i64 {
        let (usage, prefix) = if self.is_v2 { ("memory.current", "") } else { ("memory.usage_in_bytes", "total_") };
        let directory = self.mount.join(group);
        let stat = fs::read_to_string(directory.join("memory.stat")).unwrap_or_default();
        let fields = stat.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' '));
        let cache = fields.filter(|(name, _)| ["active_file", "inactive_file", "slab_reclaimable"].contains(name));
        let cache: i64 = cache.filter_map(|(_, bytes)| bytes.parse::<i64>().ok()).sum();
        (read_number(directory.join(usage)).unwrap_or(0_i64) - cache).max(0)
    }

    /// The lowest limit among the cgroups that hold both `own` and `pods`, and how much of it is available.
    fn limit_around(&self, own: &Path, pods: &Path) -> Option<(i64, i64)> {
        let shared = pods.ancestors().filter(|group| own.starts_with(group));
        let (limit, group): (i64, _) =
            shared.filter_map(|group| Some((read_number(self.limit_file(group))?, group))).min()?;
        Some((limit, (limit - self.memory_in_use(group)).max(0)))
    }
}

/// The memory limit that this process shares with the cgroup `pods`, and how much of it is available.
pub(crate) fn shared_with(pods: &str) -> Option<(i64, i64)> {
    Hierarchy::of("memory")?.limit_around(&own_group()?, Path::new(pods.trim_matches('/')))
}

/// The lowest memory limit among the cgroups that hold this process.
pub fn own_limit() -> Option<i64> {
    let own = own_group()?;
    Hierarchy::of("memory")?.limit_around(&own, &own).map(|(limit, _)| limit)
}

/// Whether the memory of this process counts toward that of a cgroup.
pub fn is_inside(group: &str) -> bool {
    own_group().is_some_and(|own| own.starts_with(group.trim_matches('/')))
}

fn own_group() -> Option<PathBuf> {
    memory_group(&fs::read_to_string("/proc/self/cgroup").ok()?).map(PathBuf::from)
}

/// Reads lines of the form `<number>:<controllers>:/<cgroup>`. That of cgroup v2 names no controller.
fn memory_group(memberships: &str) -> Option<&str> {
    let with = |controller: &str| {
        let mut lines = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        lines.find(|(controllers, _)| controllers.split(',').any(|name| name == controller))
    };
    with("memory").or_else(|| with("")).map(|(_, group)| group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_cgroup_is_found_in_either_version() {
        assert_eq!(memory_group("0::/c\n7:cpu,blkio:/\n4:memory:/a/b\n"), Some("a/b"));
        assert_eq!(memory_group("1:name=systemd:/a\n0::/c\n"), Some("c"));
    }

    #[test]
    fn only_a_limit_around_both_the_agent_and_its_pods_counts() {
        for (is_v2, usage, stat) in [
            (true, "memory.current", "file 500\nactive_file 100\ninactive_file 200\n"),
            (false, "memory.usage_in_bytes", "active_file 7\ntotal_active_file 100\ntotal_inactive_file 200\n"),
        ] {
            let mount = tempfile::tempdir().unwrap();
            let hierarchy = Hierarchy { mount: mount.path().into(), is_v2 };
            for (group, limit) in [("", "max"), ("a", "5000"), ("a/m1", "1000"), ("a/m1/agent", "10")] {
                fs::create_dir_all(mount.path().join(group)).unwrap();
                fs::write(hierarchy.limit_file(Path::new(group)), limit).unwrap();
            }
            fs::write(mount.path().join("a/m1").join(usage), "900\n").unwrap();
            fs::write(mount.path().join("a/m1/memory.stat"), stat).unwrap();
            let limit = |own: &str, pods: &str| hierarchy.limit_around(Path::new(own), Path::new(pods));
            assert_eq!(limit("a/m1/agent", "a/m1"), Some((1000, 400)));
            assert_eq!(limit("a/m1/agent", "kontiki"), None);
            assert_eq!(limit("system.slice", "a/m1"), None);
        }
    }
}
