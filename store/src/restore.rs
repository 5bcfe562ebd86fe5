//! Offline restore and recovery: inspects a snapshot, reads a stopped member's state, and starts a new cluster from it.
//!
//! The new group has an id of its own, so its members and those of the old one refuse each other. Its revisions begin far
//! above the old ones, and everything before is compacted: whoever watched the old group is told to read again.
//!
//! Nothing here is a Raft operation, and nothing runs beside a started member: the caller sees to that.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use openraft::{EntryPayload, Membership};
use prost::Message;
use proto::{mvccpb::KeyValue, raftpb::Command};

use crate::{
    command::FIRST_FEATURE_LEVEL,
    config::{Limits, Owner},
    env::{Env, RealDisk},
    error::{start::StartError, storage::LoadError},
    membership::{Member, listed},
    mvcc::Mvcc,
    mvcc::revision::Record,
    raft::{
        log_storage::decode_payload,
        type_config::{LogId, MemberInfo, StoredMembership},
    },
    state_machine::{Fatal, Position, State, StateMachine, View, lease::Leases},
    storage::{
        data_dir,
        persistence::Persistence,
        snapshot,
        wal::{Entry, Wal, WalError},
    },
};

mod salvage;

pub use salvage::LeftOut;
use salvage::Salvage;

/// More than any group writes between a backup and its loss.
const REVISIONS_SKIPPED: i64 = 1_000_000_000;
/// A clock that says fewer microseconds since 1970 has not been set: these were in 2001.
const CLOCK_SET: i64 = 1_000_000_000_000_000;

/// How many revisions to skip after that of a backup, so that the new group begins above all that anybody has seen.
///
/// No fixed number does that: the group that is lost may itself have begun with this backup, or a later one. So a group begins at
/// the microseconds since 1970, which pass faster than it writes. They fit a JSON number until the year 2255.
pub fn revisions_to_skip(revision: i64, now: SystemTime) -> i64 {
    let micros = now.duration_since(UNIX_EPOCH).ok().and_then(|since| i64::try_from(since.as_micros()).ok());
    micros.filter(|micros| *micros > revision.max(CLOCK_SET)).map_or(REVISIONS_SKIPPED, |micros| micros - revision)
}

/// What a state holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// Whose state it is, and which member wrote it.
    pub owner: Owner,
    /// The last log entry in it.
    pub position: Position,
    /// The revision its readers see.
    pub revision: i64,
    /// Reads below it are refused.
    pub compacted: i64,
    /// Live keys.
    pub keys: usize,
    /// Older versions and deletions that are kept.
    pub past: usize,
    /// Leases.
    pub leases: usize,
    /// Bytes of keys and values, old versions included.
    pub bytes: u64,
    /// The sum over all records that members compare.
    pub hash: u128,
    /// The members at that time.
    pub members: Vec<Member>,
    /// The voters' IDs: one set, or two during a change. A quorum is a majority of each.
    pub voter_sets: Vec<BTreeSet<u64>>,
}

/// Why a state could not be taken out or put in.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file system refused.
    #[error("{}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The snapshot file.
    #[error("{} cannot be restored", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: LoadError,
    },
    /// A member would be overwritten.
    #[error("{} is not empty: a member is restored into an empty directory", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// The stopped member's directory.
    #[error(transparent)]
    Member(#[from] StartError),
    /// The stopped member's log holds what this build cannot apply.
    #[error(transparent)]
    Log(#[from] Fatal),
    /// The membership in the state.
    #[error("the membership in it is not understood")]
    Membership(#[source] serde_json::Error),
    /// The new group's only member.
    #[error("the new member cannot form a cluster: {0}")]
    SeedMember(String),
    /// The skipped revisions.
    #[error("{skipped} revisions cannot be skipped after revision {revision}: give a number from 0 to {}", i64::MAX / 2)]
    Skip {
        /// How many.
        skipped: i64,
        /// After which.
        revision: i64,
    },
}

/// The only member of a group that begins with a restored state.
#[derive(Clone, Debug)]
pub struct SeedMember {
    /// Drawn for the new group.
    pub cluster_id: u64,
    /// Drawn for the member.
    pub member_id: u64,
    /// For people.
    pub name: String,
    /// Where other members will reach it.
    pub peer_url: String,
    /// Where clients will reach it.
    pub client_url: String,
}

/// Reads a snapshot file to its end, checks all of it, and says what it holds.
pub fn inspect(path: &Path) -> Result<(View, Contents), RestoreError> {
    let failed = |source| RestoreError::Snapshot { path: path.to_path_buf(), source };
    let restored = snapshot::load_any(&RealDisk, path).map_err(failed)?;
    let owner = restored.owner();
    let machine = StateMachine::new();
    machine.install(restored);
    let view = machine.view();
    let contents = contents(view.state(), owner)?;
    Ok((view, contents))
}

/// What a stopped member has.
pub struct Stopped {
    /// Its state.
    pub view: View,
    /// What that holds.
    pub contents: Contents,
    /// Why its log was read in part only: writes may be missing then that the member has acknowledged.
    pub damage: Option<String>,
    /// What can be read of the log and could not be taken.
    pub left_out: Option<LeftOut>,
}

/// The state of a stopped member, with everything of its log that may follow: an entry there may have been acknowledged,
/// whether or not the member learned of it.
pub async fn of_stopped_member(dir: &Path, owner: Owner) -> Result<Stopped, RestoreError> {
    let env = Env::unreachable();
    let (machine, persistence) = Persistence::open(env.clone(), dir, owner).map_err(StartError::from)?;
    let (log, state) = (dir.join("wal"), machine.view().position());
    let mut salvage = Salvage::after(state);
    let damage =
        if data_dir::has_log(&*env.disk, dir).map_err(|source| RestoreError::Io { path: log.clone(), source })? {
            let damage = damage(&env, &log, owner, state).await?;
            salvage = salvage.read(&*env.disk, &log, owner).map_err(StartError::from)?;
            damage
        } else {
            // None is made: the member would go on with it at its next start, and vote again where it has voted.
            missing_log(state)
        };
    drop(persistence);
    let (entries, left_out) = salvage.finish();
    for entry in entries {
        apply(&machine, entry).map_err(|failure| match failure {
            Failure::Read(source) => RestoreError::Io { path: log.clone(), source },
            Failure::Apply(fatal) => fatal.into(),
        })?;
    }
    let view = machine.view();
    let contents = contents(view.state(), owner)?;
    Ok(Stopped { view, contents, damage, left_out })
}

/// Why a log does not tell everything that was in it.
async fn damage(env: &Env, log: &Path, owner: Owner, state: Option<Position>) -> Result<Option<String>, RestoreError> {
    match Wal::open(env, log, owner, Limits::default().into()) {
        Ok(wal) => {
            wal.close().await;
            let index = state.unwrap_or_default().index;
            let purged = wal.purged().map(|purged| purged.index).filter(|purged| *purged > index);
            let gap = |purged| {
                format!("its log begins after entry {purged}, what can be read of its state ends with {index}")
            };
            Ok(purged.map(gap).or_else(|| missing_log(state).filter(|_| wal.is_new())))
        }
        Err(WalError::Corrupt { path, offset, what }) => {
            Ok(Some(format!("{} cannot be read from byte {offset} on: {what}", path.display())))
        }
        Err(error) => Err(StartError::from(error).into()),
    }
}

/// Only a restored state, of term 0, begins without a log.
fn missing_log(state: Option<Position>) -> Option<String> {
    state.is_none_or(|state| state.term > 0).then(|| "the log's files are missing".to_owned())
}

enum Failure {
    Read(io::Error),
    Apply(Fatal),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Read(error)
    }
}

fn apply(machine: &StateMachine, entry: Entry) -> Result<(), Failure> {
    let position = Position { term: entry.term, index: entry.index };
    match decode_payload(entry.kind, entry.data)? {
        EntryPayload::Blank => machine.advance(position, None),
        EntryPayload::Membership(membership) => {
            let log_id = LogId::new_term_index(position.term, position.index);
            let stored = StoredMembership::new(Some(log_id), membership);
            let encoded = serde_json::to_vec(&stored).map_err(io::Error::from)?;
            machine.advance(position, Some(encoded.into()));
        }
        EntryPayload::Normal(payload) => {
            let command = Command::decode(payload.0).map_err(io::Error::other)?;
            machine.apply(position.term, position.index, &command).map_err(Failure::Apply)?;
        }
    }
    Ok(())
}

/// Makes the state the beginning of a new group in an empty directory: its only member starts there as after a restart.
/// The directory is complete once this returns, and no member can start in it before.
pub fn plant(dir: &Path, view: &View, seed_member: &SeedMember, skip: i64) -> Result<Contents, RestoreError> {
    plant_with_row(dir, view, seed_member, skip, &|_| None, None, &|_| false)
}

/// Like [`plant`], with the values that `revise` returns in place of the current ones. The key of `row` gets its value whether or
/// not the state has it. The keys that are `left_out` are missing, unless `skip` is 0 and so the history must stay whole.
pub fn plant_with_row(
    dir: &Path,
    view: &View,
    seed_member: &SeedMember,
    skip: i64,
    revise: &dyn Fn(&KeyValue) -> Option<Vec<u8>>,
    row: Option<(&[u8], &[u8])>,
    left_out: &dyn Fn(&[u8]) -> bool,
) -> Result<Contents, RestoreError> {
    let at = |path: &Path| {
        let path = path.to_path_buf();
        move |source| RestoreError::Io { path, source }
    };
    fs::create_dir_all(dir).map_err(at(dir))?;
    if fs::read_dir(dir).map_err(at(dir))?.next().is_some() {
        return Err(RestoreError::NotEmpty { path: dir.to_path_buf() });
    }
    let owner = Owner { cluster_id: seed_member.cluster_id, member_id: seed_member.member_id };
    let revise = |kv: &KeyValue| row.filter(|(key, _)| kv.key == key).map(|it| it.1.to_vec()).or_else(|| revise(kv));
    let added = row.filter(|(key, _)| view.get(key).is_none());
    let machine = StateMachine::with_state(inherited(view.state(), seed_member, skip, &revise, added, left_out)?);
    let file = dir.join("state.snapshot");
    snapshot::save(&RealDisk, &file, machine.view(), owner).map_err(at(&file))?;
    // Last: without it the directory holds no member.
    data_dir::stamp(&RealDisk, dir, owner.cluster_id, owner.member_id).map_err(at(dir))?;
    contents(machine.view().state(), owner)
}

/// The state with which the new group begins.
fn inherited(
    state: &State,
    seed_member: &SeedMember,
    skip: i64,
    revise: &dyn Fn(&KeyValue) -> Option<Vec<u8>>,
    added: Option<(&[u8], &[u8])>,
    left_out: &dyn Fn(&[u8]) -> bool,
) -> Result<State, RestoreError> {
    let mvcc = &state.mvcc;
    let refused = RestoreError::Skip { skipped: skip, revision: mvcc.revision };
    let revision = match mvcc.revision.checked_add(skip) {
        Some(revision) if skip >= 0 && revision <= i64::MAX / 2 => revision,
        _ => return Err(refused),
    };
    // Old versions belong to revisions that nobody may ask for any more.
    let (past, compacted) = if skip > 0 { (0, revision) } else { (mvcc.past.len(), mvcc.compacted) };
    let history_start = if skip > 0 { revision + 1 } else { mvcc.history_start() };
    let past = mvcc.past.iter().take(past).map(|past| past.0.clone());
    let revised = |record: &Arc<Record>| match revise(&record.kv) {
        Some(value) => Arc::new(Record { kv: KeyValue { value: value.into(), ..record.kv.clone() }, ..**record }),
        None => record.clone(),
    };
    let kept = mvcc.current.iter().filter(|current| skip == 0 || !left_out(&current.0.kv.key));
    let mut records: Vec<_> = kept.map(|current| revised(&current.0)).chain(past).collect();
    // A new key needs a revision that the saved state has not used.
    let revision = revision.max(mvcc.revision + i64::from(added.is_some()));
    records.extend(added.map(|(key, value)| {
        let (key, value) = (key.to_vec().into(), value.to_vec().into());
        let kv = KeyValue { key, value, create_revision: revision, mod_revision: revision, version: 1, lease: 0 };
        Arc::new(Record { kv, sub: 0, tombstone: false })
    }));
    records.sort_unstable_by(|a, b| a.place().cmp(&b.place()));
    let mvcc = Mvcc::rebuild(records, revision, compacted, history_start, mvcc);
    // Term 0 is before every election, so whoever is elected first may go on from here.
    let position = Position { term: 0, index: state.position.map_or(0, |position| position.index) };
    let info = MemberInfo {
        name: seed_member.name.clone(),
        peer_urls: vec![seed_member.peer_url.clone()],
        client_urls: vec![seed_member.client_url.clone()],
        ..MemberInfo::default()
    }
    .at_feature_level(feature_level(state)?);
    let voters: BTreeSet<u64> = [seed_member.member_id].into();
    let nodes: BTreeMap<u64, MemberInfo> = [(seed_member.member_id, info)].into();
    let membership =
        Membership::new(vec![voters], nodes).map_err(|error| RestoreError::SeedMember(error.to_string()))?;
    let stored = StoredMembership::new(Some(LogId::new_term_index(0, position.index)), membership);
    Ok(State {
        position: Some(position),
        membership: serde_json::to_vec(&stored).map_err(RestoreError::Membership)?.into(),
        leases: Leases::rebuild(state.leases.iter(), &mvcc),
        mvcc,
        // Alarms name members that are gone, and sessions are runs of them.
        ..State::default()
    })
}

/// The level that the state's cluster had committed. A restore with a newer program does not raise it.
fn feature_level(state: &State) -> Result<u32, RestoreError> {
    if state.membership.is_empty() {
        return Ok(FIRST_FEATURE_LEVEL);
    }
    let stored: StoredMembership = serde_json::from_slice(&state.membership).map_err(RestoreError::Membership)?;
    Ok(stored.nodes().map(|(_, info)| info.feature_level()).min().unwrap_or(FIRST_FEATURE_LEVEL))
}

fn contents(state: &State, owner: Owner) -> Result<Contents, RestoreError> {
    let stored: StoredMembership = match &state.membership {
        bytes if bytes.is_empty() => StoredMembership::default(),
        bytes => serde_json::from_slice(bytes).map_err(RestoreError::Membership)?,
    };
    Ok(Contents {
        owner,
        position: state.position.unwrap_or_default(),
        revision: state.mvcc.revision,
        compacted: state.mvcc.compacted,
        keys: state.mvcc.current.len(),
        past: state.mvcc.past.len(),
        leases: state.leases.granted().len(),
        bytes: state.mvcc.bytes,
        hash: state.mvcc.hash,
        members: listed(stored.membership()),
        voter_sets: stored.membership().get_joint_config().clone(),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::{
        etcdserverpb::{LeaseGrantRequest, PutRequest},
        raftpb::command::Body,
    };

    use super::*;
    use crate::{error::Error, storage::wal::EntryKind};

    const OLD: Owner = Owner { cluster_id: 1, member_id: 2 };

    fn put(key: &str, value: &str, lease: i64) -> Body {
        let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
        Body::Put(PutRequest { key, value, lease, ..PutRequest::default() })
    }

    fn state() -> StateMachine {
        let machine = StateMachine::new();
        let bodies = [
            Body::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 }),
            put("a", "1", 0),
            put("a", "2", 0),
            put("b", "leased", 7),
        ];
        for (index, body) in (1..).zip(bodies) {
            machine.apply(5, index, &Command { body: Some(body), ..Command::default() }).unwrap();
        }
        machine
    }

    fn seed_member() -> SeedMember {
        let url = "https://10.0.0.1:2380".to_owned();
        SeedMember { cluster_id: 3, member_id: 4, name: "m1".into(), peer_url: url.clone(), client_url: url }
    }

    #[test]
    fn a_restored_state_has_the_keys_above_all_old_revisions() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("backup");
        snapshot::save(&RealDisk, &file, state().view(), OLD).unwrap();
        let (restored, before) = inspect(&file).unwrap();
        assert_eq!((before.owner, before.revision, before.keys, before.past), (OLD, 4, 2, 1));
        let after = plant(&dir.path().join("data"), &restored, &seed_member(), REVISIONS_SKIPPED).unwrap();
        assert_eq!((after.revision, after.compacted), (4 + REVISIONS_SKIPPED, 4 + REVISIONS_SKIPPED));
        assert_eq!((after.keys, after.past, after.leases), (2, 0, 1));
        assert_eq!(after.members.len(), 1);
        let owner = Owner { cluster_id: 3, member_id: 4 };
        let (machine, _) = Persistence::open(Env::unreachable(), &dir.path().join("data"), owner).unwrap();
        let view = machine.view();
        let row = view.state().mvcc.get(b"a").unwrap();
        assert_eq!((&row.kv.value[..], row.kv.mod_revision, row.kv.version), (&b"2"[..], 3, 2));
        assert_eq!(view.lease_keys(7), [Bytes::from("b")]);
        let mut old_watch = machine.watch(crate::state_machine::watch::WatchRange {
            key: "a".into(),
            start_revision: 4,
            ..Default::default()
        });
        assert!(matches!(old_watch.step(), Err(Error::Compacted { .. })));
    }

    #[test]
    fn a_given_row_is_added_or_replaced() {
        for (key, skip, keys, revision) in [(b"a", 0, 2, 4), (b"c", 0, 3, 5), (b"c", 9, 3, 13)] {
            let dir = tempfile::tempdir().unwrap();
            let row = Some((&key[..], &b"given"[..]));
            let after =
                plant_with_row(dir.path(), &state().view(), &seed_member(), skip, &|_| None, row, &|_| false).unwrap();
            assert_eq!((after.keys, after.revision), (keys, revision));
            let (machine, _) = Persistence::open(Env::unreachable(), dir.path(), after.owner).unwrap();
            assert_eq!(machine.view().get(key).unwrap().value, "given");
        }
    }

    #[test]
    fn a_key_is_left_out_unless_the_history_is_kept() {
        for (skip, keys) in [(9, 1), (0, 2)] {
            let dir = tempfile::tempdir().unwrap();
            let view = state().view();
            let left_out = |key: &[u8]| key == b"b";

            let after = plant_with_row(dir.path(), &view, &seed_member(), skip, &|_| None, None, &left_out).unwrap();

            let (machine, _) = Persistence::open(Env::unreachable(), dir.path(), after.owner).unwrap();
            assert_eq!(after.keys, keys);
            assert_eq!(machine.view().get(b"b").is_some(), skip == 0);
        }
    }

    #[test]
    fn a_joint_configuration_has_both_sets_of_voters() {
        let sets = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])];
        let nodes: BTreeMap<u64, MemberInfo> = (1..=4).map(|id| (id, MemberInfo::default())).collect();
        let stored = StoredMembership::new(None, Membership::new(sets.clone(), nodes).unwrap());
        let mut joint = state().view().state().clone();
        joint.membership = serde_json::to_vec(&stored).unwrap().into();

        assert_eq!(contents(&joint, OLD).unwrap().voter_sets, sets);
    }

    #[test]
    fn a_restore_keeps_the_feature_level() {
        let mut old = state().view().state().clone();
        let nodes = BTreeMap::from([(1, MemberInfo::default().at_feature_level(7))]);
        let stored = StoredMembership::new(None, Membership::new(vec![[1].into()], nodes).unwrap());
        old.membership = serde_json::to_vec(&stored).unwrap().into();
        assert_eq!(
            feature_level(&inherited(&old, &seed_member(), 0, &|_| None, None, &|_| false).unwrap()).unwrap(),
            7
        );
    }

    #[test]
    fn a_later_restore_begins_above_what_an_earlier_one_has_come_to() {
        let begins =
            |backup, seconds| backup + revisions_to_skip(backup, UNIX_EPOCH + std::time::Duration::from_secs(seconds));
        let today = 1_800_000_000;
        let reached = begins(54, today) + 60 * 100_000;
        for backup in [7, 54, reached - 1] {
            assert!(begins(backup, today + 60) > reached, "{backup}");
        }
        assert_eq!(begins(54, 10), 54 + REVISIONS_SKIPPED, "a clock that was never set");
        assert_eq!(begins(reached, today - 1), reached + REVISIONS_SKIPPED, "a clock that is behind");
    }

    /// What a member leaves behind whose snapshot file holds the first entries of its log.
    async fn stop_member(dir: &Path, saved: u64, logged: u64) {
        let wal = Wal::open(&Env::unreachable(), &dir.join("wal"), OLD, Limits::default().into()).unwrap();
        let machine = StateMachine::new();
        for index in 1..=logged {
            let command = Command { body: Some(put(&format!("key-{index:02}"), "value", 0)), ..Command::default() };
            let entry = Entry { term: 1, index, kind: EntryKind::Command, data: command.encode_to_vec().into() };
            let (written, durable) = tokio::sync::oneshot::channel();
            wal.append(vec![entry], Box::new(move |result| drop(written.send(result)))).await.unwrap();
            durable.await.unwrap().unwrap();
            if index <= saved {
                machine.apply(1, index, &command).unwrap();
            }
        }
        wal.close().await;
        snapshot::save(&RealDisk, &dir.join("state.snapshot"), machine.view(), OLD).unwrap();
    }

    #[tokio::test]
    async fn of_a_damaged_log_everything_is_taken_that_may_follow_the_state() {
        let after_six = LeftOut { entries: 4, first: 7, last: 10 };
        // The snapshot file holds the second entry.
        for (damaged, keys, left_out) in
            [(None, 10, None), (Some("key-06"), 5, Some(after_six)), (Some("key-02"), 10, None)]
        {
            let dir = tempfile::tempdir().unwrap();
            stop_member(dir.path(), 3, 10).await;
            let segment = dir.path().join("wal/0000000000000001.wal");
            let mut bytes = fs::read(&segment).unwrap();
            if let Some(key) = damaged {
                let at = bytes.windows(key.len()).position(|window| window == key.as_bytes()).unwrap();
                bytes[at] ^= 1;
                fs::write(&segment, &bytes).unwrap();
            }
            let stopped = of_stopped_member(dir.path(), OLD).await.unwrap();
            assert_eq!((stopped.contents.keys, stopped.damage.is_some()), (keys, damaged.is_some()), "{damaged:?}");
            assert_eq!(stopped.left_out, left_out, "{damaged:?}");
            assert!(damaged.is_none() || fs::read(&segment).unwrap() == bytes, "the log stays as it is");
        }
    }

    #[tokio::test]
    async fn a_log_that_is_gone_is_told_of_and_none_is_made() {
        for (state, folder) in [("as saved", "gone"), ("gone, too", "gone"), ("as saved", "empty")] {
            let dir = tempfile::tempdir().unwrap();
            stop_member(dir.path(), 3, 10).await;
            let log = dir.path().join("wal");
            fs::remove_dir_all(&log).unwrap();
            if folder == "empty" {
                fs::create_dir(&log).unwrap();
            }
            let keys = if state == "as saved" { 3 } else { 0 };
            if keys == 0 {
                fs::remove_file(dir.path().join("state.snapshot")).unwrap();
            }
            let stopped = of_stopped_member(dir.path(), OLD).await.unwrap();
            assert_eq!((stopped.contents.keys, stopped.damage.is_some()), (keys, true), "{state}");
            assert!(fs::read_dir(&log).map_or(0, Iterator::count) == 0, "{state}, {folder}");
        }
    }

    #[test]
    fn what_cannot_be_restored_is_refused_before_anything_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("backup");
        snapshot::save(&RealDisk, &file, state().view(), OLD).unwrap();
        let (restored, _) = inspect(&file).unwrap();
        let refused = plant(dir.path(), &restored, &seed_member(), 0);
        assert!(matches!(refused, Err(RestoreError::NotEmpty { .. })));
        for skip in [-1, i64::MAX] {
            let target = dir.path().join("data");
            assert!(matches!(plant(&target, &restored, &seed_member(), skip), Err(RestoreError::Skip { .. })));
            assert_eq!(fs::read_dir(target).unwrap().count(), 0);
        }
        let mut bytes = fs::read(&file).unwrap();
        for at in 0..bytes.len() {
            bytes[at] ^= 0x10;
            fs::write(&file, &bytes).unwrap();
            assert!(inspect(&file).is_err(), "a flipped bit in byte {at} passed");
            bytes[at] ^= 0x10;
        }
        fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
        assert!(inspect(&file).is_err());
    }
}
