//! `subPath`: a file or directory inside a volume.
//!
//! Other containers may change the volume at any moment, so a path that was checked is not safe to use afterwards. The
//! part is opened without following links, and the runtime mounts that open descriptor.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// Opens `part`, a relative path without `..`, inside `volume`. Missing directories are created with the volume's mode.
/// Symbolic links are followed as long as they stay inside the volume.
pub(super) fn open(volume: &Path, part: &Path) -> io::Result<OwnedFd> {
    let volume = volume.canonicalize()?;
    let root = rustix::fs::open(&volume, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let mode = Mode::from_raw_mode(rustix::fs::fstat(&root)?.st_mode & 0o7777);
    let mut resolved = PathBuf::from(".");
    for name in part {
        let parent = beneath(&root, &resolved, OFlags::PATH | OFlags::DIRECTORY)?;
        let path = volume.join(&resolved).join(name);
        if path.symlink_metadata().is_err() {
            match rustix::fs::mkdirat(&parent, name, mode) {
                // `mkdir` applies the umask and drops the setgid bit.
                Ok(()) => rustix::fs::fchmod(beneath(&parent, Path::new(name), OFlags::DIRECTORY)?, mode)?,
                Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let path = path.canonicalize()?;
        let inside =
            path.strip_prefix(&volume).map_err(|_| io::Error::other("a symbolic link points outside the volume"));
        resolved = Path::new(".").join(inside?);
    }
    beneath(&root, &resolved, OFlags::PATH)
}

/// A path by which the runtime, in another process, reaches the open file.
pub(super) fn path_of(handle: &OwnedFd) -> io::Result<PathBuf> {
    let process = std::fs::read_link("/proc/self")?;
    Ok(Path::new("/proc").join(process).join("fd").join(handle.as_raw_fd().to_string()))
}

fn beneath(directory: &OwnedFd, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    Ok(rustix::fs::openat2(directory, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    #[test]
    fn new_directories_get_the_mode_and_group_of_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::chown(dir.path(), None, Some(77)).unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o2777)).unwrap();
        open(dir.path(), Path::new("a/b")).unwrap();
        for path in ["a", "a/b"] {
            let metadata = fs::metadata(dir.path().join(path)).unwrap();
            assert_eq!((metadata.mode() & 0o7777, metadata.gid()), (0o2777, 77), "{path}");
        }
    }

    #[test]
    fn links_cannot_lead_out_of_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, outside) = (dir.path().join("volume"), dir.path().join("outside"));
        fs::create_dir_all(volume.join("real")).unwrap();
        fs::create_dir(&outside).unwrap();
        symlink(&outside, volume.join("absolute")).unwrap();
        symlink("../outside", volume.join("relative")).unwrap();
        symlink("../outside/new", volume.join("dangling")).unwrap();
        for part in ["absolute", "absolute/x", "relative", "relative/x", "dangling", "dangling/x"] {
            assert!(open(&volume, Path::new(part)).is_err(), "{part}");
        }
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);

        symlink("real", volume.join("inside")).unwrap();
        let handle = open(&volume, Path::new("inside")).unwrap();
        fs::rename(volume.join("real"), volume.join("moved")).unwrap();
        symlink(&outside, volume.join("real")).unwrap();
        let source = path_of(&handle).unwrap().canonicalize().unwrap();
        assert_eq!(source, volume.canonicalize().unwrap().join("moved"), "a later swap changes nothing");
    }
}
