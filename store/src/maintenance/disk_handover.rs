//! Moves leadership away from a disk that stalls or is nearly full, but only to a member that is measurably better off
//! (docs/decisions/0043).

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::{consensus::latency_probe::Probed, membership::Cluster};

/// A successor must be so many times faster than the stalled flush.
const FACTOR: u32 = 4;
/// After a flush this long, a successor's earlier stalls no longer count against it.
const LONG_STALL: Duration = Duration::from_secs(2);
/// For so long after a member was handed leadership, only a flush of [`HOLD_STALL`] makes it hand over again.
const HOLD: Duration = Duration::from_secs(30);
const HOLD_STALL: Duration = Duration::from_secs(1);
/// Between two attempts.
const RETRY: Duration = Duration::from_millis(500);

/// What the leader remembers between two looks.
#[derive(Default)]
pub(super) struct DiskHandover {
    not_before: Option<Instant>,
}

impl DiskHandover {
    pub(super) async fn look(&mut self, cluster: &Cluster) {
        let replica = &cluster.replica;
        if self.not_before.is_some_and(|at| Instant::now() < at) {
            return;
        }
        let is_held = replica.election.since_transfer().is_some_and(|since| since < HOLD);
        let stall = if is_held { HOLD_STALL } else { Duration::ZERO }.max(replica.config.timing.election_max);
        let (pending, low) = (replica.wal.fsync_pending(), cluster.space.is_low());
        let reports = cluster.space.reports();
        let mut fit = if pending >= stall {
            let mut fit = with_faster_disks(cluster).await;
            // One that is low on space would hand leadership back.
            fit.retain(|id| low || pending >= LONG_STALL || reports.get(id) != Some(&true));
            fit
        } else if low {
            reports.iter().filter(|(_, low)| !**low).map(|(id, _)| *id).collect()
        } else {
            return;
        };
        // An impaired member would lose leadership again.
        fit.retain(|id| pending >= LONG_STALL || replica.health.is_fit(*id));
        let unfit = replica.raft.voter_ids().filter(|id| !(fit.contains(id) && replica.is_alive(*id))).collect();
        let Some(successor) = replica.best_successor_but(&unfit) else { return };
        self.not_before = Some(Instant::now() + replica.peers.latency.at_least(RETRY));
        let to = format!("{successor:016x}");
        tracing::warn!(?pending, low_on_space = low, to, "disk is stalled or nearly full; transferring leadership");
        replica.offer_leadership(successor, "its disk is stalled or nearly full").await;
    }
}

/// Asks the voters how their disks do at this moment.
async fn with_faster_disks(cluster: &Cluster) -> BTreeSet<u64> {
    let replica = &cluster.replica;
    let limit = replica.peers.latency.at_least(replica.config.timing.election_max);
    let others: Vec<u64> = replica.raft.voter_ids().filter(|id| *id != replica.id() && replica.is_alive(*id)).collect();
    let probes = join_all(others.iter().map(|id| replica.probe(*id, limit))).await;
    // The flush may have ended meanwhile.
    let pending = replica.wal.fsync_pending();
    let is_better = |probed: &Option<Probed>| probed.as_ref().is_some_and(|probed| is_better_off(probed, pending));
    others.into_iter().zip(probes).filter(|(_, probed)| is_better(probed)).map(|(id, _)| id).collect()
}

/// Whether a member would serve writes faster than a leader whose flush has been `pending` for so long.
fn is_better_off(other: &Probed, pending: Duration) -> bool {
    let flushes = other.flushes;
    // A disk that has not been used during the stall may be just as stalled.
    let has_flushed = flushes.since_last.is_some_and(|since| since < pending);
    let flush = if pending >= LONG_STALL { flushes.typical } else { flushes.worst }.max(flushes.pending);
    has_flushed && (flush + other.round_trip) * FACTOR <= pending
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::wal::Flushes;

    #[test]
    fn a_successor_must_have_shown_that_it_is_faster() {
        let ms = Duration::from_millis;
        let healthy = Flushes { typical: ms(2), worst: ms(10), pending: ms(0), since_last: Some(ms(20)) };
        let cases = [
            (healthy, 1, 200, true, "a healthy disk"),
            (healthy, 1, 0, false, "the stall is over"),
            (healthy, 150, 200, false, "far away"),
            (Flushes { pending: ms(190), ..healthy }, 1, 200, false, "the same stall"),
            (Flushes { since_last: Some(ms(900)), ..healthy }, 1, 200, false, "not used since"),
            (Flushes { worst: ms(150), ..healthy }, 1, 500, false, "stalls just as much"),
            (Flushes { worst: ms(3000), ..healthy }, 1, 2000, true, "stalled earlier, works now"),
            (Flushes { typical: ms(1500), ..healthy }, 1, 2000, false, "always slow"),
        ];
        for (flushes, round_trip, pending, expected, what) in cases {
            assert_eq!(
                is_better_off(&Probed { round_trip: ms(round_trip), flushes, report: Default::default() }, ms(pending)),
                expected,
                "{what}"
            );
        }
    }
}
