//! Checks of a data directory: its file system, its free space and its fsync latency.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    time::{Duration, Instant},
};

use nix::sys::statfs::{FsType, NFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use rustix::fs::{Mode, OFlags};

use crate::findings::Finding;

const MIB: u64 = 1 << 20;
/// A master raises its NOSPACE alarm below 64 MiB, and reserves log segments besides.
const FREE_MIN: u64 = 256 * MIB;
const FREE_ADVISED: u64 = 1024 * MIB;
/// By default a node evicts pods below a tenth of its disk, or below this if that is less.
const EVICTION_MAX: u64 = 5 * 1024 * MIB;
const FSYNC_ADVISED: Duration = Duration::from_millis(25);
const FSYNC_MAX: Duration = Duration::from_secs(1);
const FSYNC_SAMPLES: u64 = 15;
const FSYNC_BUDGET: Duration = Duration::from_secs(2);

/// Checks the disk that holds `dir`, or would hold it. `is_store` tells a master's directory from a node's.
pub(crate) fn check(dir: &Path, is_store: bool) -> Vec<Finding> {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let unusable = |why: String| {
        let fix = "name a directory on a writable local disk with --dir";
        Finding::failed("disk", format!("cannot use {}: {why}", dir.display()), fix)
    };
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(&dir);
    if !existing.is_dir() {
        return vec![unusable(format!("{} is not a directory", existing.display()))];
    }
    let space = match rustix::fs::statvfs(existing) {
        Ok(space) if space.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) => {
            return vec![unusable("its file system is read-only".to_owned())];
        }
        Ok(space) => space,
        Err(error) => return vec![unusable(error.to_string())],
    };
    let [free, size] = [space.f_bavail, space.f_blocks].map(|blocks| blocks.saturating_mul(space.f_frsize));
    let mut findings = vec![free_space(&dir, free, size, is_store)];
    findings.extend(statfs(existing).ok().and_then(|it| filesystem(&dir, it.filesystem_type(), is_store)));
    if is_store {
        findings.push(match median_fsync(existing) {
            Ok(median) => fsync(median),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Finding::skipped("fsync", format!("this user cannot write to {}", existing.display()))
            }
            Err(error) => unusable(error.to_string()),
        });
    }
    findings
}

/// Says what the disk of an agent's volumes means for their backups.
pub(crate) fn volumes(agent_dir: &Path) -> Finding {
    let (pool, flags) = (agent_dir.join("state/local-volumes"), OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC);
    let existing = pool.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let (file, pool) = (|| rustix::fs::open(existing, flags, Mode::empty()), pool.display());
    let advice = "so backups need a long pause or a wrapper that slows fsync; for databases, mount an XFS disk there";
    match file().and_then(|one| Ok(rustix::fs::ioctl_ficlone(one, file()?))) {
        Ok(Ok(())) => {
            Finding::ok("volumes", format!("{pool} has reflinks, so backups pause briefly without a wrapper"))
        }
        Ok(Err(_)) => Finding::ok("volumes", format!("{pool} has no reflinks, {advice}")),
        Err(error) => Finding::skipped("volumes", format!("cannot create a file in {}: {error}", existing.display())),
    }
}

fn free_space(dir: &Path, free: u64, size: u64, is_store: bool) -> Finding {
    let message = format!("{} MiB free for {}", free / MIB, dir.display());
    let advised = if is_store { FREE_ADVISED } else { (size / 10).min(EVICTION_MAX) + FREE_ADVISED };
    let fix = format!("free at least {} MiB there, or use another disk with --dir", advised / MIB);
    if free < FREE_MIN {
        Finding::failed("disk", message, fix)
    } else if free < advised {
        Finding::warning("disk", message, fix)
    } else {
        Finding::ok("disk", message)
    }
}

fn filesystem(dir: &Path, kind: FsType, is_store: bool) -> Option<Finding> {
    let problem = if kind == TMPFS_MAGIC {
        "is in memory, so a reboot loses it"
    } else if !is_store && (kind == OVERLAYFS_SUPER_MAGIC || kind == NFS_SUPER_MAGIC) {
        "is on overlayfs or NFS, which cannot hold containers' writable layers"
    } else {
        return None;
    };
    let fix = "use a directory on a local disk (ext4, XFS or Btrfs) with --dir";
    Some(Finding::warning("disk", format!("{} {problem}", dir.display()), fix))
}

fn fsync(median: Duration) -> Finding {
    let message = format!("the median fsync takes {:.1} ms", median.as_secs_f64() * 1000.0);
    let fix = "every write waits for this: put the master's directory on an SSD that nothing else keeps busy (--dir)";
    if median > FSYNC_MAX {
        Finding::failed("fsync", message, fix)
    } else if median > FSYNC_ADVISED {
        Finding::warning("fsync", message, fix)
    } else {
        Finding::ok("fsync", message)
    }
}

/// Appends to a file that has no name any more, so that an interrupted check leaves nothing.
fn median_fsync(dir: &Path) -> io::Result<Duration> {
    let path = dir.join(format!(".kontiki-fsync-{:016x}", rand::random::<u64>()));
    let file = File::create_new(&path)?;
    fs::remove_file(&path)?;
    let (start, mut times) = (Instant::now(), Vec::new());
    for block in 0..FSYNC_SAMPLES {
        file.write_all_at(&[1; 4096], block * 4096)?;
        let before = Instant::now();
        file.sync_data()?;
        times.push(before.elapsed());
        // Three samples at least, so that one stall is not the median.
        if times.len() >= 3 && start.elapsed() > FSYNC_BUDGET {
            break;
        }
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::Level;

    #[test]
    fn a_directory_is_measured_where_it_would_be_and_nothing_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let findings = check(&dir.path().join("not/yet"), true);
        assert!(findings[0].message.contains("MiB free"), "{findings:?}");
        assert!(findings.last().unwrap().message.contains("median fsync"), "{findings:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        fs::write(dir.path().join("file"), "").unwrap();
        check(&dir.path().join("file/below"), true)[0].assert(Level::Failed, &["is not a directory", "--dir"]);
    }

    #[test]
    fn a_disk_without_reflinks_gets_advice() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        volumes(dir.path()).assert(Level::Ok, &["local-volumes has no reflinks", "XFS"]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_full_slow_or_unsuitable_disk_is_found() {
        let (dir, size) = (Path::new("/data"), 20_000 * MIB);
        free_space(dir, 100 * MIB, size, true).assert(Level::Failed, &["100 MiB free", "at least 1024 MiB"]);
        free_space(dir, 2000 * MIB, size, true).assert(Level::Ok, &[]);
        free_space(dir, 2000 * MIB, size, false).assert(Level::Warning, &["at least 3024 MiB"]);
        fsync(Duration::from_millis(2)).assert(Level::Ok, &["2.0 ms"]);
        fsync(Duration::from_millis(80)).assert(Level::Warning, &["SSD"]);
        fsync(Duration::from_secs(2)).assert(Level::Failed, &["SSD"]);
        filesystem(dir, TMPFS_MAGIC, true).unwrap().assert(Level::Warning, &["reboot"]);
        filesystem(dir, OVERLAYFS_SUPER_MAGIC, false).unwrap().assert(Level::Warning, &["writable layers"]);
        assert_eq!(filesystem(dir, OVERLAYFS_SUPER_MAGIC, true), None);
    }
}
