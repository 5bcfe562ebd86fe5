//! Carries out the [tasks](kontiki_api::node_storage) that the controllers give this node, each on a thread of its own.
//!
//! A task writes only in its work directory, whose result gets its name in the pool when it is complete. So one that fails, is
//! withdrawn or dies with the agent leaves nothing.

mod backup;
mod copy;
mod hooks;
mod pause;
mod relay;
mod restic;
mod shared;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kontiki_api::local_storage::{Form, is_handle};
use kontiki_api::node_storage::{NodeStorageStatus, Outcome, Task};
use node_agent_host::{files::remove_all, mount_point};
use node_agent_runtime::runtime::Runtime;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(super) use self::shared::engines;
use super::plugins::local::pool::{Pool, Volume};
use super::plugins::{on_thread, unmet};
use super::{VolumeError, VolumeManager};
use crate::config::Config;
use crate::pod::table::PodTable;

/// Of these, one is a backup at most.
const RUNNING_MAX: usize = 4;
/// The report has at most this many errors, and no task begins while it has this many successes.
const OUTCOMES_MAX: usize = 48;
const MESSAGE_CHARS_MAX: usize = 600;
/// The pause after a failure doubles from the first to the second.
const RETRY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// After a failed attempt that has paused pods, the next waits this many times as long as that pause, up to an hour.
const RETRY_FACTOR: u32 = 10;
const RETRY_MAX: Duration = Duration::from_secs(3600);

/// What tasks use of this node.
pub(super) struct Node {
    pub(super) config: Arc<Config>,
    pub(super) manager: Arc<VolumeManager>,
    pub(super) runtime: Runtime,
    pub(super) table: PodTable,
}

/// One attempt at a task. Its methods block.
struct Work {
    node: Arc<Node>,
    pool: Pool,
    withdrawn: CancellationToken,
    tokio: Handle,
    /// How long it has paused pods.
    paused: Cell<Duration>,
}

impl Work {
    fn run(&self, task: &Task) -> Result<Outcome, VolumeError> {
        match task {
            Task::Copy(task) => copy::run(self, &task.from, &task.to, task.pause_seconds).map(|()| Outcome::default()),
            Task::Backup(task) => backup::save(self, task),
            Task::Restore(task) => backup::restore(self, &task.repository, &task.version, &task.to),
            Task::Provide(task) => shared::provide(self, &task.directory, task.bytes, task.creates),
            Task::Remove(directory) => shared::remove(self, directory),
            _ => Err(unmet("this agent does not know the task: upgrade it")),
        }
    }

    fn check(&self) -> Result<(), VolumeError> {
        if self.withdrawn.is_cancelled() { Err(unmet("the task was withdrawn")) } else { Ok(()) }
    }

    fn volume(&self, handle: &str, form: Form) -> Result<Volume, VolumeError> {
        let volume = Volume { pool: self.pool.clone(), handle: handle.to_owned(), form };
        is_handle(handle).then_some(volume).ok_or_else(|| unmet(format!("the volume handle {handle:?} is not valid")))
    }

    /// An empty directory on the pool's disk, for work on this volume.
    fn directory(&self, volume: &Volume) -> Result<WorkDirectory, VolumeError> {
        let path = self.pool.file(&volume.handle, "work");
        std::fs::create_dir(&path).map_err(VolumeError::io(&path))?;
        Ok(WorkDirectory(path))
    }
}

/// It is removed with its mounts when it is dropped.
struct WorkDirectory(PathBuf);

impl WorkDirectory {
    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for WorkDirectory {
    fn drop(&mut self) {
        if let Err(error) = mount_point::unmount_below(&self.0).and_then(|()| remove_all(&self.0)) {
            tracing::warn!(%error, path = %self.0.display(), "cannot remove the directory of a storage task");
        }
    }
}

struct Entry {
    task: Task,
    outcome: Option<Outcome>,
    /// When the next attempt may begin; `None` while one runs, and after a success.
    due: Option<Instant>,
    pause: Duration,
    withdrawn: CancellationToken,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.withdrawn.cancel();
    }
}

/// The tasks of this node.
pub(super) struct Runner {
    node: Arc<Node>,
    entries: BTreeMap<String, Entry>,
    /// The keys and tasks of the attempts that run, also of withdrawn ones.
    running: BTreeMap<String, Task>,
    attempts: JoinSet<(String, Duration, Outcome)>,
}

impl Runner {
    /// Removes what the tasks of an earlier agent have left.
    pub(super) async fn new(node: Node) -> Self {
        let (pool, mounts) = (Pool::of(&node.config.dir), shared::mounts_dir(&node.config));
        let clean = move || {
            pool.files("work").into_iter().for_each(|(_, path)| drop(WorkDirectory(path)));
            mount_point::unmount_below(&mounts).map_err(VolumeError::io(&mounts))
        };
        on_thread(clean).await.ok();
        Self { node: Arc::new(node), entries: BTreeMap::new(), running: BTreeMap::new(), attempts: JoinSet::new() }
    }

    /// Makes these the node's tasks, and starts what is due. `sent` is the last report, perhaps of an earlier agent.
    pub(super) fn follow(&mut self, tasks: BTreeMap<String, Task>, sent: Option<&NodeStorageStatus>) {
        self.entries.retain(|key, _| tasks.contains_key(key));
        for (key, task) in tasks {
            let outcome = sent.and_then(|sent| sent.outcomes.get(&key)).filter(|it| it.error.is_none()).cloned();
            let (due, withdrawn) = (outcome.is_none().then(Instant::now), CancellationToken::new());
            self.entries.entry(key).or_insert(Entry { task, outcome, due, pause: RETRY.0, withdrawn });
        }
        self.start_due();
    }

    fn start_due(&mut self) {
        let has_succeeded = |entry: &&Entry| entry.outcome.as_ref().is_some_and(|outcome| outcome.error.is_none());
        if self.entries.values().filter(has_succeeded).count() >= OUTCOMES_MAX {
            return;
        }
        let mut due =
            Vec::from_iter(self.entries.iter_mut().filter(|(_, it)| it.due.is_some_and(|at| at <= Instant::now())));
        due.sort_by_key(|(_, entry)| entry.due);
        for (key, entry) in due {
            let conflicts = |other: &Task| subject(other) == subject(&entry.task);
            if self.running.len() >= RUNNING_MAX || self.running.values().any(conflicts) {
                continue;
            }
            entry.due = None;
            self.running.insert(key.clone(), entry.task.clone());
            let (node, withdrawn) = (self.node.clone(), entry.withdrawn.clone());
            let work = Work {
                pool: Pool::of(&node.config.dir),
                node,
                withdrawn,
                tokio: Handle::current(),
                paused: Cell::default(),
            };
            let (key, task) = (key.clone(), entry.task.clone());
            self.attempts.spawn(async move {
                let ended = on_thread(move || Ok((work.run(&task), work.paused.get()))).await;
                let (outcome, paused) = ended.unwrap_or_else(|error| (Err(error), Duration::ZERO));
                let failed = |error: VolumeError| Outcome { error: Some(error.to_string()), ..Outcome::default() };
                (key, paused, outcome.unwrap_or_else(failed))
            });
        }
    }

    /// Returns when an attempt has ended, or the next is due.
    pub(super) async fn attempt_ended(&mut self) {
        let next = self.entries.values().filter_map(|entry| entry.due).filter(|due| *due > Instant::now()).min();
        let (key, paused, mut outcome) = tokio::select! {
            Some(Ok(ended)) = self.attempts.join_next() => ended,
            () = tokio::time::sleep_until(next.unwrap_or_else(|| Instant::now() + RETRY_MAX)) => return,
        };
        self.running.remove(&key);
        // A task that was withdrawn and given again has its own turn.
        let Some(entry) = self.entries.get_mut(&key).filter(|entry| entry.due.is_none()) else { return };
        for text in outcome.error.iter_mut().chain(&mut outcome.warning) {
            tracing::warn!(task = key, problem = text, "a storage task has a problem");
            *text = text.chars().take(MESSAGE_CHARS_MAX).collect();
        }
        if outcome.error.is_some() {
            entry.due = Some(Instant::now() + entry.pause.max((paused * RETRY_FACTOR).min(RETRY_MAX)));
            entry.pause = (entry.pause * 2).min(RETRY.1);
        }
        entry.outcome = Some(outcome);
    }

    pub(super) fn outcomes(&self) -> BTreeMap<String, Outcome> {
        let all = self.entries.iter().filter_map(|(key, entry)| Some((key.clone(), entry.outcome.clone()?)));
        let (errors, successes): (Vec<_>, Vec<_>) = all.partition(|(_, outcome)| outcome.error.is_some());
        errors.into_iter().take(OUTCOMES_MAX).chain(successes).collect()
    }
}

/// Tasks with the same subject take turns. All backups have the same.
fn subject(task: &Task) -> &str {
    match task {
        Task::Copy(task) => &task.to.handle,
        Task::Restore(task) => &task.to.handle,
        other => other.directory().map_or("", |directory| &directory.handle),
    }
}
