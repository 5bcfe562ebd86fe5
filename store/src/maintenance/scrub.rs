//! Scrubbing: reads the files that a restart would need, and replaces damaged ones while the state is still in memory.
//!
//! No repair needs a peer. A damaged segment is purged as soon as a snapshot file holds its entries.

use std::{io, sync::Weak, time::Duration};

use tokio::time::sleep;

use super::log_compaction::{Compactor, has_room_for_snapshot};
use crate::{
    error::storage::LoadError,
    storage::{checkpoint::Outline, data_dir},
};

/// The rest between two passes is at least this long, and keeps their reads below the rate on average.
const REST_MIN: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND: u64 = 1 << 20;
/// The checkpoint is read in one of so many passes: that also writes to it, and the other files can stand in for it.
const CHECKPOINT_PASSES: u64 = 360;
/// A repair that takes more steps goes on after the next pass.
const REPAIR_STEPS: usize = 40;
const REPAIR_STEP: Duration = Duration::from_millis(500);

/// Runs until the member stops.
pub(crate) async fn run(compactor: Weak<Compactor>) {
    // If the start has passed over damage, the checkpoint may be the only copy of the state.
    let is_urgent = compactor.upgrade().is_some_and(|compactor| !compactor.replica.wal.damaged().is_empty());
    let (mut rest, mut had_snapshot) = (if is_urgent { Duration::ZERO } else { REST_MIN }, false);
    for pass in 1_u64.. {
        sleep(rest).await;
        let Some(compactor) = compactor.upgrade() else { return };
        had_snapshot |= compactor.persistence.saved().is_some();
        let with_checkpoint = pass.is_multiple_of(CHECKPOINT_PASSES) && !compactor.cluster.space.is_low();
        if let Err(error) = scrub(&compactor, had_snapshot, with_checkpoint).await {
            tracing::warn!(%error, "a damaged file cannot be replaced yet");
        }
        let snapshot_bytes = if had_snapshot { compactor.replica.state.view().bytes() } else { 0 };
        let bytes = compactor.replica.wal.retained_bytes() + snapshot_bytes;
        rest = REST_MIN.max(Duration::from_secs(bytes / BYTES_PER_SECOND));
    }
}

/// One pass over the files, with its repairs.
async fn scrub(compactor: &Compactor, had_snapshot: bool, with_checkpoint: bool) -> io::Result<()> {
    let Compactor { replica, persistence, .. } = compactor;
    replica.wal.verify(&replica.world).await;
    let mut damaged = replica.wal.damaged();
    if let Err(error) = persistence.check_file().await
        && (had_snapshot || !matches!(&error, LoadError::Io(error) if error.kind() == io::ErrorKind::NotFound))
    {
        damaged.insert(persistence.snapshot.clone(), error.to_string());
    }
    let needs_snapshot =
        !damaged.is_empty() || persistence.saved().map(|at| at.index) < replica.wal.purged().map(|at| at.index);
    let (disk, config) = (replica.world.disk.clone(), replica.config.clone());
    if let Err(error) = replica.world.threads.run(move || data_dir::verify_stamp(&*disk, &config)).await? {
        damaged.insert(replica.config.dir.join(data_dir::STAMP), error.to_string());
    }
    if with_checkpoint && let Err(error) = persistence.verify_checkpoint().await {
        damaged.insert(persistence.rows.clone(), error.to_string());
    }
    persistence.findings.lock().update(&damaged);
    if needs_snapshot {
        replace_snapshot_and_log(compactor).await?;
    }
    if damaged.contains_key(&persistence.rows) {
        // Its files are closed on another thread. If that takes longer, the next regular checkpoint replaces it.
        sleep(REPAIR_STEP).await;
        let outline = Outline::of(&replica.state.view());
        persistence.checkpoint_at_leisure(outline, false).await.map_err(io::Error::other)?;
    }
    Ok(())
}

/// Writes a snapshot file, and purges the log if it has damaged segments.
async fn replace_snapshot_and_log(compactor: &Compactor) -> io::Result<()> {
    let Compactor { replica, cluster, persistence } = compactor;
    if !has_room_for_snapshot(compactor) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    // A new segment would use up the log's reserve.
    if !cluster.space.is_low() {
        replica.wal.leave_damaged(&replica.world).await?;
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
