//! The real restic against a master in memory, whose faults the tests choose.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{StatusCode, header};
use jiff::{SignedDuration, Timestamp};
use kontiki_api::build;
use kontiki_api::condition::Time;
use kontiki_api::local_storage::Form;
use kontiki_api::node_storage::{BackupTask, Outcome, Owner, RestoreTask};
use kontiki_api::repository::{ROUTE, Repository, Session};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;
use testing::fixtures::Release;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::volumes::tasks::attempt::{Attempt, Report, Turns};
use crate::volumes::{VolumeError, unmet};

mod histories;

const MIB: usize = 1 << 20;
const CLUSTER: &str = "00000000000000aa";

#[derive(Default)]
struct Master {
    files: BTreeMap<String, Bytes>,
    session: Session,
    /// Requests to write below this path are refused, once so many have succeeded.
    refuses: Option<(&'static str, usize)>,
    /// So many transfers of packs break: a download in its middle, and an upload after it has arrived.
    breaks: usize,
    /// Whether requests to remove locks do nothing, so that every lock seems to be of a restic that still runs.
    keeps_locks: bool,
    pack_bytes: usize,
}

type Shared = Arc<Mutex<Master>>;

async fn serve(State(master): State<Shared>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    let (path, mut master) = (parts.uri.path().strip_prefix(&format!("{ROUTE}ns/data/")).unwrap(), master.lock());
    let breaks = link::is_pack(path) && ["GET", "POST"].contains(&parts.method.as_str()) && master.breaks > 0;
    master.breaks -= usize::from(breaks);
    match (parts.method.as_str(), master.files.get(path).cloned()) {
        _ if path == "session" => json!(master.session).to_string().into_response(),
        ("GET", _) if path.ends_with('/') => {
            let own = master.files.iter().filter_map(|(name, it)| Some((name.strip_prefix(path)?, it.len())));
            json!(Vec::from_iter(own.map(|(name, size)| json!({"name": name, "size": size}))))
                .to_string()
                .into_response()
        }
        ("POST", _) => {
            match &mut master.refuses {
                Some((below, 0)) if path.starts_with(*below) => {
                    return (StatusCode::CONFLICT, json!({"message": "refused"}).to_string()).into_response();
                }
                Some((below, left)) if path.starts_with(*below) => *left -= 1,
                _ => {}
            }
            master.pack_bytes += if link::is_pack(path) { body.len() } else { 0 };
            master.files.insert(path.to_owned(), body);
            if breaks { StatusCode::BAD_GATEWAY } else { StatusCode::OK }.into_response()
        }
        ("DELETE", _) => {
            let is_kept = master.keeps_locks && path.starts_with("locks/");
            master.files.retain(|name, _| is_kept || name != path);
            StatusCode::OK.into_response()
        }
        (_, None) => StatusCode::NOT_FOUND.into_response(),
        ("HEAD", Some(file)) => [(header::CONTENT_LENGTH, file.len())].into_response(),
        (_, Some(file)) => {
            let range = parts.headers.get(header::RANGE).map_or("bytes=0-", |it| it.to_str().unwrap());
            let (first, last) = range["bytes=".len()..].split_once('-').unwrap();
            let end = last.parse().map_or(file.len(), |last: usize| file.len().min(last + 1));
            let part = file.slice(first.parse::<usize>().unwrap().min(end)..end);
            let sent = part.slice(..if breaks { part.len() / 2 } else { part.len() });
            master.pack_bytes += if link::is_pack(path) { sent.len() } else { 0 };
            ([(header::CONTENT_LENGTH, part.len())], Body::from(sent)).into_response()
        }
    }
}

type Files = BTreeMap<String, Vec<u8>>;

/// A node with one volume, and a repository that begins as the fixture of format 16.
struct Bench {
    runtime: tokio::runtime::Runtime,
    directory: tempfile::TempDir,
    master: Shared,
    client: kube::Client,
    task: BackupTask,
    now: Timestamp,
    epoch: Option<&'static str>,
    report: Report,
    random: StdRng,
}

impl Bench {
    fn new(seed: u64) -> Self {
        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/fixtures/format-16");
        let mut files = BTreeMap::from([("config".to_owned(), fs::read(fixture.join("config")).unwrap().into())]);
        for kind in ["data", "index", "keys", "snapshots"] {
            for file in fs::read_dir(fixture.join(kind)).unwrap().map(Result::unwrap) {
                files.insert(format!("{kind}/{}", file.file_name().display()), fs::read(file.path()).unwrap().into());
            }
        }
        let session = build!(Session { password: "fixture".to_owned(), exists: true, cluster: CLUSTER.to_owned() });
        let master = Arc::new(Mutex::new(Master { files, session, ..Master::default() }));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let router = axum::Router::new().fallback(serve).with_state(master.clone());
        let client = runtime.block_on(async { kube::Client::new(router, "default") });
        let task = build!(BackupTask {
            form: Form::FileSystem,
            repository: Repository { namespace: "ns".to_owned(), claim: "data".to_owned() },
            claim_uid: "claim".to_owned(),
            namespace_uid: "first".to_owned(),
            keep: 2,
        });
        let (directory, now) = (tempfile::tempdir().unwrap(), "2026-12-30T01:00:00Z".parse().unwrap());
        fs::create_dir(directory.path().join(DATA)).unwrap();
        Self {
            runtime,
            directory,
            master,
            client,
            task,
            now,
            epoch: Some("first"),
            report: Report::default(),
            random: StdRng::seed_from_u64(seed),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&mut self, name: &str, bytes: usize) {
        let mut content = vec![0; bytes];
        self.random.fill_bytes(&mut content);
        fs::write(self.path(DATA).join(name), content).unwrap();
    }

    fn attempt<T>(&self, work: impl FnOnce(ResticContext<'_>) -> T) -> T {
        let _entered = self.runtime.enter();
        let attempt = Attempt::new(Turns::default(), self.report.clone(), CancellationToken::new());
        let directory = self.directory.path();
        work(ResticContext { attempt: &attempt, client: &self.client, state_dir: directory, directory })
    }

    fn back_up_checked(&mut self, check: restic::Check<'_>) -> Result<Outcome, VolumeError> {
        (self.now, self.report) = (self.now + SignedDuration::from_mins(1), Report::default());
        self.attempt(|restic_context| {
            let mut writer = Writer::prepare(restic_context, &self.task, self.now)?;
            let new = writer.upload(&Source { time: self.now, epoch: self.epoch, is_live: false, check })?;
            writer.finish(new)
        })
    }

    fn back_up(&mut self) -> Vec<String> {
        let outcome = self.back_up_checked(&|| Ok(())).unwrap();
        assert_eq!(outcome.warning, None);
        outcome.backups.into_iter().map(|backup| backup.id).collect()
    }

    fn restore_as(&self, version: &str, owner: Option<Owner>) -> Result<Files, String> {
        let task = build!(RestoreTask { repository: self.task.repository.clone(), version: version.to_owned(), owner });
        let target = tempfile::tempdir().unwrap();
        let restored = self.attempt(|restic_context| {
            let parts = Parts { directory: self.path("parts"), has_room: Box::new(|_| false) };
            let restic = Restic::open_to_read(restic_context, &task.repository, parts)?;
            restore(&restic, &choose(&restic, &task, self.now)?, target.path(), &|| Ok(()))
        });
        restored.map_err(|error| error.to_string())?.map_err(|fault| format!("{fault:?}"))?;
        Ok(files_in(&target.path().join(DATA)))
    }

    fn restore(&self, version: &str) -> Files {
        self.restore_as(version, None).unwrap()
    }

    fn data(&self) -> Files {
        files_in(&self.path(DATA))
    }

    fn names(&self, directory: &str) -> Vec<String> {
        self.master.lock().files.keys().filter(|name| name.starts_with(directory)).cloned().collect()
    }

    fn largest_pack(&self) -> String {
        self.master.lock().files.iter().max_by_key(|(_, file)| file.len()).unwrap().0.clone()
    }

    fn take_pack_bytes(&self) -> usize {
        std::mem::take(&mut self.master.lock().pack_bytes)
    }

    /// Leaves the lock of an administrator's restic command, as if that had died.
    fn leave_lock(&self, command: &[&str]) {
        self.leave_own_lock(command);
        fs::remove_dir_all(self.path("repositories/ns/data/locks")).unwrap();
    }

    /// Leaves the lock of a restic command of this node, as a power cut does.
    fn leave_own_lock(&self, command: &[&str]) {
        self.master.lock().keeps_locks = true;
        self.attempt(|it| Restic::open_to_write(it, &self.task.repository).unwrap().run(command).map(drop)).unwrap();
        self.master.lock().keeps_locks = false;
        assert_ne!(self.names("locks/").len(), 0);
    }
}

fn files_in(directory: &Path) -> Files {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    entries.map(|it| (it.file_name().into_string().unwrap(), fs::read(it.path()).unwrap())).collect()
}

#[test]
fn format_16_restores_only_in_the_namespace_that_owns_it() {
    let bench = Bench::new(0);
    let owner = |uid: &str| Some(build!(Owner { uid: uid.to_owned(), since: Some(Time(Timestamp::UNIX_EPOCH)) }));
    assert_eq!(bench.restore_as("claim", owner("first")).unwrap()["note"], b"kept\n");
    assert!(bench.restore_as("", owner("second")).unwrap_err().contains("belong to an earlier namespace"));
    let open = |it: ResticContext<'_>| Restic::open_to_write(it, &bench.task.repository)?.snapshots();
    let snapshot = bench.attempt(open).unwrap().remove(0);
    assert_eq!((snapshot.cluster(), snapshot.capacity()), (Some(CLUSTER), Some(32 << 20)));
}

#[test]
fn backups_within_one_second_keep_their_order() {
    let mut bench = Bench::new(0);
    bench.task.keep = 9;
    let (second, mut ids, mut times) = (bench.now + SignedDuration::from_mins(1), Vec::new(), Vec::new());
    for tenths in [1, 2, 3] {
        bench.now = second + SignedDuration::from_millis(100 * tenths) - SignedDuration::from_mins(1);
        bench.write("file", 100);
        let listed = bench.back_up_checked(&|| Ok(())).unwrap().backups;
        let new = listed.last().unwrap();
        assert_eq!(new.time, second);
        ids.push(new.id.clone());
        times.push(bench.now);
        assert_eq!(Vec::from_iter(listed.into_iter().skip(1).map(|it| it.id)), ids);
    }
    // Equal times would give the right order by chance.
    let saved = bench.attempt(|it| Restic::open_to_write(it, &bench.task.repository)?.snapshots()).unwrap();
    assert_eq!(Vec::from_iter(saved.iter().skip(1).map(|it| it.time)), times);
    // The restoring node's clock is a little behind.
    bench.now = second;
    assert!(bench.restore("claim") == bench.data());
}

#[test]
fn a_breaking_link_moves_no_byte_twice() {
    let mut bench = Bench::new(0);
    bench.write("file", 4 * MIB);
    bench.master.lock().breaks = 3;
    let id = bench.back_up().pop().unwrap();
    assert!(bench.take_pack_bytes() < 4 * MIB + MIB / 8);
    bench.master.lock().breaks = 3;
    assert!(bench.restore(&id) == bench.data());
    assert_eq!(bench.master.lock().breaks, 0);
    assert!(bench.take_pack_bytes() < 4 * MIB + MIB / 8);
}

#[test]
fn a_backup_that_has_failed_is_resumed() {
    let mut bench = Bench::new(0);
    bench.write("file", 12 * MIB);
    bench.master.lock().refuses = Some(("index/", 0));
    assert_eq!(bench.back_up_checked(&|| Ok(())).unwrap_err().to_string(), "refused");
    assert!(bench.take_pack_bytes() > 12 * MIB);
    bench.master.lock().refuses = None;
    let id = bench.back_up().pop().unwrap();
    assert!(bench.take_pack_bytes() < MIB);
    assert!(bench.restore(&id) == bench.data());
}

#[test]
fn a_snapshot_is_not_saved_if_its_source_turns_out_to_have_changed() {
    let mut bench = Bench::new(0);
    bench.write("file", 100);
    let master = bench.master.clone();
    let indexes = || master.lock().files.keys().filter(|name| name.starts_with("index/")).count();
    assert!(bench.back_up_checked(&|| if indexes() > 1 { Err(unmet("changed")) } else { Ok(()) }).is_err());
    assert_eq!(bench.names("snapshots/").len(), 1);
}

#[test]
fn a_lost_pack_is_uploaded_again_and_only_backups_that_still_lack_it_are_dropped() {
    let mut bench = Bench::new(0);
    bench.task.keep = 9;
    bench.write("file", MIB);
    let first = bench.back_up();
    let pack = bench.largest_pack();
    bench.master.lock().files.remove(&pack);
    let second = bench.back_up();
    assert_eq!(second[..2], first);
    assert!(bench.report.progress().damage.unwrap().contains("no further backup is lost"));
    assert!(bench.restore(&first[1]) == bench.data());

    let pack = bench.largest_pack();
    bench.master.lock().files.remove(&pack);
    assert!(bench.restore_as(&first[1], None).unwrap_err().contains("has lost its file"));
    bench.write("file", MIB);
    let third = bench.back_up();
    assert_eq!((third.len(), &third[0]), (2, &first[0]));
    assert!(bench.report.progress().damage.unwrap().contains("2 earlier backups are lost"));
    assert!(bench.restore("claim") == bench.data());
    assert_eq!((bench.back_up().len(), bench.report.progress().damage), (3, None));
}

#[test]
fn a_changed_bit_is_found_within_a_day_or_on_request() {
    let mut bench = Bench::new(0);
    bench.task.keep = 9;
    bench.write("file", MIB);
    let id = bench.back_up().pop().unwrap();
    for (hours, verify) in [(24, false), (0, true)] {
        let pack = bench.largest_pack();
        let mut content = bench.master.lock().files[&pack].to_vec();
        content[1000] ^= 1;
        bench.master.lock().files.insert(pack, content.into());
        (bench.now, bench.task.verify) = (bench.now + SignedDuration::from_hours(hours), verify);
        assert!(bench.back_up().contains(&id));
        assert!(bench.report.progress().damage.unwrap().contains("a file had changed"));
        assert!(bench.restore(&id) == bench.data());
    }
}

#[test]
fn a_changed_index_is_found_although_the_cache_has_a_good_copy() {
    let mut bench = Bench::new(0);
    bench.write("file", 100);
    let id = bench.back_up().pop().unwrap();
    for index in bench.names("index/") {
        let mut content = bench.master.lock().files[&index].to_vec();
        content[40] ^= 1;
        bench.master.lock().files.insert(index, content.into());
    }
    bench.task.verify = true;
    bench.back_up();
    assert!(bench.report.progress().damage.unwrap().contains("a file had changed"));
    fs::remove_dir_all(bench.path("restic-cache")).unwrap();
    assert!(bench.restore(&id) == bench.data());
}

#[test]
fn a_file_is_skipped_only_within_one_epoch() {
    let mut bench = Bench::new(0);
    bench.write("file", 100);
    // The fixture's backup stands for one of an earlier release.
    for (epoch, verify, skips) in [
        (Some("first"), false, false),
        (Some("first"), false, true),
        (Some("first"), true, false),
        (Some("second"), false, false),
        (None, false, false),
        (None, false, false),
    ] {
        (bench.epoch, bench.task.verify, bench.task.keep) = (epoch, verify, 9);
        let id = bench.back_up().pop().unwrap();
        let show = |it: ResticContext<'_>| {
            Restic::open_to_write(it, &bench.task.repository)?
                .run(&["cat", "--no-lock", "snapshot", &id])?
                .require_success()
        };
        assert_eq!(bench.attempt(show).unwrap().output.contains("\"parent\""), skips, "{epoch:?} {verify}");
    }
}

#[test]
fn a_restic_that_is_killed_has_found_no_damage() {
    let bench = Bench::new(0);
    let task = build!(RestoreTask { repository: bench.task.repository.clone() });
    // Only this bench's restic works in its directory.
    let kill = || {
        let is_own =
            |it: &fs::DirEntry| fs::read_link(it.path().join("cwd")).is_ok_and(|it| it == bench.directory.path());
        for process in fs::read_dir("/proc").unwrap().flatten().filter(is_own) {
            let pid = rustix::process::Pid::from_raw(process.file_name().to_str().unwrap().parse().unwrap());
            rustix::process::kill_process(pid.unwrap(), rustix::process::Signal::KILL).ok();
        }
        Ok(())
    };
    let restored = bench.attempt(|restic_context| {
        let parts = Parts { directory: bench.path("parts"), has_room: Box::new(|_| false) };
        let restic = Restic::open_to_read(restic_context, &task.repository, parts)?;
        let snapshot = choose(&restic, &task, bench.now)?;
        let _unanswered = bench.master.lock();
        restore(&restic, &snapshot, &bench.path("target"), &kill)
    });
    assert!(restored.unwrap_err().to_string().contains("SIGKILL"));
}

#[test]
fn a_backup_waits_for_an_exclusive_lock_and_ignores_a_reader() {
    let mut bench = Bench::new(0);
    bench.write("file", 100);
    bench.leave_lock(&["check"]);
    bench.master.lock().keeps_locks = true;
    let (report, master) = (bench.report.clone(), bench.master.clone());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let is_waiting =
                || Some(()).filter(|()| report.progress().activity.contains("lock")).ok_or("it does not wait");
            testing::eventually_blocking(std::time::Duration::from_secs(120), is_waiting);
            master.lock().keeps_locks = false;
        });
        bench.attempt(|it| Writer::prepare(it, &bench.task, bench.now).map(drop)).unwrap();
    });
    assert_eq!(bench.names("locks/").len(), 0);

    bench.leave_lock(&["snapshots"]);
    bench.master.lock().keeps_locks = true;
    bench.task.keep = 1;
    assert_eq!((bench.back_up().len(), bench.names("snapshots/").len()), (1, 1));
}

#[test]
fn a_backup_removes_the_locks_that_its_node_has_left_and_no_others() {
    let mut bench = Bench::new(0);
    bench.task.keep = 9;
    bench.write("file", 100);
    bench.leave_lock(&["snapshots"]);
    let others = bench.names("locks/");
    bench.leave_own_lock(&["snapshots"]);
    assert_eq!(bench.names("locks/").len(), 2);
    bench.back_up();
    assert_eq!(bench.names("locks/"), others);
}

#[test]
fn a_backup_succeeds_if_its_locks_cannot_be_recorded() {
    let mut bench = Bench::new(0);
    bench.write("file", 100);
    fs::write(bench.path("repositories"), "").unwrap();
    let id = bench.back_up().pop().unwrap();
    assert!(bench.restore(&id) == bench.data());
}

#[test]
fn a_released_snapshot_names_its_cluster_namespace_and_capacity() {
    for release in Release::WITH_FORMATS_TO_20 {
        let [snapshot]: [kontiki_api::snapshot::Snapshot; 1] =
            serde_json::from_value(release.json("snapshots.json")).unwrap();
        assert!(snapshot.is_good() && snapshot.cluster().is_some() && snapshot.namespace_uid().is_some());
        assert_eq!(snapshot.capacity(), Some(1 << 30));
    }
}
