//! Delays commit notifications to followers while writes are frequent (docs/decisions/0037).
//!
//! openraft sends an append without entries after each commit. That is a third of all messages, and each wakes a follower just
//! before the next entries do, which say the same. So such a notice waits a moment for them. A follower that the commit did without
//! is spare: its notice waits for the whole moment, and the entries of that time reach it as one message and one flush.
//!
//! Nothing waits after a pause, nor for a follower whose own clients may be waiting for it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, Stream, StreamExt, stream};
use openraft::{LogIdOptionExt as _, raft::AppendEntriesRequest};
use tokio::time::{Instant, timeout};

use super::type_config::{LogId, Types};
use crate::raft::peers::Peers;

/// A notice that comes so soon after the last one waits, and so long at most.
const CLOSE: Duration = Duration::from_millis(2);

/// The other end of one stream of appends; clones are the same one.
#[derive(Clone)]
pub(super) struct Follower {
    id: u64,
    peers: Peers,
    /// The index after the last entry that it has acknowledged on the stream.
    next_index: Arc<AtomicU64>,
}

impl Follower {
    pub(super) fn new(id: u64, peers: Peers) -> Self {
        Self { id, peers, next_index: Arc::default() }
    }

    /// To be told before openraft is: then those whose answers make a commit are never taken for spare.
    pub(super) fn acknowledges(&self, matched: Option<LogId>) {
        self.next_index.store(matched.next_index(), Ordering::Relaxed);
    }

    fn is_spare_at(&self, committed: Option<LogId>) -> bool {
        self.next_index.load(Ordering::Relaxed) < committed.next_index()
    }

    /// The requests of the stream, without the notices that the next request overtakes.
    pub(super) fn thin_out(
        self,
        requests: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin,
    ) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send {
        stream::unfold((self, requests.fuse(), None::<Instant>), async |(follower, mut requests, mut last)| {
            let request = requests.next().await?;
            let waits = request.entries.is_empty()
                && last.replace(Instant::now()).is_some_and(|last| last.elapsed() < CLOSE)
                && !follower.peers.has_clients(follower.id);
            if !waits {
                return Some((request, (follower, requests, last)));
            }
            let due = timeout(CLOSE, follower.peers.clients_come(follower.id)).map(drop);
            let next = if follower.is_spare_at(request.leader_commit) {
                due.await;
                // openraft makes a request when it is asked for one, of all the entries that there are by then.
                let next = requests.next().now_or_never().flatten();
                // Writes have gone on meanwhile, so that was no pause.
                next.inspect(|_| last = Some(Instant::now()))
            } else {
                tokio::select! {
                    biased;
                    next = requests.next() => next,
                    () = due => None,
                }
            };
            Some((next.unwrap_or(request), (follower, requests, last)))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::EntryPayload;
    use tokio::time::sleep_until;

    use super::*;
    use crate::{
        env::Env,
        raft::type_config::{Entry, Vote},
    };

    const ID: u64 = 2;

    /// What happens at a millisecond.
    #[derive(Clone, Copy)]
    enum Event {
        /// The leader appends an entry.
        Write,
        /// The follower acknowledges all that it was sent.
        Answer,
        /// All entries are committed.
        Commit,
        /// A client of the follower reads.
        Read,
    }
    use Event::{Answer, Commit, Read, Write};

    /// How many entries there are, how many of them are committed, and how many were sent.
    #[derive(Clone, Copy, Default)]
    struct Log {
        written: u64,
        committed: u64,
        sent: u64,
    }

    fn last_of(entries: u64) -> Option<LogId> {
        entries.checked_sub(1).map(|index| LogId::new_term_index(1, index))
    }

    /// As openraft makes them: when asked, of all that is new by then.
    fn requests(log: tokio::sync::watch::Sender<Log>) -> impl Stream<Item = AppendEntriesRequest<Types>> {
        stream::unfold((log, 0), async |(log, told)| {
            let now = *log.subscribe().wait_for(|now| now.written > now.sent || now.committed > told).await.ok()?;
            log.send_modify(|log| log.sent = now.written);
            let entry = |index| Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Blank };
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: last_of(now.sent),
                leader_commit: last_of(now.committed),
                entries: (now.sent..now.written).map(entry).collect(),
            };
            Some((request, (log, now.committed)))
        })
    }

    /// When a request leaves, in milliseconds, and how many entries it has.
    async fn sent(events: &[(u64, Event)]) -> Vec<(u128, usize)> {
        let (start, log) = (Instant::now(), tokio::sync::watch::Sender::new(Log::default()));
        let at = |millis| sleep_until(start + Duration::from_millis(millis));
        let follower = Follower::new(ID, Peers::new(Env::unreachable().network, BTreeMap::new()));
        let sent = follower.clone().thin_out(Box::pin(requests(log.clone())));
        let sent = sent.map(move |request| (start.elapsed().as_millis(), request.entries.len()));
        let sent = tokio::spawn(sent.take_until(at(100)).collect());
        for (millis, event) in events {
            at(*millis).await;
            match event {
                Write => log.send_modify(|log| log.written += 1),
                Answer => follower.acknowledges(last_of(log.borrow().sent)),
                Commit => log.send_modify(|log| log.committed = log.written),
                Read => follower.peers.asks(ID),
            }
            tokio::task::yield_now().await;
        }
        sent.await.unwrap()
    }

    /// A write that is committed at once, with the follower's answer or without it.
    fn write(at: u64, is_answered: bool) -> Vec<(u64, Event)> {
        let events: &[Event] = if is_answered { &[Write, Answer, Commit] } else { &[Write, Commit] };
        events.iter().map(|event| (at, *event)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn who_makes_the_commits_gets_entries_at_once_and_the_last_notice_late() {
        let events = [0, 1, 2, 50].map(|at| write(at, true)).concat();
        assert_eq!(sent(&events).await, [(0, 1), (0, 0), (1, 1), (2, 1), (4, 0), (50, 1), (50, 0)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_spare_follower_gets_close_writes_together() {
        let events = [0, 1, 1, 2, 2, 50].map(|at| write(at, false)).concat();
        assert_eq!(sent(&events).await, [(0, 1), (0, 0), (1, 1), (3, 3), (50, 1), (50, 0)]);
    }

    #[tokio::test(start_paused = true)]
    async fn when_the_other_follower_fails_one_write_waits_for_the_spare_one() {
        let stuck = vec![(2, Write), (4, Answer), (4, Commit)];
        let events = [write(0, false), write(1, false), stuck, write(4, true), write(5, true)].concat();
        assert_eq!(sent(&events).await, [(0, 1), (0, 0), (1, 1), (3, 1), (4, 1), (5, 1), (7, 0)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_of_the_follower_ends_all_waiting() {
        let events = [write(0, false), write(1, false), write(1, false), vec![(2, Read)], write(3, false)].concat();
        assert_eq!(sent(&events).await, [(0, 1), (0, 0), (1, 1), (2, 1), (3, 1), (3, 0)]);
    }
}
