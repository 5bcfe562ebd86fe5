//! Corrupt files: a member either recovers everything that it acknowledged, or refuses to start.

use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use proto::{
    etcdserverpb::{PutRequest, RangeRequest, watch_client::WatchClient},
    raftpb::{Command, command::Body},
};
use store::{
    Config, DirError, Error, Limits, Owner, RemovalReason, StartError, View, env::RealDisk, snapshot,
    state_machine::StateMachine,
};

use crate::cluster::{Cluster, get, put, until};

/// Places of a flipped bit that are tried for each kind of file.
const PLACES: usize = 6;

/// What a member did with a damaged file.
#[derive(Debug, Default, PartialEq, Eq)]
struct Outcomes {
    went_on: usize,
    refused: usize,
}

/// A group in which member 2 has every kind of file: segments, a checkpoint, a snapshot file.
async fn group() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.limits =
        Limits { checkpoint_bytes: 64 << 10, log_bytes_max: 256 << 10, log_bytes_keep: 32 << 10, ..Limits::default() };
    cluster.init().await;
    cluster.join(2).await;
    cluster.join(3).await;
    cluster.until_voters(3).await;
    let value = "v".repeat(2000);
    for n in 0..200 {
        put(cluster.store(1), &format!("k{}", n % 40), &format!("{n} {value}")).await.unwrap();
    }
    let snapshot = cluster.nodes[&2].config.dir.join("state.snapshot");
    until(async || snapshot.exists()).await;
    cluster.until_equal().await;
    cluster
}

/// Flips a bit of a file at several places, restarts the member each time, and puts the file back.
async fn flip(cluster: &mut Cluster, find: impl Fn(&Path) -> PathBuf) -> Outcomes {
    let mut outcomes = Outcomes::default();
    let dir = cluster.nodes[&2].config.dir.clone();
    for place in 0..PLACES {
        cluster.leader().await;
        cluster.store(2).shutdown().await;
        cluster.kill(2).await;
        let kept = tempfile::tempdir().unwrap();
        copy(&dir, kept.path());
        let path = find(&dir);
        let mut bytes = fs::read(&path).unwrap();
        // Where something was written: what follows is zeros that nobody reads.
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        let mut at = used * place / PLACES;
        // Nobody reads the zeros that pad a record of the log either.
        while bytes[at] == 0 && path.extension().is_some_and(|suffix| suffix == "wal") {
            at += 1;
        }
        bytes[at] ^= 1 << (place % 8);
        fs::write(&path, &bytes).unwrap();
        put(cluster.store(1), "meanwhile", &place.to_string()).await.unwrap();
        match cluster.try_restart(2).await {
            Ok(()) => {
                outcomes.went_on += 1;
                cluster.until_equal().await;
                assert_eq!(
                    get(cluster.store(2), "meanwhile").await.unwrap(),
                    Some(place.to_string()),
                    "{path:?} at {at}"
                );
            }
            Err(error) => {
                assert!(error.is_damage(), "{path:?} at {at}: {error:?}");
                outcomes.refused += 1;
                fs::remove_dir_all(&dir).unwrap();
                copy(kept.path(), &dir);
                cluster.restart(2).await;
                cluster.until_equal().await;
            }
        }
    }
    outcomes
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn newest_segment(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir.join("wal")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|suffix| suffix == "wal")).max().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_log_is_refused_unless_the_checkpoint_covers_it() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    for n in 0..20 {
        put(cluster.store(1), &format!("key-{n:02}"), "v").await.unwrap();
    }
    let (dir, hash) = (cluster.nodes[&1].config.dir.clone(), cluster.store(1).view().hash());
    cluster.store(1).shutdown().await;
    cluster.kill(1).await;
    let segment = newest_segment(&dir);
    let at = fs::read(&segment).unwrap().windows(6).position(|key| key == b"key-05").unwrap();
    flip_in_place(&segment, at as u64);

    fs::rename(dir.join("state"), dir.join("kept")).unwrap();
    let error = cluster.try_restart(1).await.unwrap_err();
    assert!(error.is_damage(), "{error}");

    fs::remove_dir_all(dir.join("state")).unwrap();
    fs::rename(dir.join("kept"), dir.join("state")).unwrap();
    cluster.restart(1).await;
    until(async || !segment.exists()).await;
    assert_eq!(cluster.store(1).damaged_files()[0].0, segment);

    cluster.kill(1).await;
    fs::remove_dir_all(dir.join("state")).unwrap();
    cluster.restart(1).await;
    assert_eq!(cluster.store(1).view().hash(), hash);
}

fn flip_in_place(path: &Path, at: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn running_members_repair_their_files_when_all_are_damaged_at_once() {
    let mut cluster = group().await;
    let mut damaged = Vec::new();
    for id in 1..=3 {
        let dir = &cluster.nodes[&id].config.dir;
        until(async || cluster.store(id).status().log_bytes < cluster.limits.log_bytes_max).await;
        for path in [dir.join("member.json"), dir.join("state.snapshot"), newest_segment(dir)] {
            // In a segment's header, which no start passes over.
            flip_in_place(&path, 20);
            damaged.push((id, (path, true)));
        }
    }
    for (id, repaired) in &damaged {
        // A snapshot file may be replaced before anybody has read it. The restart below needs it.
        if !repaired.0.ends_with("state.snapshot") {
            until(async || cluster.store(*id).damaged_files().iter().any(|(path, _)| *path == repaired.0)).await;
            until(async || cluster.store(*id).damaged_files().contains(repaired)).await;
        }
    }
    let hash = cluster.store(1).view().hash();
    for id in 1..=3 {
        cluster.kill(id).await;
        fs::remove_dir_all(cluster.nodes[&id].config.dir.join("state")).unwrap();
    }
    for id in 1..=3 {
        cluster.restart(id).await;
        assert_eq!(cluster.store(id).view().hash(), hash);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_whose_files_are_gone_is_missed() {
    let mut cluster = group().await;
    cluster.kill(2).await;
    let wal = cluster.nodes[&2].config.dir.join("wal");
    for file in fs::read_dir(&wal).unwrap() {
        fs::remove_file(file.unwrap().path()).unwrap();
    }
    let error = cluster.try_restart(2).await.unwrap_err();
    assert!(error.is_damage(), "{error}");
}

/// As when a file system or a machine was put back to an earlier day: the member is given again what it lacks.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_comes_back_with_an_older_copy_of_its_files_catches_up() {
    let mut cluster = group().await;
    let dir = cluster.nodes[&2].config.dir.clone();
    if cluster.leader().await == 2 {
        cluster.store(2).resign().await;
    }
    cluster.store(2).shutdown().await;
    cluster.kill(2).await;
    let earlier = tempfile::tempdir().unwrap();
    copy(&dir, earlier.path());
    cluster.restart(2).await;
    for n in 0..50 {
        put(cluster.store(1), "later", &n.to_string()).await.unwrap();
    }
    cluster.until_equal().await;
    cluster.kill(2).await;
    fs::remove_dir_all(&dir).unwrap();
    copy(earlier.path(), &dir);
    cluster.restart(2).await;
    cluster.until_equal().await;
    assert_eq!(get(cluster.store(2), "later").await.unwrap().as_deref(), Some("49"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_checkpoint_or_the_snapshot_file_loses_nothing() {
    let mut cluster = group().await;
    let outcomes = flip(&mut cluster, |dir| dir.join("state/db")).await;
    assert_eq!(outcomes, Outcomes { went_on: PLACES, refused: 0 });
    let outcomes = flip(&mut cluster, |dir| dir.join("state.snapshot")).await;
    assert_eq!(outcomes, Outcomes { went_on: PLACES, refused: 0 });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_snapshot_file_is_refused_where_nothing_else_holds_the_state() {
    let mut cluster = group().await;
    let outcomes = flip(&mut cluster, |dir| {
        fs::remove_dir_all(dir.join("state")).unwrap();
        dir.join("state.snapshot")
    })
    .await;
    assert_eq!(outcomes, Outcomes { went_on: 0, refused: PLACES });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stamp_that_cannot_be_read_is_written_anew_where_a_log_says_the_same() {
    let mut cluster = group().await;
    let stamp = cluster.nodes[&2].config.dir.join("member.json");
    let whole = fs::read(&stamp).unwrap();
    let as_if_newer = String::from_utf8_lossy(&whole).replace("\"format\": 1", "\"format\": 3");
    for damaged in [Some(&whole[..whole.len() / 2]), Some(as_if_newer.as_bytes()), None] {
        cluster.store(2).shutdown().await;
        cluster.kill(2).await;
        match damaged {
            Some(bytes) => fs::write(&stamp, bytes).unwrap(),
            None => fs::remove_file(&stamp).unwrap(),
        }
        cluster.restart(2).await;
        cluster.until_equal().await;
        assert_eq!(fs::read(&stamp).unwrap(), whole);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stamp_that_cannot_be_read_is_refused_without_a_log() {
    let mut cluster = group().await;
    cluster.kill(2).await;
    let dir = cluster.nodes[&2].config.dir.clone();
    fs::rename(dir.join("wal"), dir.join("elsewhere")).unwrap();
    let stamp = dir.join("member.json");
    let whole = fs::read(&stamp).unwrap();
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        fs::write(&stamp, &bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        match cluster.try_restart(2).await {
            Ok(()) => panic!("byte {at} of the stamp was not noticed: {text}"),
            Err(error) => assert!(error.is_damage(), "{text}: {error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_a_newer_version_is_refused_and_left_as_it_is() {
    let mut cluster = group().await;
    cluster.kill(2).await;
    let stamp = cluster.nodes[&2].config.dir.join("member.json");
    let newer = br#"{"magic": "kontiki store", "format": 2, "owner": "told otherwise by now"}"#;
    fs::write(&stamp, newer).unwrap();
    let refused = cluster.try_restart(2).await.unwrap_err();
    assert!(matches!(refused, StartError::Dir(DirError::Newer { found: 2, .. })), "{refused}");
    assert_eq!(fs::read(&stamp).unwrap(), newer);
}

/// Gives a stopped member another state than its log has made.
fn replace_state(config: &Config, made: &View) {
    let state = StateMachine::new();
    let put = Body::Put(PutRequest { key: "odd".into(), value: "one".into(), ..PutRequest::default() });
    state.apply(1, 1, &Command { body: Some(put), ..Command::default() }).unwrap();
    state.advance(made.position().unwrap(), Some(made.membership().clone()));
    fs::remove_dir_all(config.dir.join("state")).unwrap();
    let owner = Owner { cluster_id: config.cluster_id, member_id: config.member_id };
    snapshot::save(&RealDisk, &config.dir.join("state.snapshot"), state.view(), owner).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_state_differs_leaves_and_not_the_majority() {
    let mut cluster = Cluster::three().await;
    put(cluster.store(1), "k", "right").await.unwrap();
    cluster.until_equal().await;
    let (odd, others) = (1, [2, 3]);
    let made = cluster.store(odd).view();
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    replace_state(&cluster.nodes[&odd].config, &made);
    for id in others {
        cluster.restart(id).await;
    }
    let leader = cluster.leader().await;
    let silent = others.into_iter().find(|id| *id != leader).unwrap();
    cluster.restart(odd).await;
    // An entry of the leader's own, and its hash check: the next leader's check tells who differs from it.
    let checked = made.position().unwrap().index + 2;
    until(async || cluster.running().all(|store| store.status().applied_index >= checked)).await;

    // One against one: who is right cannot be told, and nobody leaves.
    cluster.kill(silent).await;
    cluster.store(leader).move_leader(odd).await.unwrap();
    until(async || cluster.store(leader).status().corrupt).await;
    assert_eq!(get(cluster.store(leader), "k").await, Err(Error::Corrupt));
    assert_eq!(put(cluster.store(leader), "k", "wrong").await.err(), Some(Error::Corrupt));
    let local = RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() };
    assert_eq!(cluster.store(leader).range(local).await, Err(Error::Corrupt));
    cluster
        .store(leader)
        .save_snapshot(&cluster.nodes[&leader].config.dir.join("backup"))
        .expect_err("no backup of it");
    let watch = WatchClient::new(cluster.channel(leader).await).watch(futures_util::stream::pending()).await;
    assert_eq!(watch.unwrap().into_inner().message().await.unwrap_err().code(), tonic::Code::Unavailable);

    // The third one decides.
    cluster.restart(silent).await;
    until(async || cluster.store(odd).removal_reason() == Some(RemovalReason::Corrupt)).await;
    for id in others {
        // Who came back differs from the log's checks, too, until the two have compared what they hold.
        until(async || get(cluster.store(id), "k").await.is_ok_and(|value| value.as_deref() == Some("right"))).await;
        until(async || put(cluster.store(id), &format!("by{id}"), "x").await.is_ok()).await;
        assert_eq!(cluster.store(id).removal_reason(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_alone_does_without_its_checkpoint_and_without_its_snapshot_file() {
    let mut cluster = Cluster::new();
    cluster.limits = Limits { log_bytes_max: 256 << 10, log_bytes_keep: 32 << 10, ..Limits::default() };
    cluster.init().await;
    for n in 0..40 {
        put(cluster.store(1), &format!("k{n}"), &"v".repeat(10_000)).await.unwrap();
    }
    until(async || cluster.store(1).status().log_bytes < 300_000).await;
    let (dir, hash) = (cluster.nodes[&1].config.dir.clone(), cluster.store(1).view().hash());
    for lost in ["state", "state.snapshot"] {
        cluster.store(1).shutdown().await;
        cluster.kill(1).await;
        fs::remove_dir_all(dir.join(lost)).or_else(|_| fs::remove_file(dir.join(lost))).unwrap();
        cluster.restart(1).await;
        assert!(get(cluster.store(1), "k0").await.unwrap().is_some());
        assert_eq!(cluster.store(1).view().hash(), hash, "without {lost}");
    }
}
