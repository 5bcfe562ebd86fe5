//! Mount points: detection, bind mounts and unmounting. All functions block.

use std::io::{self, Seek, SeekFrom};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};

use super::plugin::{Amounts, Statistics};

/// Whether something is mounted at `path`. It does not contact the server of a network file system.
pub(crate) fn is_mounted(path: &Path) -> io::Result<bool> {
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
pub(crate) fn bind(source: &Path, target: &Path) -> io::Result<()> {
    if is_mounted(target)? {
        return Ok(());
    }
    if std::fs::metadata(source)?.is_dir() {
        std::fs::create_dir_all(target)?;
    } else {
        std::fs::OpenOptions::new().append(true).create(true).open(target)?;
    }
    Ok(nix::mount::mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}

/// Unmounts everything that is stacked at `path`. A busy mount is an error, so success means that this node no longer writes there.
pub(crate) fn unmount(path: &Path) -> io::Result<()> {
    unmount_with(path, MntFlags::UMOUNT_NOFOLLOW)
}

/// As [`unmount`], but a busy mount is only hidden, and ends with its last user.
pub(super) fn detach(path: &Path) -> io::Result<()> {
    unmount_with(path, MntFlags::UMOUNT_NOFOLLOW | MntFlags::MNT_DETACH)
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

/// The usage of the file system at `path`, or the size of the block device.
pub(crate) fn statistics(path: &Path, is_block: bool) -> io::Result<Statistics> {
    if is_block {
        let capacity = std::fs::File::open(path)?.seek(SeekFrom::End(0))?;
        return Ok(Statistics { bytes: Amounts { capacity, ..Amounts::default() }, inodes: Amounts::default() });
    }
    let usage = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(usage.f_frsize);
    Ok(Statistics {
        bytes: Amounts {
            capacity: bytes(usage.f_blocks),
            used: bytes(usage.f_blocks.saturating_sub(usage.f_bfree)),
            available: bytes(usage.f_bavail),
        },
        inodes: Amounts {
            capacity: usage.f_files,
            used: usage.f_files.saturating_sub(usage.f_ffree),
            available: usage.f_ffree,
        },
    })
}
