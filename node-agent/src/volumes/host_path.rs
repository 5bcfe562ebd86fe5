//! `hostPath`: a path of the node, checked against the type the pod expects.

use std::fs::{self, FileType, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{HostPathVolumeSource, Pod};

use super::plugin::{Call, Plugin, Published, Staged, VolumeSpec};
use super::plugins::on_thread;
use super::{AtPath as _, VolumeError, unmet};

/// A PersistentVolume with a `hostPath`. Containers get the path itself, so nothing is mounted on the node.
pub(super) struct HostPathPlugin;

impl Plugin for HostPathPlugin {
    fn name(&self) -> &'static str {
        "kubernetes.io/host-path"
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        spec.source.host_path.as_ref().map(|_| spec.name.clone())
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, _pod: &'a Pod) -> Call<'a> {
        let message = "a hostPath volume takes no mountOptions: remove them, or use a `local` volume";
        let refusal = volume.spec.mount_options().first().map(|_| unmet(message));
        Box::pin(std::future::ready(refusal.map_or(Ok(()), Err)))
    }

    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        let source = volume.spec.source.host_path.clone().unwrap_or_default();
        Box::pin(on_thread(move || set_up(&source).map(drop)))
    }

    fn path(&self, volume: Published<'_>) -> PathBuf {
        volume.spec.source.host_path.as_ref().map_or_default(|source| PathBuf::from(&source.path))
    }
}

/// Without a type nothing is checked, and a missing path becomes a directory.
pub(super) fn set_up(source: &HostPathVolumeSource) -> Result<PathBuf, VolumeError> {
    let path = PathBuf::from(&source.path);
    let kind = source.type_.as_deref().unwrap_or_default();
    match kind {
        "" | "DirectoryOrCreate" => create_directories(&path).at_path(&path)?,
        "FileOrCreate" if !path.exists() => {
            let file = fs::OpenOptions::new().append(true).create(true).open(&path);
            let created = file.and_then(|file| file.set_permissions(Permissions::from_mode(0o644)));
            created.at_path(&path)?;
        }
        _ => {}
    }
    let (fits, expected): (fn(&FileType) -> bool, _) = match kind {
        "" => return Ok(path),
        "Directory" | "DirectoryOrCreate" => (FileType::is_dir, "directory"),
        "File" | "FileOrCreate" => (FileType::is_file, "file"),
        "Socket" => (FileType::is_socket, "socket file"),
        "CharDevice" => (FileType::is_char_device, "character device"),
        "BlockDevice" => (FileType::is_block_device, "block device"),
        other => return Err(unmet(format!("unknown hostPath type {other:?}"))),
    };
    if fs::metadata(&path).is_ok_and(|metadata| fits(&metadata.file_type())) {
        return Ok(path);
    }
    Err(unmet(format!("hostPath type check failed: {} is not a {expected}", source.path)))
}

/// Creates what is missing of `path` with mode 0755, whatever the agent's umask.
fn create_directories(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|path| !path.exists()).collect();
    for directory in missing.into_iter().rev() {
        match fs::create_dir(directory) {
            Ok(()) => fs::set_permissions(directory, Permissions::from_mode(0o755))?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_checked_and_made() {
        let dir = tempfile::tempdir().unwrap();
        let of = |name: &str, kind: &str| HostPathVolumeSource {
            path: dir.path().join(name).display().to_string(),
            type_: Some(kind.to_owned()),
        };
        assert!(set_up(&of("a", "Directory")).is_err());
        assert!(set_up(&of("a", "DirectoryOrCreate")).is_ok());
        assert!(set_up(&of("a", "Directory")).is_ok());
        assert!(set_up(&of("a", "File")).is_err());
        assert!(set_up(&of("f", "FileOrCreate")).is_ok());
        assert!(set_up(&of("f", "")).is_ok());
        let created = fs::metadata(set_up(&of("new/below", "")).unwrap()).unwrap();
        assert!(created.is_dir() && created.permissions().mode() & 0o777 == 0o755);
        assert!(set_up(&of("a", "Socket")).is_err());
    }
}
