//! tmpfs mounts, for data that must not reach a disk.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::MsFlags;

const TMPFS_MAGIC: i64 = 0x0102_1994;

/// Mounts a tmpfs at `target`, unless one is there. Pages are kept out of swap where the kernel can (6.4 and later).
pub(super) fn mount(target: &Path, size: Option<u64>, mode: u32, group: u32) -> io::Result<()> {
    std::fs::create_dir_all(target)?;
    if is_mounted(target)? {
        return Ok(());
    }
    let mut options = format!("mode={mode:o},gid={group}");
    if let Some(size) = size {
        options.push_str(&format!(",size={size}"));
    }
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let try_mount = |options: &str| nix::mount::mount(Some("tmpfs"), target, Some("tmpfs"), flags, Some(options));
    match try_mount(&format!("{options},noswap")) {
        Err(Errno::EINVAL) => Ok(try_mount(&options)?),
        result => Ok(result?),
    }
}

/// A state directory that is itself on tmpfs does not count, so devices are compared as well.
fn is_mounted(target: &Path) -> io::Result<bool> {
    let magic = nix::sys::statfs::statfs(target)?.filesystem_type().0;
    let device = |path: &Path| std::fs::metadata(path).map(|metadata| metadata.dev());
    Ok(magic == TMPFS_MAGIC && device(target)? != device(target.parent().unwrap_or(target))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_once_and_unmounts_below() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("pod/a b");
        mount(&target, Some(1 << 20), 0o777, 0).unwrap();
        std::fs::write(target.join("file"), "secret").unwrap();
        mount(&target, None, 0o777, 0).unwrap();
        assert!(target.join("file").exists(), "a second mount would hide the first");
        linux::mount_point::unmount_below(dir.path()).unwrap();
        assert!(!target.join("file").exists());
    }
}
