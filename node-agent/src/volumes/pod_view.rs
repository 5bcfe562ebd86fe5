//! `/var/lib/kubelet/pods/UID`, where backup agents and CSI drivers look for a pod and its volumes.
//!
//! As with the kubelet, a volume on disk is a plain directory here, so a mount without propagation shows it (decision 125). The agent's
//! state directory has a link to it. Other volumes are in the state directory, and bind-mounted here. All functions block.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Volume;
use linux::{files, mount_point};

use super::{AtPath as _, KubeletDir, VolumeError};
use crate::base::files::create_private;

/// The parent of a pod's `emptyDir` volumes, below its directory.
pub(crate) const EMPTY_DIRS: &str = "volumes/kubernetes.io~empty-dir";

/// A directory, and which volumes it has.
type Kind = (&'static str, fn(&Volume) -> bool);

const KINDS: [Kind; 5] = [
    ("volumes/kubernetes.io~configmap", |volume| volume.config_map.is_some()),
    ("volumes/kubernetes.io~downward-api", |volume| volume.downward_api.is_some()),
    (EMPTY_DIRS, |volume| volume.empty_dir.is_some()),
    ("volumes/kubernetes.io~projected", |volume| volume.projected.is_some()),
    ("volumes/kubernetes.io~secret", |volume| volume.secret.is_some()),
];

/// Where the kubelet has the volume, below the pod's directory. `None` for the volume manager's, and for `hostPath` and `image`.
pub(super) fn relative_path(volume: &Volume) -> Option<String> {
    KINDS.iter().find(|(_, is_it)| is_it(volume)).map(|(kind, _)| format!("{kind}/{}", volume.name))
}

/// Where to make a volume on disk whose path in the state directory is `own`. Both places get their parents.
///
/// It stays at `own` if an earlier release has made it there, or if the kubelet's directory is on another disk, which eviction does
/// not watch.
pub(super) fn place(directory: &KubeletDir, uid: &str, relative: &str, own: &Path) -> io::Result<PathBuf> {
    let shown = directory.pod(uid).join(relative);
    if !own.is_symlink() {
        let device = |path: &Path| path.metadata().map(|metadata| metadata.dev());
        if own.exists() || device(own.parent().unwrap_or(own))? != device(&directory.join("pods"))? {
            return Ok(own.to_owned());
        }
        std::os::unix::fs::symlink(&shown, own)?;
    }
    directory.share()?;
    create_private(shown.parent().unwrap_or(&shown))?;
    Ok(shown)
}

/// Creates the pod's directory, and mounts each source at its relative path unless it is there already.
pub(super) fn create(directory: &KubeletDir, uid: &str, volumes: &[(String, PathBuf)]) -> Result<(), VolumeError> {
    let pod = directory.pod(uid);
    create_private(&pod.join("volumes")).at_path(&pod)?;
    for (relative, source) in volumes {
        let target = pod.join(relative);
        if !mount_point::is_same(source, &target) {
            directory.share().and_then(|()| mount_point::bind(source, &target)).at_path(&target)?;
        }
    }
    Ok(())
}

/// Undoes [`create`], and deletes the volumes that [`place`] has put here. It leaves the volume manager's mounts alone.
pub(super) fn remove(directory: &KubeletDir, uid: &str) -> io::Result<()> {
    let pod = directory.pod(uid);
    for kind in KINDS.map(|(kind, _)| pod.join(kind)) {
        for volume in files::paths_in(&kind) {
            mount_point::detach(&volume)?;
            if std::fs::remove_dir(&volume).is_err() {
                // A privileged pod may have mounted something into it.
                mount_point::unmount_below(&volume)?;
                files::remove_all(&volume)?;
            }
        }
        std::fs::remove_dir(kind).ok();
    }
    std::fs::remove_dir(pod.join("volumes")).ok();
    std::fs::remove_dir(pod).ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::empty_dir;
    use super::*;

    #[test]
    fn a_new_volume_on_the_same_disk_is_a_plain_directory_and_others_are_mounted() {
        let dir = tempfile::tempdir().unwrap();
        let (directory, path) = (KubeletDir::create(dir.path(), None).unwrap(), |name: &str| dir.path().join(name));
        fs::create_dir(path("earlier")).unwrap();
        empty_dir::in_memory(&path("other-disk"), None, 0o700, None).unwrap();
        let mut seen = Vec::new();
        for own in ["new", "new", "earlier", "other-disk/new"] {
            let relative = format!("{EMPTY_DIRS}/{}", own.replace('/', "-"));
            let volume = place(&directory, "u", &relative, &path(own)).unwrap();
            empty_dir::on_disk(&volume, 0o777, None).unwrap();
            fs::write(path(own).join("file"), "").unwrap();
            create(&directory, "u", &[(relative.clone(), path(own))]).unwrap();
            let shown = directory.pod("u").join(relative);
            seen.push((shown.join("file").exists(), mount_point::is_mounted(&shown).unwrap()));
        }
        mount_point::bind(&path("earlier"), &path("new/mounted")).unwrap();
        remove(&directory, "u").unwrap();
        let left = [directory.pod("u"), path("earlier/file")].map(|path| path.exists());
        mount_point::unmount_below(dir.path()).unwrap();
        assert_eq!(seen, [(true, false), (true, false), (true, true), (true, true)]);
        assert_eq!(left, [false, true], "nothing is deleted through a mount");
    }
}
