//! Periodic compaction of old revisions, by the leader. The retention and the memory budget limit how far watches and
//! paginated lists can lag.

use std::{collections::VecDeque, time::Duration};

use store::etcdserverpb::CompactionRequest;
use tokio::time::Instant;

use crate::server::Server;

/// In a busy store history is shorter: every revision of it is kept in memory.
const REVISIONS_MAX: i64 = 500_000;
/// Old versions go with the writes that follow a compaction, which take several times as long until then. So a busy store forgets
/// a little at a time, as soon as there are this many revisions to forget.
const STEP: i64 = 512;
/// The same in bytes, for a history that exceeds the memory budget.
const STEP_BYTES: u64 = 1 << 20;
/// The most that are forgotten at once, which is more than are made between two looks.
const STEP_MAX: i64 = REVISIONS_MAX / 8;
/// How often the number of revisions is looked at.
const LOOK: Duration = Duration::from_secs(1);
/// The same while the store is busy: forgetting what a second brings would hold writes up for a tenth of one.
const LOOK_BUSY: Duration = Duration::from_millis(40);
/// Revisions between two looks that make it so.
const BUSY: i64 = 64;

/// Compacts the store now and then until shutdown.
pub(crate) async fn run(server: &Server) {
    let store = server.storage.store();
    let mut history =
        History { retention: server.config.retention, recent: VecDeque::new(), forgotten_at: Instant::now() };
    let (mut pause, mut seen) = (LOOK, store.view().revision());
    loop {
        tokio::select! {
            () = server.shutdown.cancelled() => return,
            () = store::polls::wait(pause) => {}
        }
        let (revision, compacted) = (store.view().revision(), store.view().compacted());
        server.timeline.record(revision, compacted, server.config.env.now());
        let due = history.due(revision, compacted, Instant::now());
        let excess = server.memory.look(store);
        pause = if revision - seen >= BUSY || excess.bytes > 0 && revision > seen { LOOK_BUSY } else { LOOK };
        seen = revision;
        let acting = store.leadership().borrow().acting;
        // A little more than is needed, so that not every write is followed by a compaction.
        let for_memory = (excess.bytes > 0 && acting || excess.is_urgent)
            .then(|| store.view().revision_that_frees(excess.bytes + STEP_BYTES));
        if let Some(revision) = due.filter(|_| acting).max(for_memory).filter(|revision| *revision > compacted) {
            let request = CompactionRequest { revision, physical: excess.is_urgent };
            match store.compact(request).await {
                Ok(_) | Err(store::Error::Compacted { .. }) => {}
                Err(error) => tracing::warn!(%error, revision, "cannot compact the store"),
            }
        }
    }
}

/// What the present was at which time.
struct History {
    /// What is older than between one and two of these is forgotten.
    retention: Duration,
    /// At most one of them is older than that.
    recent: VecDeque<(Instant, i64)>,
    forgotten_at: Instant,
}

impl History {
    /// Up to where history is to be forgotten now.
    fn due(&mut self, revision: i64, compacted: i64, now: Instant) -> Option<i64> {
        self.recent.push_back((now, revision));
        let is_old = |(noted, _): &(Instant, i64)| now >= *noted + self.retention;
        while self.recent.get(1).is_some_and(is_old) {
            self.recent.pop_front();
        }
        let old = self.recent.front().filter(|first| is_old(first)).map_or(0, |(_, revision)| *revision);
        let upto = old.max(revision - REVISIONS_MAX).min(compacted + STEP_MAX);
        let is_due = upto - compacted >= STEP || (upto > compacted && now >= self.forgotten_at + self.retention);
        is_due.then(|| {
            self.forgotten_at = now;
            upto
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_short_in_time_and_in_number() {
        let start = Instant::now();
        let mut history =
            History { retention: crate::config::Config::RETENTION, recent: VecDeque::new(), forgotten_at: start };
        let many = 40 + REVISIONS_MAX;
        let steps = [
            (0, 10, 0, None),
            (1, 20, 0, None),
            // The present of five minutes ago.
            (300, 30, 0, Some(10)),
            (301, 40, 10, None),
            (600, 40, 10, Some(30)),
            // Nothing has happened since.
            (1200, 40, 40, None),
            // What is too much goes in steps, or after a while.
            (1205, many + 1, 40, Some(41)),
            (1206, many + STEP, 41, None),
            (1207, many + 1 + STEP, 41, Some(41 + STEP)),
            (1208, many + 2 + STEP, 41 + STEP, None),
            // And so does what is too old.
            (1505, many + 2 + STEP, 41 + STEP, Some(41 + STEP + STEP_MAX)),
            (1506, many + 2 + STEP, many - STEP, Some(many + STEP)),
        ];
        for (second, revision, compacted, due) in steps {
            let now = start + Duration::from_secs(second);
            assert_eq!(history.due(revision, compacted, now), due, "after {second} s");
        }
    }
}
