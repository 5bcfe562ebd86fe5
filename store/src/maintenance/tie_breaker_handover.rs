//! A tie-breaker that has won an election passes leadership on (docs/decisions/0178).
//!
//! It must be able to win, because it may be the only running voter with the newest entries.

use std::time::Duration;

use tokio::time::Instant;

use crate::consensus::replica::Replica;

/// The pause before another attempt.
const RETRY: Duration = Duration::from_millis(300);

/// An impaired voter may only be the first to respond, so it is passed over for so long.
const WAIT_FOR_HEALTHY: Duration = Duration::from_secs(1);

/// What the leader remembers between two looks.
#[derive(Default)]
pub(super) struct TieBreakerHandover {
    not_before: Option<Instant>,
    /// The term in which it leads, and since when.
    leads: Option<(u64, Instant)>,
}

impl TieBreakerHandover {
    pub(super) async fn look(&mut self, replica: &Replica, term: u64) {
        if !replica.is_tie_breaker(replica.id()) || self.not_before.is_some_and(|at| Instant::now() < at) {
            return;
        }

        self.leads.take_if(|(seen, _)| *seen != term);
        let (_, since) = self.leads.get_or_insert_with(|| (term, Instant::now()));
        let needs_healthy = since.elapsed() < WAIT_FOR_HEALTHY;

        // A majority has every applied entry, so there is a successor that need not catch up first.
        let applied = replica.applied.last().index;
        let is_unsuited = |id: &u64| {
            !replica.is_alive(*id)
                || !replica.has_replicated(*id, applied)
                || needs_healthy && !replica.health.is_fit(*id)
        };
        let unsuited = replica.raft.voter_ids().filter(is_unsuited).collect();
        let Some(successor) = replica.best_successor_but(&unsuited) else { return };

        self.not_before = Some(Instant::now() + replica.peers.latency.at_least(RETRY));
        replica.offer_leadership(successor, "it is a tie-breaker").await;
    }
}
