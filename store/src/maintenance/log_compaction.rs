//! Checkpoints, snapshots and log compaction, on every member.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    consensus::replica::Replica,
    env::{InjectedBug, throttle::REST_FACTOR},
    membership::Cluster,
    state_machine::Position,
    storage::{checkpoint::Outline, persistence::Persistence},
};

/// How often the member looks.
const TICK: Duration = Duration::from_millis(500);
/// The end of a quiet log is sealed after twice this time at most.
const SEAL_TICK: Duration = Duration::from_millis(250);
/// Between two checkpoints, unless much is written, or little.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);
/// So little is replayed in about the time that a checkpoint takes for its flushes.
const LITTLE_BYTES: u64 = 256 * 1024;
/// Between two checkpoints of little.
const LITTLE_EVERY: Duration = Duration::from_secs(60);

/// What the tasks of this module work on.
pub(crate) struct Compactor {
    pub(crate) replica: Arc<Replica>,
    /// Knows whether the disk is low on space.
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) persistence: Arc<Persistence>,
}

struct Checkpoints {
    checkpointed: Option<Position>,
    checkpointed_at: Instant,
    log_bytes: u64,
    state_bytes: u64,
    rest_until: Instant,
}

/// Writes checkpoints.
pub(crate) async fn run(compactor: Weak<Compactor>) {
    let now = Instant::now();
    let mut checkpoints =
        Checkpoints { checkpointed: None, checkpointed_at: now, log_bytes: 0, state_bytes: 0, rest_until: now };
    let mut ticks = crate::polls::every(TICK);
    loop {
        ticks.tick().await;
        let Some(compactor) = compactor.upgrade() else { return };
        if let Err(error) = compactor.persistence.forget_abandoned().await {
            tracing::warn!(%error, "cannot remove the file of an incomplete snapshot");
        }
        checkpoints.checkpoint(&compactor).await;
    }
}

/// Seals and shortens the log, however long a checkpoint takes.
pub(crate) async fn tend_log(compactor: Weak<Compactor>) {
    loop {
        crate::polls::wait(SEAL_TICK).await;
        let Some(compactor) = compactor.upgrade() else { return };
        if let Err(error) = compactor.replica.wal.seal().await {
            tracing::debug!(%error, "the log is closed");
        }
        shorten_log(&compactor).await;
    }
}

impl Checkpoints {
    /// From the last checkpoint to the next, with log and state of these sizes by now.
    fn interval(&self, log_bytes: u64, state_bytes: u64, much: u64) -> Duration {
        // A short entry may delete a lot, and the last checkpoint keeps all of that in memory.
        let changed = log_bytes.abs_diff(self.log_bytes).max(state_bytes.abs_diff(self.state_bytes));
        if log_bytes.saturating_sub(self.log_bytes) > much {
            Duration::ZERO
        } else if self.checkpointed.is_some() && changed < LITTLE_BYTES.min(much / 16) {
            LITTLE_EVERY
        } else {
            CHECKPOINT_EVERY
        }
    }

    async fn checkpoint(&mut self, compactor: &Arc<Compactor>) {
        // Nothing depends on it, and whatever room there is belongs to the log.
        if compactor.cluster.space.is_low() {
            return;
        }
        let view = compactor.replica.state.view();
        let (position, log_bytes, state_bytes) =
            (view.position(), compactor.replica.wal.retained_bytes(), view.bytes());
        let (now, much) = (Instant::now(), compactor.replica.config.limits.checkpoint_bytes);
        if now < self.rest_until || position == self.checkpointed {
            return;
        }
        let (waited, sparse) = (now - self.checkpointed_at, compactor.persistence.is_sparse(&view, much));
        let due = waited > self.interval(log_bytes, state_bytes, much) || sparse && waited > CHECKPOINT_EVERY;
        if !due {
            return;
        }
        let outline = Outline::of(&view);
        // Not held for the seconds that this may take.
        drop(view);
        match compactor.persistence.checkpoint_at_leisure(outline, sparse).await {
            Ok(rested) => {
                // What a long one could not rest on its way it does now: checkpoints take a quarter of one core at most.
                let rest_until = now + now.elapsed().saturating_sub(rested) * REST_FACTOR;
                *self = Self { checkpointed: position, checkpointed_at: now, log_bytes, state_bytes, rest_until };
            }
            Err(error) => {
                tracing::error!(%error, "a checkpoint failed; a restart will replay more of the log");
                self.rest_until = now + CHECKPOINT_EVERY;
            }
        }
    }
}

/// The file is smaller than the state, which is compressed in it.
pub(super) fn has_room_for_snapshot(compactor: &Compactor) -> bool {
    let bytes = compactor.replica.state.view().bytes();
    compactor.replica.env.disk.free_bytes(&compactor.replica.config.dir).is_none_or(|free| free >= bytes)
}

/// When the log has grown, a snapshot file is written; what the file holds may go, but for a part that members a little
/// behind can still be served from.
async fn shorten_log(compactor: &Compactor) {
    let limits = compactor.replica.config.limits;
    let bytes = compactor.replica.state.view().bytes();
    let threshold = limits.log_bytes_max.max(bytes / 2);
    if compactor.replica.wal.retained_bytes() < threshold {
        return;
    }
    let applied = compactor.replica.applied.last().index;
    let keep_after = compactor.replica.wal.position_before_last_bytes(limits.log_bytes_keep);
    let Some(upto) = keep_after.filter(|upto| upto.index < applied) else { return };
    if compactor.replica.env.has(InjectedBug::PurgeWithoutSnapshot) {
        return drop(compactor.replica.wal.purge(upto).await);
    }
    let (saved, purged) =
        (compactor.persistence.saved().map(|at| at.index), compactor.replica.wal.purged().map(|at| at.index));
    let ended = match purgeable(upto.index, saved, purged) {
        Some(upto) => compactor.replica.raft.trigger().purge_log(upto).await,
        None if !has_room_for_snapshot(compactor) => return,
        None => compactor.replica.raft.trigger().snapshot().await,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "cannot compact the log");
    }
}

/// How far the log can go, of what is `wanted`, without another snapshot file. Where more is written while a file is made than the
/// log keeps, no file ever holds all that is wanted.
fn purgeable(wanted: u64, saved: Option<u64>, purged: Option<u64>) -> Option<u64> {
    saved.filter(|saved| *saved >= wanted || *saved > purged.unwrap_or(0)).map(|saved| saved.min(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_has_changed_the_sooner_a_checkpoint_follows() {
        const MUCH: u64 = 64 << 20;
        let (now, checkpointed) = (Instant::now(), Some(Position::default()));
        let last =
            Checkpoints { checkpointed, checkpointed_at: now, log_bytes: MUCH, state_bytes: MUCH, rest_until: now };
        assert_eq!(last.interval(MUCH + 100, MUCH + 100, MUCH), LITTLE_EVERY);
        assert_eq!(last.interval(MUCH + LITTLE_BYTES, MUCH, MUCH), CHECKPOINT_EVERY);
        assert_eq!(last.interval(MUCH + 100, 0, MUCH), CHECKPOINT_EVERY, "a compaction");
        assert_eq!(last.interval(0, MUCH, MUCH), CHECKPOINT_EVERY, "a purge hides what was written");
        assert_eq!(last.interval(3 * MUCH, MUCH, MUCH), Duration::ZERO);
        assert_eq!(Checkpoints { checkpointed: None, ..last }.interval(MUCH, MUCH, MUCH), CHECKPOINT_EVERY);
    }

    #[test]
    fn a_snapshot_file_that_the_log_has_outrun_is_used_before_the_next_one_is_made() {
        assert_eq!(purgeable(90, None, None), None);
        assert_eq!(purgeable(90, Some(100), Some(10)), Some(90));
        assert_eq!(purgeable(200, Some(100), Some(10)), Some(100));
        assert_eq!(purgeable(200, Some(100), Some(100)), None);
    }
}
