//! How much disk space and how many inodes a directory tree takes, like `du -x`.
//!
//! Containers change these trees during the scan. It follows no symbolic link, stays on one file system, and holds one
//! directory open however deep the tree is.

use std::collections::HashSet;
use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};

/// A scan ends after this many entries, and its result is then a lower bound.
const ENTRIES_MAX: i64 = 1_000_000;
const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// What a tree takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Allocated space.
    pub bytes: i64,
    /// Files and directories.
    pub inodes: i64,
}

impl std::iter::Sum for DiskUsage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self { bytes: sum.bytes + one.bytes, inodes: sum.inodes + one.inodes })
    }
}

/// Blocks. What is missing or cannot be read counts as nothing.
pub fn of_tree(path: &Path) -> DiskUsage {
    scan(path, ENTRIES_MAX)
}

/// As [`of_tree`], but the scan ends after so many entries.
pub fn of_tree_up_to(path: &Path, entries: u64) -> DiskUsage {
    scan(path, i64::try_from(entries).unwrap_or(i64::MAX))
}

fn scan(path: &Path, entries_left: i64) -> DiskUsage {
    let mut scan = Scan { usage: DiskUsage::default(), linked: HashSet::new(), entries_left };
    if let Err(error) = scan.walk(path) {
        tracing::debug!(%error, path = %path.display(), "a disk usage scan ended early");
    }
    scan.usage
}

struct Scan {
    usage: DiskUsage,
    /// Files with several names count once.
    linked: HashSet<u64>,
    entries_left: i64,
}

impl Scan {
    fn walk(&mut self, path: &Path) -> rustix::io::Result<()> {
        let mut current = rustix::fs::open(path, DIRECTORY, Mode::empty())?;
        let root = rustix::fs::fstat(&current)?;
        self.count(&root);
        // For each directory from the root down: its inode and the subdirectories still to visit.
        let mut trail = vec![(root.st_ino, self.list(&current))];
        while let Some((_, pending)) = trail.last_mut() {
            if let Some(name) = pending.pop() {
                let Ok(child) = rustix::fs::openat(&current, &name, DIRECTORY, Mode::empty()) else { continue };
                let stat = rustix::fs::fstat(&child)?;
                if stat.st_dev != root.st_dev {
                    continue;
                }
                let below = self.list(&child);
                if !below.is_empty() {
                    trail.push((stat.st_ino, below));
                    current = child;
                }
                continue;
            }
            trail.pop();
            let Some((parent, _)) = trail.last() else { break };
            current = rustix::fs::openat(&current, c"..", DIRECTORY, Mode::empty())?;
            if rustix::fs::fstat(&current)?.st_ino != *parent {
                // The directory was moved meanwhile, so ".." may lead anywhere.
                return Err(rustix::io::Errno::STALE);
            }
        }
        Ok(())
    }

    /// Counts the entries of a directory and returns the names of the directories among them.
    fn list(&mut self, directory: &OwnedFd) -> Vec<CString> {
        let mut below = Vec::new();
        for entry in Dir::read_from(directory).into_iter().flatten().map_while(Result::ok) {
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            if self.entries_left == 0 {
                break;
            }
            self.entries_left -= 1;
            let Ok(stat) = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
            let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
            if is_directory {
                below.push(name.to_owned());
            }
            if is_directory || stat.st_nlink < 2 || self.linked.insert(stat.st_ino) {
                self.count(&stat);
            }
        }
        below
    }

    fn count(&mut self, stat: &Stat) {
        self.usage.bytes = self.usage.bytes.saturating_add(stat.st_blocks.saturating_mul(512));
        self.usage.inodes += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const MEBIBYTE: usize = 1 << 20;

    #[test]
    fn counts_blocks_once_and_follows_no_link() {
        let dir = tempfile::tempdir().unwrap();
        let tree = dir.path().join("tree");
        fs::create_dir_all(tree.join("a/b/c")).unwrap();
        fs::create_dir_all(tree.join("d/e")).unwrap();
        for file in ["tree/a/b/c/file", "tree/d/e/file", "outside"] {
            fs::write(dir.path().join(file), vec![1; MEBIBYTE]).unwrap();
        }
        fs::hard_link(tree.join("d/e/file"), tree.join("again")).unwrap();
        std::os::unix::fs::symlink(dir.path(), tree.join("link")).unwrap();
        fs::File::create(tree.join("sparse")).unwrap().set_len(1 << 30).unwrap();
        let usage = of_tree(&tree);
        assert_eq!((usage.bytes >> 20, usage.inodes), (2, 10));
        assert_eq!(scan(&tree, 3).inodes, 4, "the scan is bounded");
        assert_eq!(of_tree(&tree.join("missing")), DiskUsage::default());
    }

    #[test]
    fn finds_files_beyond_the_longest_path() {
        let dir = tempfile::tempdir().unwrap();
        let mut current = rustix::fs::open(dir.path(), DIRECTORY, Mode::empty()).unwrap();
        let name = "d".repeat(200);
        for _ in 0..30 {
            rustix::fs::mkdirat(&current, &name, Mode::RWXU).unwrap();
            current = rustix::fs::openat(&current, &name, DIRECTORY, Mode::empty()).unwrap();
        }
        let file = rustix::fs::openat(&current, "file", OFlags::CREATE | OFlags::WRONLY, Mode::RWXU).unwrap();
        std::io::Write::write_all(&mut fs::File::from(file), &vec![1; MEBIBYTE]).unwrap();
        assert_eq!(of_tree(dir.path()).bytes >> 20, 1);
    }
}
