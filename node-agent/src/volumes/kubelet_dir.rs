//! The directory that pods and CSI drivers know as `/var/lib/kubelet`.
//!
//! It is `kubelet` in the agent's state directory, which on an installed node is a link to `/var/lib/kubelet`. `hostPath` volumes and
//! the paths in CSI calls are translated, so several nodes on one machine each have their own (decision 68).

use std::io;

use std::path::{Path, PathBuf};

use linux::{mount_point, mountinfo};
use nix::mount::{MntFlags, MsFlags};
use parking_lot::Mutex;

use crate::base::files::create_private;

/// The path in drivers' manifests.
pub const KUBELET_DIR: &str = "/var/lib/kubelet";
/// Where drivers put their registration sockets.
pub(super) const REGISTRY: &str = "plugins_registry";
const SUBDIRECTORIES: [&str; 3] = ["plugins", REGISTRY, "pods"];

/// See the module's documentation.
pub(crate) struct KubeletDir {
    root: PathBuf,
    /// This file exists if the agent has mounted the directory on itself.
    marker: PathBuf,
    is_shared: Mutex<bool>,
}

impl KubeletDir {
    /// Creates the directory, at `location` if it does not exist yet.
    pub(crate) fn create(state_dir: &Path, location: Option<&Path>) -> io::Result<Self> {
        let entry = state_dir.join("kubelet");
        std::fs::create_dir_all(state_dir)?;
        if let Some(location) = location.filter(|_| entry.symlink_metadata().is_err()) {
            std::os::unix::fs::symlink(location, &entry)?;
        }
        std::fs::create_dir_all(std::fs::read_link(&entry).map_or(entry, |target| state_dir.join(target)))?;
        let directory = Self::open(state_dir)?;
        SUBDIRECTORIES.iter().try_for_each(|name| create_private(&directory.join(name)))?;
        Ok(directory)
    }

    /// Opens the directory of an earlier agent.
    pub(crate) fn open(state_dir: &Path) -> io::Result<Self> {
        let root = state_dir.join("kubelet").canonicalize()?;
        Ok(Self { root, marker: state_dir.join("kubelet.mounted"), is_shared: Mutex::new(false) })
    }

    pub(super) fn join(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    pub(super) fn pod(&self, uid: &str) -> PathBuf {
        self.root.join("pods").join(uid)
    }

    /// Where a path that a pod or a driver names is on the node; `None` if it is outside `/var/lib/kubelet`.
    pub(super) fn on_node(&self, path: &Path) -> Option<PathBuf> {
        path.strip_prefix(KUBELET_DIR).ok().map(|relative| self.root.join(relative))
    }

    /// How a driver's container sees a path of the node.
    pub(super) fn in_driver(&self, path: &Path) -> String {
        let seen = path.strip_prefix(&self.root).map_or(path.to_owned(), |rest| Path::new(KUBELET_DIR).join(rest));
        seen.to_string_lossy().into_owned()
    }

    /// Gives the directory shared propagation, so that a driver's mounts reach the node. It blocks, and must precede the first mount.
    pub(super) fn share(&self) -> io::Result<()> {
        let mut is_shared = self.is_shared.lock();
        if *is_shared {
            return Ok(());
        }
        if !has_shared_propagation(&std::fs::read(mountinfo::PATH)?, &self.root) {
            let (root, none) = (self.root.as_path(), None::<&str>);
            if !mount_point::is_mounted(root)? {
                std::fs::write(&self.marker, "")?;
                nix::mount::mount(Some(root), root, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)?;
            }
            nix::mount::mount(none, root, none, MsFlags::MS_SHARED | MsFlags::MS_REC, none)?;
        }
        *is_shared = true;
        Ok(())
    }

    /// Undoes [`Self::share`], and removes the directories that are empty. Drivers' files stay.
    pub(super) fn remove(&self) -> io::Result<()> {
        if self.marker.exists() {
            if mount_point::is_mounted(&self.root)? {
                nix::mount::umount2(&self.root, MntFlags::MNT_DETACH)?;
            }
            std::fs::remove_file(&self.marker)?;
        }
        for name in SUBDIRECTORIES {
            // Another kubelet on this machine may have empty volumes in `pods`.
            remove_empty_tree(&self.join(name), if name == "pods" { 0 } else { 5 });
        }
        std::fs::remove_dir(&self.root).ok();
        Ok(())
    }
}

/// Removes the directories that contain nothing else, down to `depth` levels below `top`. It enters no mount.
pub(super) fn remove_empty_tree(top: &Path, depth: usize) {
    if depth > 0 && matches!(mount_point::is_mounted(top), Ok(false)) {
        for entry in std::fs::read_dir(top).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                remove_empty_tree(&entry.path(), depth - 1);
            }
        }
    }
    std::fs::remove_dir(top).ok();
}

/// Whether the mount that contains `path` is shared.
fn has_shared_propagation(table: &[u8], path: &Path) -> bool {
    mountinfo::containing(table, path).is_some_and(|(mount, _)| mount.is_shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_decides_the_propagation() {
        let table = "1 0 8:1 / / rw shared:1 - ext4 /dev/a rw\n\
                     2 1 8:2 / /var/my\\040data rw - ext4 shared:disk rw\n\
                     3 1 8:3 / /srv rw - ext4 /dev/c rw\n\
                     4 3 8:3 / /srv rw master:2 shared:3 - ext4 /dev/c rw\n";
        let is_shared = |path| has_shared_propagation(table.as_bytes(), Path::new(path));
        assert_eq!(["/var/lib", "/var/my data/kubelet", "/srv"].map(is_shared), [true, false, true]);
    }

    #[test]
    fn paths_are_translated_and_nothing_is_left_but_files() {
        let dir = tempfile::tempdir().unwrap();
        let (state, location) = (dir.path().join("state"), dir.path().canonicalize().unwrap().join("lib/kubelet"));
        let directory = KubeletDir::create(&state, Some(&location)).unwrap();
        let socket = directory.on_node(Path::new("/var/lib/kubelet/plugins/a/csi.sock")).unwrap();
        assert_eq!(socket, location.join("plugins/a/csi.sock"));
        assert_eq!(directory.in_driver(&socket), "/var/lib/kubelet/plugins/a/csi.sock");
        assert_eq!(directory.on_node(Path::new("/var/lib/kubelet-other")), None);

        directory.share().unwrap();
        assert!(has_shared_propagation(&std::fs::read(mountinfo::PATH).unwrap(), &location));
        create_private(&location.join("plugins/a/empty")).unwrap();
        std::fs::write(location.join("plugins/state"), "a driver's").unwrap();
        KubeletDir::open(&state).unwrap().remove().unwrap();
        assert!(!mount_point::is_mounted(&location).unwrap());
        assert!(location.join("plugins/state").exists() && !location.join("plugins/a").exists());
    }
}
