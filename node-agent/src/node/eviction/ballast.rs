//! Disk space that is held back for a master on the pods' disk.
//!
//! Evictions do not free what pods have written to `local-path` and `hostPath` volumes. So a file keeps some space allocated, and is
//! removed when the disk is still full after the last eviction. Any sooner, and the pod that is writing would take that space too.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use client::event_recorder::Severity;
use linux::{
    capacity::{self, Amounts},
    files::remove_all,
};
use rustix::fs::FallocateFlags;

use super::pressure::Signal;
use super::{Context, INTERVAL, usage};
use crate::base::files::blocking;

/// Enough for a master's whole log and a snapshot file.
const BYTES_MAX: i64 = 512 << 20;
/// With less free space than this, a master is about to refuse writes.
const FULL_BYTES: i64 = 128 << 20;

/// The file, for an agent with this state directory.
pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join("ballast")
}

/// At most half of the default eviction threshold, so that its release lets no pod back in. A master with a disk of its own needs none.
pub(super) fn size(dir: &Path, master_dir: &Path, amounts: &Amounts) -> i64 {
    let device = |path: &Path| path.ancestors().find_map(|path| fs::metadata(path).ok()).map(|found| found.dev());
    if device(dir) == device(master_dir) { (amounts.storage / 20).min(BYTES_MAX) } else { 0 }
}

/// Never returns.
pub(super) async fn keep(context: &Context) {
    let size = context.eviction.ballast;
    let threshold = context.eviction.settings.kept_free(Signal::Disk, context.amounts.storage);
    loop {
        let (dir, has_pods) = (context.config.dir.clone(), !usage::evictable(&context.table).is_empty());
        let work = move || adjust(&path(&dir), size, capacity::amounts(&dir).storage_available, threshold, has_pods);
        match blocking(work).await {
            Ok(true) => {
                let message = format!(
                    "The disk is full and no pod is left to evict, so the master gets the {} MiB that were held back for it: \
                     free some space, for example in local-path and hostPath volumes",
                    size >> 20
                );
                tracing::warn!("{message}");
                context.record(Severity::Warning, "DiskReserveReleased", message);
            }
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot hold back disk space for the master");
                if error.kind() == io::ErrorKind::Unsupported {
                    break;
                }
            }
        }
        if size == 0 {
            break;
        }
        tokio::time::sleep(INTERVAL).await;
    }
    std::future::pending().await
}

/// Allocates the file if that keeps the disk well above the eviction `threshold`. Returns whether it has released it for the master.
fn adjust(file: &Path, size: i64, free: i64, threshold: i64, has_pods: bool) -> io::Result<bool> {
    let length = fs::metadata(file).map(|found| found.len()).ok();
    if size == 0 || (length.is_some() && free < FULL_BYTES && !has_pods) {
        return remove_all(file).map(|()| size > 0);
    }
    if length < Some(size.unsigned_abs()) && free - 2 * size >= threshold.max(FULL_BYTES) {
        rustix::fs::fallocate(File::create(file)?, FallocateFlags::empty(), 0, size.unsigned_abs())?;
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_space_is_released_after_the_last_pod_and_taken_again_when_there_is_room() {
        const SIZE: i64 = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        let file = path(dir.path());
        for (step, size, free_mib, has_pods, expected) in [
            ("room", SIZE, 2000, true, (false, true)),
            ("pressure", SIZE, 500, false, (false, true)),
            ("full with pods", SIZE, 0, true, (false, true)),
            ("full without pods", SIZE, 0, false, (true, false)),
            ("still full", SIZE, 1, false, (false, false)),
            ("at the threshold", SIZE, 1001, true, (false, false)),
            ("room again", SIZE, 1002, true, (false, true)),
            ("turned off", 0, 2000, true, (false, false)),
        ] {
            let released = adjust(&file, size, free_mib << 20, 1000 << 20, has_pods).unwrap();
            let is_allocated = fs::metadata(&file).is_ok_and(|found| found.blocks() * 512 >= SIZE.unsigned_abs());
            assert_eq!((released, is_allocated), expected, "{step}");
        }
    }
}
