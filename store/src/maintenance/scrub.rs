//! Scrubbing: reads the files that a restart would need, and replaces damaged ones while the state is still in memory.
//!
//! No repair needs a peer. A damaged segment is purged as soon as a snapshot file holds its entries.

use std::{io, sync::Weak, time::Duration};

use tokio::time::{Instant, sleep};

use super::log_compaction::{Compactor, has_room_for_snapshot};
use crate::{
    error::storage::LoadError,
    storage::{data_dir, verify::is_shortage},
};

/// The rest between two passes over small files. What exceeds their size is read at the rate, on average.
const REST_MIN: Duration = Duration::from_secs(10);
const SMALL_BYTES: u64 = 4 << 20;
const BYTES_PER_SECOND: u64 = 64 << 10;
/// The checkpoint is read seldom: that also writes to it, and the other files can stand in for it.
const CHECKPOINT_EVERY: Duration = Duration::from_hours(24);
/// A repair that takes more steps goes on after the next pass.
const REPAIR_STEPS: usize = 40;
const REPAIR_STEP: Duration = Duration::from_millis(500);

/// Runs until the member stops.
pub(crate) async fn run(compactor: Weak<Compactor>) {
    // If the start has passed over damage, the checkpoint may be the only copy of the state.
    let is_urgent = compactor.upgrade().is_some_and(|compactor| !compactor.replica.wal.damaged().is_empty());
    let (mut rest, mut had_snapshot) = (if is_urgent { Duration::ZERO } else { REST_MIN }, false);
    let mut checkpoint_read = Instant::now();
    loop {
        sleep(rest).await;
        let Some(compactor) = compactor.upgrade() else { return };
        had_snapshot |= compactor.persistence.saved().is_some();
        let with_checkpoint = checkpoint_read.elapsed() >= CHECKPOINT_EVERY && !compactor.cluster.space.is_low();
        if with_checkpoint {
            checkpoint_read = Instant::now();
        }
        let found = || compactor.persistence.findings.lock().total;
        let found_before = found();
        if let Err(error) = scrub(&compactor, had_snapshot, with_checkpoint).await {
            tracing::warn!(%error, "a damaged file cannot be replaced yet");
        }
        let snapshot_bytes = if had_snapshot { compactor.replica.state.view().bytes() } else { 0 };
        let bytes = compactor.replica.wal.retained_bytes() + snapshot_bytes;
        // The next pass confirms a repair.
        let bytes = if found() > found_before { 0 } else { bytes };
        rest = REST_MIN + Duration::from_secs(bytes.saturating_sub(SMALL_BYTES) / BYTES_PER_SECOND);
    }
}

/// One pass over the files, with its repairs.
async fn scrub(compactor: &Compactor, had_snapshot: bool, with_checkpoint: bool) -> io::Result<()> {
    let Compactor { replica, persistence, .. } = compactor;
    replica.wal.verify(&replica.env).await;
    let mut damaged = replica.wal.damaged();
    if let Err(error) = persistence.check_file().await
        && (had_snapshot || !matches!(&error, LoadError::Io(error) if error.kind() == io::ErrorKind::NotFound))
    {
        damaged.insert(persistence.snapshot.clone(), error.to_string());
    }
    let needs_snapshot =
        !damaged.is_empty() || persistence.saved().map(|at| at.index) < replica.wal.purged().map(|at| at.index);
    let disk = replica.env.disk.clone();
    let config = replica.config.clone();
    if let Err(error) = replica.env.threads.run(move || data_dir::verify_stamp(&*disk, &config)).await?
        && !is_shortage(&error)
    {
        damaged.insert(replica.config.dir.join(data_dir::STAMP), error.to_string());
    }
    if with_checkpoint && let Err(error) = persistence.verify_checkpoint().await {
        damaged.insert(persistence.rows.clone(), error.to_string());
    }
    persistence.findings.lock().update(&damaged);
    if needs_snapshot {
        replace_snapshot_and_log(compactor).await?;
    }
    Ok(())
}

/// Writes a snapshot file, and purges the log if it has damaged segments.
async fn replace_snapshot_and_log(compactor: &Compactor) -> io::Result<()> {
    let Compactor { replica, cluster, persistence } = compactor;
    // A new segment would use up the log's reserve, and without one the damage stays.
    let is_in_vain = cluster.space.is_low() && persistence.saved().is_some() && !replica.wal.damaged().is_empty();
    if is_in_vain || !has_room_for_snapshot(compactor) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    if !cluster.space.is_low() {
        replica.wal.leave_damaged(&replica.env).await?;
    }
    let Some(last) = replica.wal.last() else { return Ok(()) };
    for _ in 0..REPAIR_STEPS {
        let wanted = last.index.min(replica.applied.last().index);
        let (saved, is_damaged) = (persistence.saved().map(|at| at.index), !replica.wal.damaged().is_empty());
        // An older file may be enough, such as the one that the pass before did not wait for.
        if is_damaged && let Some(saved) = saved {
            replica.raft.trigger().purge_log(saved.min(wanted)).await.map_err(io::Error::other)?;
        }
        if saved < Some(wanted) {
            replica.raft.trigger().snapshot().await.map_err(io::Error::other)?;
        } else if !is_damaged {
            break;
        }
        sleep(REPAIR_STEP).await;
    }
    Ok(())
}
