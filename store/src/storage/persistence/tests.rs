//! Files that fail, are damaged, or are written by two at once.

use std::time::Duration;

use proto::{
    etcdserverpb::PutRequest,
    raftpb::{Command, command::Body},
};

use super::{
    incoming::{KEPT_FOR, Transfer},
    *,
};
use crate::{
    error::start::StartError,
    storage::wal::failing_disk::{Failing, FailingDisk},
};

const OWNER: Owner = Owner { cluster_id: 1, member_id: 2 };
const DEADLINE: Duration = Duration::from_secs(10);

fn put(machine: &StateMachine, index: u64) -> View {
    let put = PutRequest { key: index.to_string().into(), value: "v".into(), ..PutRequest::default() };
    machine.apply(1, index, &Command { body: Some(Body::Put(put)), ..Command::default() }).unwrap();
    machine.view()
}

/// As sled does: some of its threads are gone then, and closing it waits for them without end.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_fails_holds_nobody_up_and_the_next_one_begins_anew() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), FailingDisk::default());
    let env = Env { disk: Arc::new(disk.clone()), ..Env::unreachable() };
    let (machine, persistence) = Persistence::open(env, dir.path(), OWNER).unwrap();
    let persistence = Arc::new(persistence);
    persistence.checkpoint(put(&machine, 1)).await.unwrap();

    disk.fail(Failing::Rows);
    for index in 2..4 {
        let written = tokio::time::timeout(DEADLINE, persistence.checkpoint(put(&machine, index))).await;
        written.expect("nobody waits for the files to be closed").unwrap_err();
    }

    disk.heal_rows();
    let view = put(&machine, 4);
    testing::eventually(DEADLINE, async || persistence.checkpoint(view.clone()).await).await;
    persistence.close().await;
    let (machine, _) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    assert_eq!(machine.view().position(), Some(Position { term: 1, index: 4 }));
}

#[tokio::test]
async fn a_checkpoint_whose_engine_panics_is_given_up_too() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), FailingDisk::default());
    let env = Env { disk: Arc::new(disk.clone()), ..Env::unreachable() };
    let (machine, persistence) = Persistence::open(env, dir.path(), OWNER).unwrap();
    let (persistence, view) = (Arc::new(persistence), put(&machine, 1));
    disk.fail(Failing::OnePanic);
    persistence.checkpoint(view.clone()).await.unwrap_err();
    assert!(matches!(*persistence.checkpoint.lock(), Rows::Lost { .. }));
    testing::eventually(DEADLINE, async || persistence.checkpoint(view.clone()).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_file_that_has_changed_is_noticed_and_keeps_the_log_until_it_is_written_anew() {
    let dir = tempfile::tempdir().unwrap();
    let (machine, persistence) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    let (persistence, view) = (Arc::new(persistence), put(&machine, 1));
    persistence.save(view.clone()).await.unwrap();
    persistence.check_file().await.unwrap();
    let file = dir.path().join("state.snapshot");
    let written = std::fs::read(&file).unwrap();
    for at in 0..written.len() {
        let mut changed = written.clone();
        changed[at] ^= 1;
        std::fs::write(&file, changed).unwrap();
        persistence.check_file().await.expect_err("a changed byte");
    }
    std::fs::write(&file, &written[..written.len() - 1]).unwrap();
    persistence.check_file().await.expect_err("a missing byte");
    assert_eq!(persistence.saved(), None);
    persistence.save(view.clone()).await.unwrap();
    persistence.check_file().await.unwrap();
    assert_eq!(persistence.saved(), view.position());
}

#[tokio::test]
async fn a_snapshot_file_of_a_newer_version_is_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (machine, persistence) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    let persistence = Arc::new(persistence);
    persistence.save(put(&machine, 1)).await.unwrap();
    persistence.close().await;
    let file = dir.path().join("state.snapshot");
    let mut bytes = std::fs::read(&file).unwrap();
    // Behind the magic and the length of the header, which its checksum follows.
    let end = 12 + usize::try_from(u32::from_be_bytes(bytes[8..12].try_into().unwrap())).unwrap();
    bytes[15] += 1;
    let sum = crc32fast::hash(&bytes[12..end]);
    bytes[end..end + 4].copy_from_slice(&sum.to_be_bytes());
    std::fs::write(&file, bytes).unwrap();
    let Err(refused) = Persistence::open(Env::unreachable(), dir.path(), OWNER) else { panic!("it was taken") };
    assert!(matches!(refused, StateError::Newer { .. }), "{refused}");
    assert!(!StartError::from(refused).is_damage());
}

#[tokio::test]
async fn a_checkpoint_of_a_newer_version_is_refused_and_kept() {
    let dir = tempfile::tempdir().unwrap();
    let env = Env::unreachable();
    let version = 2_u32.to_be_bytes();
    let meta = [crc32fast::hash(&version).to_be_bytes(), version].concat();
    let open_rows = || env.disk.rows(&dir.path().join("state")).unwrap();
    let mut rows = open_rows();
    rows.write(vec![(b"m".to_vec(), Some(meta.clone()))]).unwrap();
    rows.sync().unwrap();
    drop(rows);
    let Err(refused) = Persistence::open(env.clone(), dir.path(), OWNER) else { panic!("it was taken") };
    assert!(matches!(refused, StateError::Newer { .. }), "{refused}");
    assert_eq!(open_rows().get(b"m").unwrap(), Some(meta));
}

/// Openraft may have a snapshot built while it installs one that the leader sent, and purges the log behind that.
#[tokio::test]
async fn a_snapshot_file_never_takes_the_place_of_a_newer_one() {
    let dir = tempfile::tempdir().unwrap();
    let (machine, persistence) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    let persistence = Arc::new(persistence);
    let (older, newer) = (put(&machine, 1), put(&machine, 2));
    let pieces = crate::raft::snapshot::blocks(persistence.source(newer.clone()), Threads::System);
    let received = persistence.receive(Transfer::default(), 0, pieces, older.clone()).await.unwrap();
    persistence.install(&machine, received).await.unwrap();
    persistence.save(older).await.unwrap();
    assert_eq!(persistence.saved(), newer.position());
    persistence.close().await;
    let (machine, _) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    assert_eq!(machine.view().position(), newer.position());
}

/// Upkeep and a stop each take a view, and then wait for the checkpoint.
#[tokio::test]
async fn a_checkpoint_never_goes_back() {
    let dir = tempfile::tempdir().unwrap();
    let (machine, persistence) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    let persistence = Arc::new(persistence);
    let (older, newer) = (put(&machine, 1), put(&machine, 2));
    persistence.checkpoint(newer.clone()).await.unwrap();
    persistence.checkpoint_at_leisure(Outline::of(&older), false).await.unwrap();
    persistence.close().await;
    let (machine, _) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    assert_eq!(machine.view().position(), newer.position());
}

/// A member, and a snapshot for it of three pieces: header, block, trailer.
struct Receiver {
    persistence: Persistence,
    source: snapshot::SnapshotSource,
    _dir: tempfile::TempDir,
}

impl Receiver {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (machine, persistence) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
        Self { source: persistence.source(put(&machine, 1)), persistence, _dir: dir }
    }

    /// The leader of a term sends so many pieces.
    async fn gets(&self, term: u64, first: u64, count: usize) -> Option<Received> {
        let pieces = futures_util::stream::iter(self.source.again_after(first).take(count));
        self.persistence.receive(Transfer { term, index: 1 }, first, pieces, View::default()).await.ok()
    }

    async fn has(&self, term: u64) -> u64 {
        self.persistence.pieces_received(Transfer { term, index: 1 }).await
    }
}

#[tokio::test]
async fn a_snapshot_goes_on_from_any_piece_that_has_arrived() {
    let member = Receiver::new();
    for (arrived, first) in [(1, 0), (1, 1), (2, 1), (2, 2)] {
        assert!(member.gets(7, 0, arrived).await.is_none());
        assert_eq!(member.has(7).await, arrived as u64);
        assert!(member.gets(7, first, 3).await.is_some(), "from {first} of {arrived}");
        snapshot::load(&*member.persistence.env.disk, &member.persistence.received_path(), 1).unwrap();
    }
}

#[tokio::test]
async fn pieces_of_two_leaders_are_not_mixed_and_none_is_left_out() {
    let member = Receiver::new();
    member.gets(7, 0, 2).await;
    member.gets(8, 0, 1).await;
    assert!(member.gets(7, 0, 3).await.is_none(), "a deposed leader does not begin anew");
    assert!(member.gets(7, 1, 2).await.is_none() && member.gets(8, 2, 1).await.is_none());
    assert_eq!((member.has(7).await, member.has(8).await), (0, 1));
}

/// It would be given the name of the snapshot file half written.
#[tokio::test(start_paused = true)]
async fn the_file_of_a_received_snapshot_is_not_begun_anew_before_it_is_installed() {
    let member = Receiver::new();
    let received = member.gets(7, 0, 3).await.unwrap();
    assert!(tokio::time::timeout(DEADLINE, member.gets(8, 0, 3)).await.is_err());
    drop(received);
    assert!(member.gets(8, 0, 3).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_nobody_goes_on_with_is_forgotten() {
    let member = Receiver::new();
    member.gets(7, 0, 2).await;
    for kept in [2, 0] {
        tokio::time::advance(KEPT_FOR / 2).await;
        member.persistence.forget_abandoned().await.unwrap();
        assert_eq!((member.has(7).await, member.persistence.received_path().exists()), (kept, kept > 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_value_on_a_slow_link_is_no_stall() {
    use futures_util::StreamExt as _;
    const BYTES_PER_SECOND: u64 = 125_000;
    let (member, machine) = (Receiver::new(), StateMachine::new());
    for index in 1..=4 {
        let mut value = vec![0_u8; 1 << 20];
        rand::fill(&mut value[..]);
        let put = PutRequest { key: "k".into(), value: value.into(), ..PutRequest::default() };
        machine.apply(1, index, &Command { body: Some(Body::Put(put)), ..Command::default() }).unwrap();
    }
    let (persistence, begun) = (&member.persistence, tokio::time::Instant::now());
    let pieces = futures_util::stream::iter(persistence.source(machine.view())).then(|piece| async move {
        let takes = Duration::from_millis(piece.as_ref().unwrap().len() as u64 * 1000 / BYTES_PER_SECOND);
        assert!(takes < KEPT_FOR / 10);
        tokio::time::advance(takes).await;
        persistence.forget_abandoned().await.unwrap();
        piece
    });
    persistence.receive(Transfer::default(), 0, pieces, View::default()).await.unwrap();
    assert!(begun.elapsed() > KEPT_FOR);
}

#[tokio::test]
async fn a_checkpoint_that_has_changed_on_the_disk_is_noticed_and_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let (machine, persistence) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    let persistence = Arc::new(persistence);
    for index in 1..=3 {
        persistence.checkpoint(put(&machine, index)).await.unwrap();
        persistence.verify_checkpoint().await.unwrap();
    }
    let view = put(&machine, 123_456_789);
    persistence.checkpoint(view.clone()).await.unwrap();
    let path = dir.path().join("state/db");
    let bytes = std::fs::read(&path).unwrap();
    let file = persistence.env.disk.open(&path).unwrap();
    for (at, _) in bytes.windows(9).enumerate().filter(|(_, key)| key == b"123456789") {
        file.write_at(b"0", at as u64).unwrap();
    }
    persistence.verify_checkpoint().await.unwrap_err();
    testing::eventually(DEADLINE, async || persistence.checkpoint(view.clone()).await).await;
    persistence.close().await;
    let (machine, _) = Persistence::open(Env::unreachable(), dir.path(), OWNER).unwrap();
    assert_eq!(machine.view().hash(), view.hash());
}
