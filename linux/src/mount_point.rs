//! Mount points: detection, bind mounts and unmounting. All functions block.

use std::io;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::MntFlags;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};

use crate::mountinfo;

/// Whether something is mounted at `path`. It does not contact the server of a network file system.
pub fn is_mounted(path: &Path) -> io::Result<bool> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT | AtFlags::STATX_DONT_SYNC;
    match rustix::fs::statx(CWD, path, flags, StatxFlags::empty()).map_err(io::Error::from) {
        Ok(status) => Ok(status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        // A FUSE mount whose process has ended, or a stale NFS handle.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotConnected | io::ErrorKind::StaleNetworkFileHandle) => {
            Ok(true)
        }
        Err(error) => Err(error),
    }
}

/// Bind-mounts a directory, file or device at `target`, unless something is mounted there. Creates `target`.
pub fn bind(source: &Path, target: &Path) -> io::Result<()> {
    if is_mounted(target)? {
        return Ok(());
    }
    if std::fs::metadata(source)?.is_dir() {
        std::fs::create_dir_all(target)?;
    } else {
        std::fs::OpenOptions::new().append(true).create(true).open(target)?;
    }
    Ok(rustix::mount::mount_bind(source, target)?)
}

/// Whether both paths show the same directory or device file. It does not contact a server.
pub fn is_same(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| {
        let status =
            rustix::fs::statx(CWD, path, AtFlags::NO_AUTOMOUNT | AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
        Some((status.stx_dev_major, status.stx_dev_minor, status.stx_ino))
    };
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// As [`bind`], but a mount of something else is covered. Unmounting it first would show an empty directory for a moment.
pub fn bind_over(source: &Path, target: &Path) -> io::Result<()> {
    if !is_mounted(target)? {
        return bind(source, target);
    }
    if is_same(source, target) {
        return Ok(());
    }
    Ok(rustix::mount::mount_bind(source, target)?)
}

/// Unmounts everything that is stacked at `path`. A busy mount is an error, so success means that this node no longer writes there.
pub fn unmount(path: &Path) -> io::Result<()> {
    unmount_with(path, MntFlags::UMOUNT_NOFOLLOW)
}

/// As [`unmount`], but a busy mount is only hidden, and ends with its last user.
pub fn detach(path: &Path) -> io::Result<()> {
    unmount_with(path, MntFlags::UMOUNT_NOFOLLOW | MntFlags::MNT_DETACH)
}

/// Removes an empty directory that was a mount point. That ends the copies of its mount in other mount namespaces, such as that
/// of a container which is starting. A file system writes back its data and frees its device only when its last mount ends.
pub fn end_copies(path: &Path) {
    std::fs::remove_dir(path).ok();
}

fn unmount_with(path: &Path, flags: MntFlags) -> io::Result<()> {
    loop {
        match nix::mount::umount2(path, flags) {
            Ok(()) => {}
            Err(Errno::EINVAL | Errno::ENOENT) => return Ok(()),
            Err(errno) => return Err(errno.into()),
        }
    }
}

/// Unmounts everything mounted below `directory`, innermost first.
pub fn unmount_below(directory: &Path) -> io::Result<()> {
    let Ok(directory) = directory.canonicalize() else { return Ok(()) };
    let mut points = Vec::from_iter(mountinfo::read()?.into_iter().map(|mount| mount.point));
    points.retain(|point| point.starts_with(&directory));
    points.sort_by_key(|point| std::cmp::Reverse(point.components().count()));
    for point in points {
        match nix::mount::umount2(&point, MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}
