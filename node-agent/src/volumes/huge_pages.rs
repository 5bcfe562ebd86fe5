//! `emptyDir` with the medium `HugePages` or `HugePages-SIZE`: a hugetlbfs, whose pages count against the pod's limit.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::EmptyDirVolumeSource;
use nix::mount::MsFlags;

use super::empty_dir::{DISK_MODE, with_group};
use super::{VolumeError, unmet};

fn bytes(quantity: &str) -> Option<u64> {
    u64::try_from(quantity.parse::<Quantity>().ok()?.value()).ok().filter(|bytes| *bytes > 0)
}

/// `None` for any other medium. `limits` are the pod's, by page size.
pub(super) fn page_size(
    source: &EmptyDirVolumeSource,
    limits: &BTreeMap<u64, u64>,
) -> Result<Option<u64>, VolumeError> {
    let medium = source.medium.as_deref().unwrap_or_default();
    let Some(suffix) = medium.strip_prefix("HugePages") else { return Ok(None) };
    let size = match suffix {
        "" if limits.len() > 1 => {
            let message = "the pod has huge pages of several sizes: name one in the medium, as in HugePages-2Mi";
            return Err(unmet(message));
        }
        "" => limits.keys().next().copied(),
        _ => suffix.strip_prefix('-').and_then(bytes).filter(|size| limits.contains_key(size)),
    };
    let fix = "give a container a limit like hugepages-2Mi";
    size.map(Some).ok_or_else(|| unmet(format!("the pod has no pages for the medium {medium:?}: {fix}")))
}

/// Mounts the file system, unless it is there.
pub(super) fn mount(
    source: &EmptyDirVolumeSource,
    target: &Path,
    fs_group: Option<u32>,
    page_size: u64,
) -> io::Result<()> {
    fs::create_dir_all(target)?;
    if linux::mount_point::is_mounted(target)? {
        return Ok(());
    }
    let mode = source.mode.and_then(|mode| u32::try_from(mode).ok()).map_or(DISK_MODE, |mode| mode & 0o1777);
    let mode = with_group(mode, fs_group);
    let size = source.size_limit.as_ref().and_then(|limit| bytes(&limit.0));
    let size = size.map_or_default(|size| format!(",size={size}"));
    let options = format!("pagesize={page_size},mode={mode:o},gid={}{size}", fs_group.unwrap_or(0));
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    nix::mount::mount(Some("hugetlbfs"), target, Some("hugetlbfs"), flags, Some(options.as_str()))?;
    // The option drops the setgid bit.
    fs::set_permissions(target, fs::Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn source(medium: &str) -> EmptyDirVolumeSource {
        EmptyDirVolumeSource { medium: Some(medium.to_owned()), ..EmptyDirVolumeSource::default() }
    }

    #[test]
    fn the_page_size_is_one_that_the_pod_has() {
        let size = |medium: &str, sizes: &[u64]| {
            page_size(&source(medium), &sizes.iter().map(|size| (*size, *size)).collect()).ok()
        };
        let (small, large) = (2 << 20, 1 << 30);
        assert_eq!(size("Memory", &[]), Some(None));
        assert_eq!(size("HugePages", &[small]), Some(Some(small)));
        assert_eq!(size("HugePages-1Gi", &[small, large]), Some(Some(large)));
        assert_eq!(
            [size("HugePages", &[]), size("HugePages", &[small, large]), size("HugePages-1Gi", &[small])],
            [None; 3]
        );
    }

    #[test]
    fn it_is_mounted_with_the_page_size_and_the_group() {
        let dir = tempfile::tempdir().unwrap();
        let size = *linux::capacity::huge_pages().keys().next().expect("this test needs hugetlbfs");
        let target = dir.path().join("pages");
        mount(&source("HugePages"), &target, Some(77), size).unwrap();
        let metadata = fs::metadata(&target).unwrap();
        linux::mount_point::unmount_below(dir.path()).unwrap();
        assert_eq!((metadata.blksize(), metadata.gid(), metadata.mode() & 0o7777), (size, 77, 0o2777));
    }
}
