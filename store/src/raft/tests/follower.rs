//! A real follower, given a leader's messages one by one.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use openraft::{EntryPayload, Snapshot, raft::AppendEntriesRequest};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::{
    Limits, Timing,
    config::Owner,
    env::{Env, Threads},
    raft::{
        self, Raft,
        log_storage::{self, LogStorage},
        network::Network,
        peers::Peers,
        snapshot::blocks,
        state_machine::{Machine, SnapshotData, meta},
        type_config::{Entry, LogId, Types, Vote},
    },
    state_machine::{Position, StateMachine},
    storage::{
        persistence::{Persistence, incoming::Transfer},
        wal::{Wal, failing_disk::FailingDisk},
    },
};

const TERM: u64 = 3;
/// Simulated time in which the follower does everything that it can.
const SETTLE: Duration = Duration::from_secs(1);

struct Follower {
    raft: Raft,
    wal: Wal,
    state: StateMachine,
    persistence: Arc<Persistence>,
    disk: FailingDisk,
    _dir: TempDir,
}

fn leader() -> Vote {
    Vote::new_committed(TERM, 1)
}

fn last_of(entries: u64) -> Option<LogId> {
    entries.checked_sub(1).map(|index| LogId::new_term_index(TERM, index))
}

/// The entries `from..to`, of a log whose first `committed` entries are committed.
fn append(from: u64, to: u64, committed: u64) -> AppendEntriesRequest<Types> {
    let entry = |index| Entry { log_id: LogId::new_term_index(TERM, index), payload: EntryPayload::Blank };
    let entries = (from..to).map(entry).collect();
    AppendEntriesRequest { vote: leader(), prev_log_id: last_of(from), entries, leader_commit: last_of(committed) }
}

impl Follower {
    async fn start() -> Self {
        let (dir, disk) = (tempfile::tempdir().unwrap(), FailingDisk::default());
        let env = Env { disk: Arc::new(disk.clone()), threads: Threads::None, ..Env::unreachable() };
        let options = Limits { segment_bytes_first: 64 << 10, ..Limits::default() }.into();
        let wal = Wal::open(&env, &dir.path().join("wal"), Owner { cluster_id: 1, member_id: 2 }, options).unwrap();
        let (state, persistence) =
            Persistence::open(env.clone(), dir.path(), Owner { cluster_id: 1, member_id: 2 }).unwrap();
        let persistence = Arc::new(persistence);
        let network = Network::new(Peers::new(env.network.clone(), BTreeMap::new()), wal.clone(), env.threads);
        let config = Arc::new(raft::config(1, Timing::default()).unwrap());
        let machine = Machine::new(state.clone(), persistence.clone());
        let raft = Raft::new(2, config, network, LogStorage::new(wal.clone()), machine).await.unwrap();
        Self { raft, wal, state, persistence, disk, _dir: dir }
    }

    async fn accept(&self, request: AppendEntriesRequest<Types>) {
        assert!(self.raft.append_entries(request).await.unwrap().is_ok());
    }

    /// Receives a snapshot of so many entries, and returns the vote in the response.
    async fn snapshot(&self, vote: Vote, entries: u64) -> Vote {
        let sent = StateMachine::new();
        sent.advance(Position { term: TERM, index: entries - 1 }, None);
        let pieces = blocks(self.persistence.source(sent.view()), Threads::None);
        let received = self.persistence.receive(Transfer::default(), 0, pieces, self.state.view()).await.unwrap();
        let meta = meta(&sent.view()).unwrap();
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(received) };
        self.raft.install_full_snapshot(vote, snapshot).await.unwrap().vote
    }

    /// How many entries are applied once nothing happens any more.
    async fn applied(&self) -> u64 {
        sleep(SETTLE).await;
        self.state.view().position().map_or(0, |last| last.index + 1)
    }
}

#[tokio::test(start_paused = true)]
async fn entries_after_a_snapshot_that_ends_inside_the_log_are_applied() {
    let follower = Follower::start().await;
    follower.accept(append(0, 10, 2)).await;
    assert_eq!(follower.snapshot(leader(), 5).await, leader());
    assert_eq!(follower.applied().await, 5);
    follower.accept(append(10, 10, 10)).await;
    assert_eq!(follower.applied().await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_committed_entries_is_acknowledged_after_their_flush() {
    let follower = Follower::start().await;
    follower.accept(append(0, 2, 0)).await;
    follower.disk.delay_flushes(SETTLE * 10);
    let mut entries = pin!(follower.accept(append(2, 10, 10)));
    assert!(timeout(SETTLE, &mut entries).await.is_err(), "the entries are not flushed yet");
    let mut snapshot = pin!(follower.snapshot(leader(), 5));
    assert!(timeout(SETTLE, &mut snapshot).await.is_err());
    entries.await;
    assert_eq!(snapshot.await, leader());
}

#[tokio::test(start_paused = true)]
async fn entries_that_arrive_during_an_install_are_applied_after_it() {
    // The entries come a few more turns of the runtime after the snapshot each time.
    for turns in 0..12 {
        let follower = Follower::start().await;
        follower.accept(append(0, 2, 2)).await;
        let entries = async {
            for _ in 0..turns {
                tokio::task::yield_now().await;
            }
            follower.accept(append(2, 10, 10)).await;
        };
        let (vote, ()) = tokio::join!(biased; follower.snapshot(leader(), 5), entries);
        assert_eq!((vote, follower.applied().await), (leader(), 10), "{turns} turns");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shorter_log_of_a_later_term_than_the_state_is_purged_at_start() {
    let follower = Follower::start().await;
    follower.accept(append(0, 4, 0)).await;
    for (term, index, purged) in [(TERM - 1, 2, None), (TERM, 9, None), (TERM - 1, 9, Some(9))] {
        log_storage::purge_superseded(&follower.wal, Some(Position { term, index })).await.unwrap();
        assert_eq!(follower.wal.purged().map(|at| at.index), purged);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_learns_of_its_successor_whatever_its_snapshot_holds() {
    let follower = Follower::start().await;
    let successor = Vote::new_committed(TERM + 1, 3);
    follower.accept(AppendEntriesRequest { vote: successor, ..append(0, 10, 2) }).await;
    for entries in [1, 5, 20] {
        assert_eq!(follower.snapshot(leader(), entries).await, successor);
    }
    assert_eq!(follower.applied().await, 2);
}
