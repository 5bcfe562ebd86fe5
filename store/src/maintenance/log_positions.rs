//! Checks the order of a member's log positions. It runs only with debug assertions: in tests and simulations.
//!
//! ```text
//! purged <= snapshot        purged <= applied <= committed <= last
//! ```
//!
//! Two orders that one might expect do not hold. A received snapshot is on the disk a moment before it is applied. And an entry
//! that was flushed may be truncated later, so the flushed position can lie beyond the last one.

use std::sync::Arc;

use openraft::rt::watch::WatchReceiver as _;

use super::log_compaction::Compactor;

/// Indexes of the log; `None` comes before the first entry.
#[derive(Clone, Copy, Debug)]
struct Positions {
    purged: Option<u64>,
    /// What the snapshot file holds.
    snapshot: Option<u64>,
    applied: Option<u64>,
    committed: Option<u64>,
    last: Option<u64>,
}

impl Positions {
    /// Each is read before its upper bounds, since another thread may advance them meanwhile.
    fn of(Compactor { replica, persistence, .. }: &Compactor) -> Self {
        let purged = replica.wal.purged().map(|at| at.index);
        let applied = replica.state.view().position().map(|at| at.index);
        let snapshot = persistence.saved().map(|at| at.index);
        let committed = replica.wal.committed().map(|at| at.index);
        let last = replica.wal.last().map(|at| at.index);
        Self { purged, snapshot, applied, committed, last }
    }

    /// The first rule that the step from `before` has broken.
    ///
    /// Most rules judge only a position that has moved: after a crash or damage, a member may start with files that break them.
    fn violation(self, before: Self) -> Option<&'static str> {
        // A snapshot from the leader is applied without a commit in this member's log.
        let known_committed = self.committed.max(self.snapshot);
        let rules = [
            (self.purged >= before.purged, "purged never falls"),
            (self.applied >= before.applied, "applied never falls"),
            (self.purged <= self.applied, "purged <= applied"),
            (self.purged == before.purged || self.purged <= self.snapshot.max(before.snapshot), "purged <= snapshot"),
            (self.applied == before.applied || self.applied <= known_committed, "applied <= committed"),
            (self.committed == before.committed || self.committed <= self.last, "committed <= last"),
            (self.last >= before.applied.min(before.last), "no applied entry is truncated"),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map(|(_, rule)| rule)
    }
}

/// Looks after each step of consensus. A violation panics, and stops the member.
pub(crate) fn watch(compactor: &Arc<Compactor>) -> impl Future<Output = ()> + use<> {
    let mut steps = compactor.replica.raft.metrics();
    let mut before = Positions::of(compactor);
    let compactor = Arc::downgrade(compactor);
    async move {
        while steps.changed().await.is_ok() {
            let Some(compactor) = compactor.upgrade() else { return };
            let now = Positions::of(&compactor);
            if let Some(rule) = now.violation(before) {
                compactor.replica.shutdown.cancel();
                panic!("the log positions break the rule `{rule}`: {before:?} became {now:?}");
            }
            before = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_finds_its_violation() {
        let positions = |indexes: [u64; 5]| {
            let [purged, snapshot, applied, committed, last] = indexes.map(Some);
            Positions { purged, snapshot, applied, committed, last }
        };
        let cases = [
            ([20, 30, 40, 50, 60], None),
            ([10, 90, 90, 40, 50], None),
            ([9, 20, 30, 40, 50], Some("purged never falls")),
            ([10, 20, 29, 40, 50], Some("applied never falls")),
            ([31, 31, 30, 40, 50], Some("purged <= applied")),
            ([21, 20, 30, 40, 50], Some("purged <= snapshot")),
            ([10, 20, 41, 40, 50], Some("applied <= committed")),
            ([10, 20, 30, 51, 50], Some("committed <= last")),
            ([10, 20, 30, 40, 29], Some("no applied entry is truncated")),
        ];
        for (now, rule) in cases {
            assert_eq!(positions(now).violation(positions([10, 20, 30, 40, 50])), rule, "{now:?}");
        }
    }
}
