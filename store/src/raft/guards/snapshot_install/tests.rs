//! A real follower, given a leader's messages one by one.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use futures_util::FutureExt as _;
use openraft::EntryPayload;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    Limits, Timing,
    config::Owner,
    env::{Env, Threads},
    raft::{
        self,
        log_storage::LogStorage,
        network::Network,
        peers::Peers,
        snapshot::blocks,
        state_machine::{Machine, meta},
        type_config::{Entry, LogId},
    },
    state_machine::{Position, StateMachine},
    storage::{
        persistence::{Persistence, incoming::Transfer},
        wal::{Identity, Wal, failing_disk::FailingDisk},
    },
};

const TERM: u64 = 3;
/// Simulated time in which the follower does everything that it can.
const SETTLE: Duration = Duration::from_secs(1);

/// Who is given a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Via {
    Guard,
    OpenraftAlone,
}

struct Follower {
    raft: Raft,
    installer: Installer,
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
        let wal = Wal::open(&env, &dir.path().join("wal"), Identity { cluster_id: 1, member_id: 2 }, options).unwrap();
        let (state, persistence) =
            Persistence::open(env.clone(), dir.path(), Owner { cluster_id: 1, member_id: 2 }).unwrap();
        let persistence = Arc::new(persistence);
        let network = Network::new(Peers::new(env.network.clone(), BTreeMap::new()), wal.clone(), env.threads);
        let config = Arc::new(raft::config(1, Timing::default()).unwrap());
        let machine = Machine::new(state.clone(), persistence.clone());
        let raft = Raft::new(2, config, network, LogStorage::new(wal), machine).await.unwrap();
        Self { raft, installer: Installer::default(), state, persistence, disk, _dir: dir }
    }

    async fn accept(&self, request: AppendEntriesRequest<Types>) {
        assert!(self.raft.append_entries(request).await.unwrap().is_success());
    }

    /// Receives a snapshot of so many entries, and returns the vote in the response.
    async fn snapshot(&self, via: Via, vote: Vote, entries: u64) -> Vote {
        let sent = StateMachine::new();
        sent.advance(Position { term: TERM, index: entries - 1 }, None);
        let pieces = blocks(self.persistence.source(sent.view()), Threads::None);
        let received = self.persistence.receive(Transfer::default(), 0, pieces, self.state.view()).await.unwrap();
        let meta = meta(&sent.view()).unwrap();
        match via {
            Via::Guard => self.installer.install(&self.raft, vote, meta, received).await.unwrap().vote,
            Via::OpenraftAlone => {
                let snapshot = SnapshotData::Received(received, self.installer.hold_entries());
                self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await.unwrap().vote
            }
        }
    }

    /// How many entries are applied once nothing happens any more.
    async fn applied(&self) -> u64 {
        sleep(SETTLE).await;
        self.state.view().position().map_or(0, |last| last.index + 1)
    }
}

#[tokio::test(start_paused = true)]
async fn entries_after_a_snapshot_that_ends_inside_the_log_are_applied() {
    for (via, applied) in [(Via::Guard, 10), (Via::OpenraftAlone, 5)] {
        let follower = Follower::start().await;
        follower.accept(append(0, 10, 2)).await;
        assert_eq!(follower.snapshot(via, leader(), 5).await, leader());
        assert_eq!(follower.applied().await, 5);
        follower.accept(append(10, 10, 10)).await;
        assert_eq!(follower.applied().await, applied, "{via:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_committed_entries_is_acknowledged_after_their_flush() {
    for (via, waits) in [(Via::Guard, true), (Via::OpenraftAlone, false)] {
        let follower = Follower::start().await;
        follower.accept(append(0, 2, 0)).await;
        follower.disk.delay_flushes(SETTLE * 10);
        let mut entries = pin!(follower.accept(append(2, 10, 10)));
        assert!(timeout(SETTLE, &mut entries).await.is_err(), "the entries are not flushed yet");
        let mut snapshot = pin!(follower.snapshot(via, leader(), 5));
        let early = timeout(SETTLE, &mut snapshot).await;
        assert_eq!(early.is_err(), waits, "{via:?}");
        entries.await;
        if waits {
            assert_eq!(snapshot.await, leader());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_beyond_the_log_is_installed_before_further_entries_are_taken() {
    let follower = Follower::start().await;
    follower.accept(append(0, 2, 2)).await;
    let mut snapshot = pin!(follower.snapshot(Via::Guard, leader(), 5));
    while !follower.installer.is_installing() {
        assert_eq!((&mut snapshot).now_or_never(), None);
    }
    assert!(follower.installer.clone().admit(append(2, 2, 2)).now_or_never().is_some(), "heartbeats pass");
    let mut entries = pin!(follower.installer.clone().admit(append(2, 10, 10)));
    assert!((&mut entries).now_or_never().is_none());

    assert_eq!(snapshot.await, leader());
    assert_eq!(follower.persistence.saved(), Some(Position { term: TERM, index: 4 }));
    follower.accept(entries.await).await;
    assert_eq!(follower.applied().await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_learns_of_its_successor_whatever_its_snapshot_holds() {
    let follower = Follower::start().await;
    let successor = Vote::new_committed(TERM + 1, 3);
    follower.accept(AppendEntriesRequest { vote: successor, ..append(0, 10, 2) }).await;
    for entries in [1, 5, 20] {
        assert_eq!(follower.snapshot(Via::Guard, leader(), entries).await, successor);
    }
    assert_eq!(follower.applied().await, 2);
    assert!(!follower.installer.is_installing());
}
