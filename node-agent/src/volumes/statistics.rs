//! How full a mounted volume is.

use std::io::{self, Seek, SeekFrom};
use std::path::Path;

use super::plugin::{Amounts, Statistics};

/// The usage of the file system at `path`, or the size of the block device. It blocks.
pub(super) fn of_volume(path: &Path, is_block: bool) -> io::Result<Statistics> {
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
