//! Finds cgroups on version 1 and 2. Where it cannot see any, it fails instead of finding nothing.

use std::{
    fs,
    path::{Path, PathBuf},
};

pub(crate) const MOUNT: &str = "/sys/fs/cgroup";

/// The roots of all hierarchies: the directory itself on version 2, and those in it on version 1.
pub(crate) fn hierarchies(mount: &Path) -> Vec<PathBuf> {
    let is_cgroup = |path: &Path| !path.is_symlink() && path.join("cgroup.procs").exists();
    if is_cgroup(mount) {
        return vec![mount.to_owned()];
    }
    let entries = fs::read_dir(mount).into_iter().flatten().flatten();
    let found: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| is_cgroup(path)).collect();
    assert!(!found.is_empty(), "no cgroup can be seen: mount cgroup2 at {}", mount.display());
    found
}

/// The directories of the cgroup with this path, in each hierarchy that has it.
pub(crate) fn named(path: &str) -> Vec<PathBuf> {
    let places = hierarchies(Path::new(MOUNT)).into_iter().map(|root| root.join(path));
    places.filter(|place| place.try_exists().expect("the hierarchy can be read")).collect()
}
