//! Gives the files of a persistent volume to a pod's `fsGroup`.
//!
//! Other pods may change the volume meanwhile, so every file is reached by descriptor, and no link or mount is followed.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;
use tokio_util::sync::CancellationToken;

/// Each level takes two descriptors.
const DEPTH_MAX: usize = 128;
const READ_WRITE: u32 = 0o660;
const DIRECTORY_BITS: u32 = 0o2770;

/// Changes all files that it can, and returns the first error. With `trusts_root`, a root that is right ends the work. It blocks.
pub(super) fn apply(root: &Path, group: u32, trusts_root: bool, cancel: &CancellationToken) -> io::Result<()> {
    let root = rustix::fs::open(root, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    if trusts_root && is_right(&rustix::fs::fstat(&root)?, group) {
        return Ok(());
    }
    Ok(change(&root, group, 0, cancel)?)
}

fn bits(status: &Stat) -> u32 {
    match FileType::from_raw_mode(status.st_mode) {
        FileType::Directory => DIRECTORY_BITS,
        FileType::Symlink => 0,
        _ => READ_WRITE,
    }
}

fn is_right(status: &Stat, group: u32) -> bool {
    status.st_gid == group && status.st_mode & bits(status) == bits(status)
}

/// A directory is changed after its content, so a root that is right means that an earlier run has reached its end.
fn change(file: &OwnedFd, group: u32, depth: usize, cancel: &CancellationToken) -> Result<(), Errno> {
    let status = rustix::fs::fstat(file)?;
    let kind = FileType::from_raw_mode(status.st_mode);
    let below = if kind == FileType::Directory { change_entries(file, group, depth, cancel) } else { Ok(()) };
    if cancel.is_cancelled() {
        return Err(Errno::CANCELED);
    }
    if !is_right(&status, group) {
        rustix::fs::chownat(file, c"", None, Some(Gid::from_raw(group)), AtFlags::EMPTY_PATH)?;
        if kind != FileType::Symlink {
            // `fchmod` takes no descriptor of this kind.
            let mode = Mode::from_raw_mode((status.st_mode & 0o7777) | bits(&status));
            rustix::fs::chmod(format!("/proc/self/fd/{}", file.as_raw_fd()), mode)?;
        }
    }
    below
}

fn change_entries(directory: &OwnedFd, group: u32, depth: usize, cancel: &CancellationToken) -> Result<(), Errno> {
    if depth == DEPTH_MAX {
        return Err(Errno::NAMETOOLONG);
    }
    let open = |name: &CStr, flags: OFlags| {
        rustix::fs::openat2(directory, name, flags | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_XDEV)
    };
    let mut result = Ok(());
    for entry in Dir::new(open(c".", OFlags::DIRECTORY)?)? {
        let entry = entry?;
        let name = entry.file_name();
        if cancel.is_cancelled() {
            break;
        }
        if name == c"." || name == c".." {
            continue;
        }
        let changed = match open(name, OFlags::PATH | OFlags::NOFOLLOW) {
            Err(Errno::NOENT | Errno::XDEV) => Ok(()),
            file => file.and_then(|file| change(&file, group, depth + 1, cancel)),
        };
        result = result.and(changed);
    }
    result
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    fn group_and_mode(path: &Path) -> (u32, u32) {
        let metadata = fs::metadata(path).unwrap();
        (metadata.gid(), metadata.mode() & 0o7777)
    }

    #[test]
    fn files_get_the_group_and_links_are_not_followed() {
        let (volume, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (root, cancel) = (volume.path(), CancellationToken::new());
        let write = |path: &Path| {
            fs::write(path, "").unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o400)).unwrap();
        };
        fs::create_dir(root.join("a")).unwrap();
        fs::set_permissions(root.join("a"), fs::Permissions::from_mode(0o700)).unwrap();
        write(&root.join("a/file"));
        write(&outside.path().join("file"));
        symlink(outside.path(), root.join("directory-link")).unwrap();
        symlink(outside.path().join("file"), root.join("file-link")).unwrap();

        apply(root, 77, true, &cancel).unwrap();
        assert_eq!(group_and_mode(&root.join("a")), (77, 0o2770));
        assert_eq!(group_and_mode(&root.join("a/file")), (77, 0o660));
        assert_eq!(group_and_mode(&outside.path().join("file")), (0, 0o400));

        write(&root.join("a/file"));
        apply(root, 77, true, &cancel).unwrap();
        assert_eq!(group_and_mode(&root.join("a/file")), (77, 0o400), "OnRootMismatch");
        apply(root, 77, false, &cancel).unwrap();
        assert_eq!(group_and_mode(&root.join("a/file")), (77, 0o660), "Always");

        cancel.cancel();
        assert!(apply(root, 78, false, &cancel).is_err());
        assert_eq!(group_and_mode(root).0, 77, "an unfinished run must not look finished");
    }
}
