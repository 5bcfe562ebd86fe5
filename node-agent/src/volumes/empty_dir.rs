//! `emptyDir`: a directory that lives as long as the pod, on disk or in memory.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::EmptyDirVolumeSource;

use super::{AtPath as _, VolumeError, tmpfs};

pub(super) const DISK_MODE: u32 = 0o777;
pub(super) const MEMORY_MODE: u32 = 0o1777;

/// A volume in memory is no larger than its `sizeLimit` or either of `memory`: the pod's limit and the node's size.
pub(super) fn set_up(
    source: &EmptyDirVolumeSource,
    target: &Path,
    fs_group: Option<u32>,
    memory: [Option<u64>; 2],
) -> Result<(), VolumeError> {
    let mode = source.mode.and_then(|mode| u32::try_from(mode).ok()).map(|mode| mode & 0o1777);
    let result = match source.medium.as_deref().unwrap_or_default() {
        "" => on_disk(target, mode.unwrap_or(DISK_MODE), fs_group),
        "Memory" => {
            let limit = source.size_limit.as_ref().and_then(|limit| limit.0.parse::<Quantity>().ok());
            let limit = limit.and_then(|limit| u64::try_from(limit.value()).ok());
            let size = memory.into_iter().chain([limit]).flatten().filter(|size| *size > 0).min();
            in_memory(target, size, mode.unwrap_or(MEMORY_MODE), fs_group)
        }
        other => {
            let message =
                format!("emptyDir medium {other:?} is not supported on this node: use Memory, HugePages or none");
            return Err(VolumeError::Unmet(message));
        }
    };
    result.at_path(target)
}

/// Creates the directory. An existing one keeps the mode and owner that containers gave it.
pub(super) fn on_disk(target: &Path, mode: u32, fs_group: Option<u32>) -> io::Result<()> {
    if target.exists() {
        return Ok(());
    }
    // Prepared under another name, so that a crash cannot leave it with the wrong mode. No volume name has a dot.
    let new = target.with_extension("new");
    fs::create_dir_all(&new)?;
    std::os::unix::fs::chown(&new, None, fs_group)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(with_group(mode, fs_group)))?;
    fs::rename(new, target)
}

/// Mounts a tmpfs, unless one is there.
pub(super) fn in_memory(target: &Path, size: Option<u64>, mode: u32, fs_group: Option<u32>) -> io::Result<()> {
    tmpfs::mount(target, size, with_group(mode, fs_group), fs_group.unwrap_or(0))
}

/// The `fsGroup` may write, and new files inherit it.
pub(super) fn with_group(mode: u32, fs_group: Option<u32>) -> u32 {
    if fs_group.is_some() { mode | 0o2770 } else { mode }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::os::unix::fs::MetadataExt;

    fn source(source: Value) -> EmptyDirVolumeSource {
        serde_json::from_value(source).unwrap()
    }

    #[test]
    fn mode_and_group_are_set_once() {
        for (spec, group, expected) in [
            (json!({}), None, (0, 0o777)),
            (json!({}), Some(77), (77, 0o2777)),
            (json!({ "mode": 0o1750 }), None, (0, 0o1750)),
            (json!({ "mode": 0o700 }), Some(77), (77, 0o2770)),
            (json!({ "medium": "Memory" }), Some(77), (77, 0o3777)),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let target = dir.path().join("scratch");
            let source = source(spec);
            let access = || {
                set_up(&source, &target, group, [None; 2]).unwrap();
                let metadata = fs::metadata(&target).unwrap();
                (metadata.gid(), metadata.mode() & 0o7777)
            };
            let first = access();
            fs::set_permissions(&target, fs::Permissions::from_mode(0o701)).unwrap();
            let second = access();
            linux::mount_point::unmount_below(dir.path()).unwrap();
            assert_eq!((first, second), (expected, (expected.0, 0o701)), "{source:?}");
        }
        assert!(set_up(&source(json!({ "medium": "Tape" })), Path::new("unused"), None, [None; 2]).is_err());
    }

    #[test]
    fn memory_is_bounded_by_the_smallest_limit() {
        for (limit, pod, mebibytes) in [("0", None, 64), ("1Gi", Some(8 << 20), 8), ("2Mi", Some(8 << 20), 2)] {
            let dir = tempfile::tempdir().unwrap();
            let target = dir.path().join("scratch");
            let source = source(json!({ "medium": "Memory", "sizeLimit": limit }));
            set_up(&source, &target, None, [pod, Some(64 << 20)]).unwrap();
            let stat = rustix::fs::statvfs(&target).unwrap();
            linux::mount_point::unmount_below(dir.path()).unwrap();
            assert_eq!(stat.f_blocks * stat.f_frsize, mebibytes << 20, "{limit}");
        }
    }
}
