//! Looks after the trash of local volumes (docs/decisions/0162). This needs no master.
//!
//! Pods, logs and images write to the disk without asking for room. So the trash is emptied as soon as the disk reaches the pool's
//! margin, which is above the eviction threshold and the reserve of image pulls.

use std::path::{Path, PathBuf};
use std::time::Duration;

use linux::capacity::Amounts;
use tokio::time::Instant;

use super::plugins::local::pool::{Pool, trash::TICK};
use super::plugins::on_thread;

/// No disk fills the margin in this time.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_WHILE_EMPTY: Duration = Duration::from_secs(5);

/// Runs until it is dropped. `kept_free` is what reservations and eviction thresholds keep free of the agent's disk, in bytes.
pub(crate) async fn run(state_dir: PathBuf, kept_free: u64) {
    let mut last_tick = Instant::now();
    loop {
        // One tick at a time, so that even a monotonic clock that jumps, as in a resumed machine, erases nothing early.
        let is_tick_due = last_tick.elapsed() >= TICK;
        let pool = Pool::of(&state_dir);
        let tend = move || {
            if is_tick_due && let Err(error) = pool.tick() {
                tracing::warn!(%error, "cannot advance the clock of the trash");
            }
            Ok(pool.tend_trash(kept_free))
        };
        let has_volumes = on_thread(tend).await.unwrap_or(true);
        if is_tick_due {
            last_tick = Instant::now();
        }

        tokio::time::sleep(if has_volumes { INTERVAL } else { INTERVAL_WHILE_EMPTY }).await;
    }
}

/// The node's amounts as they would be with an empty trash. No pod or image may go for room that the trash holds. It blocks.
pub(crate) fn count_as_free(state_dir: &Path, mut amounts: Amounts) -> Amounts {
    let pool = Pool::of(state_dir);
    if pool.has_own_disk().is_ok_and(|has_own_disk| !has_own_disk) {
        let trash = pool.trash_usage();
        amounts.storage_available = amounts.storage_available.saturating_add(trash.bytes);
        amounts.inodes_free = amounts.inodes_free.saturating_add(trash.inodes);
    }
    amounts
}
