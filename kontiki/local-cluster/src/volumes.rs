//! The file systems of a host's local volumes, told apart from all others of the shared kernel.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use kontiki_access::cluster::Cluster;
use linux::mountinfo;
use nix::sys::stat::{major, minor};
use sys::loop_device::attached_file;

/// Mount points below a directory with their filesystem types, the deepest and latest first.
pub fn mounts_below(dir: &Path) -> Vec<(PathBuf, String)> {
    let mounts = mountinfo::read().unwrap_or_default().into_iter().rev();
    mounts.filter(|mount| mount.point.starts_with(dir)).map(|mount| (mount.point, mount.file_system)).collect()
}

/// Each mount point of a volume whose image is in the host's directory, and its open directory. Only that descriptor was checked, so
/// act on it and never on the path, which may lead to this machine's own disk by then.
pub fn mounted(cluster: &Cluster, host: &str) -> Vec<(PathBuf, File)> {
    let Ok(agent) = cluster.host_dir(host).join("agent").canonicalize() else { return Vec::new() };
    let open = |(point, _): (PathBuf, String)| {
        let directory = File::open(point.join(".")).ok()?;
        image_of(directory.metadata().ok()?.dev())?.starts_with(&agent).then_some((point, directory))
    };
    // Opening a network file system could hang.
    mounts_below(&agent).into_iter().filter(|(_, kind)| kind == "ext4" || kind == "xfs").filter_map(open).collect()
}

/// The file behind a loop device. An image in a wrapper has no path, so the wrapper stands for it.
fn image_of(device: u64) -> Option<PathBuf> {
    let block = fs::canonicalize(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()?;
    let path = PathBuf::from(fs::read_to_string(block.join("loop/backing_file")).ok()?.trim_end_matches('\n'));
    let (disk, inode) = attached_file(&File::open(Path::new("/dev").join(block.file_name()?)).ok()?).ok()?;
    let is_there = fs::metadata(&path).is_ok_and(|file| (file.dev(), file.ino()) == (disk, inode));
    if is_there { Some(path) } else { image_of(disk) }
}
