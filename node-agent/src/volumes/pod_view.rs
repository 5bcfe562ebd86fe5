//! `/var/lib/kubelet/pods/UID`, where backup agents and CSI drivers look for a pod and its volumes.
//!
//! The volumes that the agent makes itself stay in its state directory, and are bind-mounted here (decision 83). All functions block.

use std::io;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::Volume;
use node_agent_host::mount_point;

use super::kubelet_dir::create_private;
use super::{KubeletDir, VolumeError};

/// A directory, and which volumes it has.
type Kind = (&'static str, fn(&Volume) -> bool);

const KINDS: [Kind; 5] = [
    ("volumes/kubernetes.io~configmap", |volume| volume.config_map.is_some()),
    ("volumes/kubernetes.io~downward-api", |volume| volume.downward_api.is_some()),
    ("volumes/kubernetes.io~empty-dir", |volume| volume.empty_dir.is_some()),
    ("volumes/kubernetes.io~projected", |volume| volume.projected.is_some()),
    ("volumes/kubernetes.io~secret", |volume| volume.secret.is_some()),
];

/// Where the kubelet has the volume, below the pod's directory. `None` for the volume manager's, and for `hostPath` and `image`.
pub(super) fn relative_path(volume: &Volume) -> Option<String> {
    KINDS.iter().find(|(_, is_it)| is_it(volume)).map(|(kind, _)| format!("{kind}/{}", volume.name))
}

/// Creates the pod's directory, and mounts each source at its relative path unless it is there already.
pub(super) fn create(directory: &KubeletDir, uid: &str, volumes: &[(String, PathBuf)]) -> Result<(), VolumeError> {
    let pod = directory.pod(uid);
    create_private(&pod.join("volumes")).map_err(VolumeError::io(&pod))?;
    for (relative, source) in volumes {
        let target = pod.join(relative);
        directory.share().and_then(|()| mount_point::bind(source, &target)).map_err(VolumeError::io(&target))?;
    }
    Ok(())
}

/// Undoes [`create`]. It removes no file, and leaves the volume manager's mounts alone.
pub(super) fn remove(directory: &KubeletDir, uid: &str) -> io::Result<()> {
    let pod = directory.pod(uid);
    for kind in KINDS.map(|(kind, _)| pod.join(kind)) {
        for entry in std::fs::read_dir(&kind).into_iter().flatten().flatten() {
            mount_point::detach(&entry.path())?;
            std::fs::remove_dir(entry.path()).ok();
        }
        std::fs::remove_dir(kind).ok();
    }
    std::fs::remove_dir(pod.join("volumes")).ok();
    std::fs::remove_dir(pod).ok();
    Ok(())
}
