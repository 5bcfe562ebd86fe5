//! The ext4 file system of a local volume, by e2fsprogs. All functions block.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use super::super::device::{self, FORMAT_TIMEOUT, MKFS_EXT4};
use super::super::program::Program;
use crate::volumes::{AtPath as _, VolumeError, unmet};

const E2FSCK: Program = Program { name: "e2fsck", package: "e2fsprogs" };
const RESIZE2FS: Program = Program { name: "resize2fs", package: "e2fsprogs" };
/// Killing a repair or a resize can do harm, so the limit is far beyond what they take.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The superblock's `s_state`, and its bit for "the kernel has found errors".
const STATE_OFFSET: u64 = 1024 + 58;
const HAS_ERRORS: u8 = 2;
/// The superblock's `s_mtime` and `s_mnt_count`.
const MOUNT_OFFSETS: (u64, u64) = (1024 + 44, 1024 + 52);

/// Formats a new file of zeros. The layout is fixed, because `image_size` allows for it and the host's defaults vary.
///
/// The journal is written now, unless the image is to stay sparse. Otherwise, each commit to a block that is only reserved
/// would commit the host's journal too. The feature `fast_commit` is left off on purpose (docs/decisions/0151).
pub(in crate::volumes) fn format(image: &Path, capacity: u64, is_sparse: bool) -> Result<(), VolumeError> {
    let journal = format!("size={}", kontiki_api::local_storage::journal_size(capacity) >> 20);
    let extended = format!("nodiscard,lazy_itable_init=1,lazy_journal_init={}", u8::from(is_sparse));

    let mut command = MKFS_EXT4.command()?;
    // Without this variable, mkfs zeroes blocks with `fallocate`, which does not write them.
    command.env("UNIX_IO_NOZEROOUT", "1");
    command.args(["-q", "-F", "-b", "4096", "-I", "256", "-i", "16384", "-m", "0", "-J", journal.as_str()]);
    command.args(["-E", extended.as_str()]).arg(image);
    MKFS_EXT4.run(&mut command, FORMAT_TIMEOUT)?.require(&[0]).map(drop)
}

pub(in crate::volumes) fn mount(device: &Path, target: &Path, options: &[String]) -> Result<(), VolumeError> {
    // The inode tables are zeros already, and zeroing them again would punch holes into the image.
    device::mount(device, target, "ext4", &[&["noinit_itable".to_owned()][..], options].concat())
}

/// The time and the number of the last mount for writing, as the kernel has recorded them in the image.
pub(in crate::volumes) fn last_mount(image: &Path) -> std::io::Result<(u32, u16)> {
    let (file, mut time, mut count) = (std::fs::File::open(image)?, [0; 4], [0; 2]);
    file.read_exact_at(&mut time, MOUNT_OFFSETS.0)?;
    file.read_exact_at(&mut count, MOUNT_OFFSETS.1)?;
    Ok((u32::from_le_bytes(time), u16::from_le_bytes(count)))
}

/// Checks an unmounted file system in which the kernel has found errors. After a crash, mounting replays the journal.
pub(in crate::volumes) fn check_if_marked(device: &Path) -> Result<(), VolumeError> {
    let mut state = [0];
    let read = std::fs::File::open(device).and_then(|file| file.read_exact_at(&mut state, STATE_OFFSET));
    read.at_path(device)?;
    if state[0] & HAS_ERRORS == 0 { Ok(()) } else { check(device) }
}

/// Checks an unmounted file system, and makes the repairs that need no decision.
pub(in crate::volumes) fn check(device: &Path) -> Result<(), VolumeError> {
    let outcome = E2FSCK.run(E2FSCK.command()?.args(["-f", "-p"]).arg(device), REPAIR_TIMEOUT)?;
    let advice = "copy the volume's image, and run e2fsck on it yourself";
    outcome.require(&[0, 1]).map(drop).map_err(|error| unmet(format!("{error}; {advice}")))
}

/// Grows the file system to the size of its device.
pub(in crate::volumes) fn grow(device: &Path) -> Result<(), VolumeError> {
    RESIZE2FS.run(RESIZE2FS.command()?.arg(device), REPAIR_TIMEOUT)?.require(&[0]).map(drop)
}
