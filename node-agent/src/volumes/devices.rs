//! `volumeDevices`: block volumes as device files of a container.

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use linux::mount_point;
use nix::mount::MsFlags;
use node_agent_runtime::runtime::BlockDevice;
use rustix::fs::{CWD, FileType, Mode};

use crate::base::files::create_private;

/// Makes a device file for the device at `source`, which every user of the container can open. It blocks.
///
/// The node's own device file belongs to root, so a container that runs as another user could not use it.
pub(crate) fn make(pod_dir: &Path, name: &str, source: &Path, read_only: bool) -> io::Result<(PathBuf, BlockDevice)> {
    let metadata = std::fs::metadata(source)?;
    if !metadata.file_type().is_block_device() {
        return Err(io::Error::other(format!("{} is not a block device", source.display())));
    }
    // The state directory may be mounted with `nodev`.
    let directory = pod_dir.join("devices");
    if !mount_point::is_mounted(&directory)? {
        create_private(&directory)?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
        nix::mount::mount(Some("tmpfs"), &directory, Some("tmpfs"), flags, Some("mode=700,size=64k"))?;
    }
    let (major, minor) = (rustix::fs::major(metadata.rdev()), rustix::fs::minor(metadata.rdev()));
    let file = directory.join(format!("{name}-{major}-{minor}"));
    if !file.exists() {
        rustix::fs::mknodat(CWD, &file, FileType::BlockDevice, Mode::empty(), metadata.rdev())?;
    }
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(if read_only { 0o444 } else { 0o666 }))?;
    Ok((file, BlockDevice::new(major, minor, read_only)))
}
