//! The space of files that are deleted but still open, which no scan of a directory finds.

use std::collections::{HashMap, HashSet};
use std::fs;

use rustix::fs::{AtFlags, CWD, FileType, StatxFlags};

use crate::disk_usage::DiskUsage;
use crate::mountinfo::{self, Mount};

/// A call looks at so many descriptors, and its result is then a lower bound.
const DESCRIPTORS_MAX: usize = 50_000;

/// One scan. It counts each file once, however many processes hold it.
#[derive(Debug, Default)]
pub struct DeletedFiles {
    seen: HashSet<(u32, u32, u64)>,
}

impl DeletedFiles {
    /// What the processes hold, by mount. Files on a mount that the process `viewer` does not see are left out.
    pub fn by_mount(&mut self, viewer: u32, processes: &[u32]) -> Vec<(Mount, DiskUsage)> {
        let descriptors = processes.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd"))).flatten();
        let wanted = StatxFlags::TYPE | StatxFlags::NLINK | StatxFlags::INO | StatxFlags::BLOCKS | StatxFlags::MNT_ID;
        let mut by_id: HashMap<u64, DiskUsage> = HashMap::new();
        for entry in descriptors.take(DESCRIPTORS_MAX).flatten() {
            // This asks no file server, which might never answer.
            let Ok(file) = rustix::fs::statx(CWD, entry.path(), AtFlags::STATX_DONT_SYNC, wanted) else { continue };
            let is_deleted = file.stx_nlink == 0 && FileType::from_raw_mode(file.stx_mode.into()).is_file();
            if is_deleted && self.seen.insert((file.stx_dev_major, file.stx_dev_minor, file.stx_ino)) {
                let usage = by_id.entry(file.stx_mnt_id).or_default();
                usage.bytes = usage.bytes.saturating_add_unsigned(file.stx_blocks.saturating_mul(512));
                usage.inodes += 1;
            }
        }
        if by_id.is_empty() {
            return Vec::new();
        }
        let table = fs::read(format!("/proc/{viewer}/mountinfo")).unwrap_or_default();
        let with_usage = |line: &[u8]| {
            let id: u64 = str::from_utf8(line.split(|byte| *byte == b' ').next()?).ok()?.parse().ok()?;
            let usage = *by_id.get(&id)?;
            Some((mountinfo::parse(line).pop()?, usage))
        };
        table.split(|byte| *byte == b'\n').filter_map(with_usage).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_deleted_file_counts_once_and_one_with_a_name_not_at_all() {
        let (mut deleted, mut named) = (tempfile::tempfile().unwrap(), tempfile::NamedTempFile::new().unwrap());
        deleted.write_all(&vec![1; 1 << 20]).unwrap();
        named.write_all(&vec![1; 1 << 20]).unwrap();
        let mut holder = Command::new("cat");
        let mut holder = holder.stdin(Stdio::piped()).stdout(deleted).stderr(named.reopen().unwrap()).spawn().unwrap();
        let found = DeletedFiles::default().by_mount(holder.id(), &[holder.id(); 2]);
        holder.wait().unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|(_, usage)| (usage.bytes >> 20, usage.inodes))), [(1, 1)]);
    }
}
