//! Decides when each task of this node is attempted, and collects the outcomes.
//!
//! A namespace has one attempt of each kind at a time, and the attempts of different namespaces take [`Turns`]. So no number of
//! requests in one namespace holds up another.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::back_off::BackOff;
use apimachinery::collect::CollectMap as _;
use kontiki_api::activity::Activity;
use kontiki_api::node_storage::{NodeStorageStatus, Outcome, Progress, Task};
use linux::{files::remove_all, mount_point};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::attempt::{Attempt, Report, Turns};
use super::restore::PARTS;
use super::{Inputs, Work, WorkDirectory, shared};
use crate::volumes::plugins::local::pool::Pool;
use crate::volumes::plugins::on_thread;
use crate::volumes::{AtPath as _, VolumeError, unmet};

/// Each attempt has a thread, also while it waits for its turn. This many of each kind have one.
const BEGUN_MAX: usize = 32;
/// The report has at most this many errors, and no task begins while it has this many successes.
const OUTCOMES_MAX: usize = 48;
const MESSAGE_CHARS_MAX: usize = 600;
const RETRY: BackOff = BackOff::millis(5000, 600_000);
/// After a failed attempt that has paused pods, the next waits this many times as long as that pause, up to an hour.
const RETRY_FACTOR: u32 = 10;
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// The progress of a running attempt is reported again after this time.
const PROGRESS_PERIOD: Duration = Duration::from_secs(9);

struct Entry {
    task: Task,
    outcome: Option<Outcome>,
    /// When the next attempt may begin; `None` while one runs, and after a success.
    due: Option<Instant>,
    pause: Duration,
    withdrawn: CancellationToken,
    report: Report,
    /// The progress as it was last reported, and when that was.
    reported: (Progress, Instant),
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.withdrawn.cancel();
    }
}

/// The tasks of this node.
pub(in crate::volumes) struct Runner {
    node: Arc<Inputs>,
    entries: BTreeMap<String, Entry>,
    /// The keys and tasks of the attempts that run, also of withdrawn ones.
    running: BTreeMap<String, Task>,
    attempts: JoinSet<(String, Duration, Outcome)>,
    turns: HashMap<Discriminant<Task>, Turns>,
    /// The volumes whose downloaded parts were wanted at the last sweep.
    swept_for: Option<BTreeSet<String>>,
}

impl Runner {
    /// Removes what the tasks of an earlier agent have left.
    pub(in crate::volumes) async fn new(node: Arc<Inputs>) -> Self {
        let (pool, mounts) = (Pool::of(&node.config.dir), shared::mounts_dir(&node.config));
        let clean = move || {
            pool.files("work").into_iter().for_each(|(_, path)| drop(WorkDirectory(path)));
            mount_point::unmount_below(&mounts).at_path(&mounts)
        };
        on_thread(clean).await.ok();
        let (entries, running, attempts, turns) = Default::default();
        Self { node, entries, running, attempts, turns, swept_for: None }
    }

    /// Makes these the node's tasks, and starts what is due. `sent` is the last report, perhaps of an earlier agent.
    pub(in crate::volumes) fn follow(&mut self, tasks: BTreeMap<String, Task>, sent: Option<&NodeStorageStatus>) {
        self.entries.retain(|key, _| tasks.contains_key(key));
        for (key, task) in tasks {
            let outcome = sent.and_then(|sent| sent.outcomes.get(&key)).filter(|it| it.error.is_none()).cloned();
            let progress = sent.and_then(|sent| sent.progress.get(&key)).cloned().unwrap_or_default();
            self.entries.entry(key).or_insert_with(|| Entry {
                task,
                due: outcome.is_none().then(Instant::now),
                outcome,
                pause: RETRY.first,
                withdrawn: CancellationToken::new(),
                report: Report::of(progress.clone()),
                reported: (progress, Instant::now()),
            });
        }
        self.sweep_parts();
        self.start_due();
    }

    /// Removes the downloads of restores that were withdrawn.
    fn sweep_parts(&mut self) {
        let tasks = self.entries.values().map(|entry| &entry.task).chain(self.running.values());
        let restores = tasks.filter(|task| matches!(task, Task::Restore(_) | Task::Rehearse(_)));
        let wanted = BTreeSet::from_iter(restores.map(|task| subject(task).to_owned()));
        if self.swept_for.replace(wanted.clone()).is_none_or(|before| !before.is_subset(&wanted)) {
            let pool = Pool::of(&self.node.config.dir);
            tokio::task::spawn_blocking(move || {
                let unwanted = pool.files(PARTS).into_iter().filter(|(handle, _)| !wanted.contains(handle));
                unwanted.for_each(|(_, path)| drop(remove_all(&path)));
            });
        }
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
            if !may_begin(&entry.task, self.running.values()) {
                entry.report.set_activity(&Activity::Queued("other tasks").to_string());
                continue;
            }
            entry.due = None;
            entry.report.set_activity("");
            self.running.insert(key.clone(), entry.task.clone());
            let turns = self.turns.entry(discriminant(&entry.task)).or_default().clone();
            let work = Work {
                pool: Pool::of(&self.node.config.dir).wrapping(entry.task.may_wrap()),
                node: self.node.clone(),
                attempt: Attempt::new(turns, entry.report.clone(), entry.withdrawn.child_token()),
                tokio: Handle::current(),
                paused: Cell::default(),
            };
            let (key, task, stop) = (key.clone(), entry.task.clone(), work.attempt.withdrawn.clone());
            let can_wait =
                matches!(task, Task::Backup(_) | Task::Rehearse(_)) && !work.pool.has_own_disk().unwrap_or(false);
            let wanted = can_wait.then(|| self.node.table.room_wanted.subscribe());
            self.attempts.spawn(async move {
                let attempt = on_thread(move || Ok((work.run(&task), work.paused.get())));
                let ended = giving_way(attempt, wanted, &stop).await;
                let (outcome, paused) = ended.unwrap_or_else(|error| (Err(error), Duration::ZERO));
                let failed = |error: VolumeError| Outcome {
                    error: Some(error.to_string()),
                    reason: error.reason().map(str::to_owned),
                    ..Outcome::default()
                };
                (key, paused, outcome.unwrap_or_else(failed))
            });
        }
    }

    /// Returns when an attempt has ended, or the next is due.
    pub(in crate::volumes) async fn attempt_ended(&mut self) {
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
            entry.pause = RETRY.next(entry.pause);
        }
        (entry.outcome, entry.reported) = (Some(outcome), (entry.report.progress(), Instant::now()));
    }

    pub(in crate::volumes) fn outcomes(&self) -> BTreeMap<String, Outcome> {
        let all = self.entries.iter().filter_map(|(key, entry)| Some((key.clone(), entry.outcome.clone()?)));
        let (errors, successes): (Vec<_>, Vec<_>) = all.partition(|(_, outcome)| outcome.error.is_some());
        errors.into_iter().take(OUTCOMES_MAX).chain(successes).collect_map()
    }

    /// A change of the status wakes the reporter, so this must not change with every call.
    pub(in crate::volumes) fn progress(&mut self) -> BTreeMap<String, Progress> {
        for entry in self.entries.values_mut().filter(|entry| entry.reported.1.elapsed() >= PROGRESS_PERIOD) {
            entry.reported = (entry.report.progress(), Instant::now());
        }
        let mut all = Vec::from_iter(self.entries.iter().filter(|(_, entry)| entry.reported.0 != Progress::default()));
        all.sort_by_key(|(_, entry)| entry.due.is_some());
        all.into_iter().take(4 * OUTCOMES_MAX).map(|(key, entry)| (key.clone(), entry.reported.0.clone())).collect_map()
    }
}

/// Stops an attempt when its room is wanted, and keeps the receiver until it has cleaned up.
async fn giving_way<T>(
    attempt: impl Future<Output = Result<T, VolumeError>>,
    mut wanted: Option<watch::Receiver<()>>,
    stop: &CancellationToken,
) -> Result<T, VolumeError> {
    tokio::pin!(attempt);
    tokio::select! {
        ended = &mut attempt => return ended,
        Some(()) = async { wanted.as_mut()?.changed().await.ok() } => stop.cancel(),
    }
    attempt.await.and(Err(unmet("it was stopped so that no pod is evicted: free some disk space on the node")))
}

fn may_begin<'a>(task: &Task, running: impl Iterator<Item = &'a Task> + Clone) -> bool {
    let mut alike = running.clone().filter(|other| discriminant(*other) == discriminant(task));
    let is_shared = task.directory().is_some();
    alike.clone().count() < BEGUN_MAX
        && (is_shared || !alike.any(|other| other.namespace() == task.namespace()))
        && running.into_iter().all(|other| subject(other) != subject(task))
}

/// The volume in whose work directory, or the shared directory on which, it works.
fn subject(task: &Task) -> &str {
    match task {
        Task::Copy(task) => &task.to.handle,
        Task::Restore(task) | Task::Rehearse(task) => &task.to.handle,
        Task::Backup(task) => &task.handle,
        other => other.directory().map_or("", |directory| &directory.handle),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::build;
    use kontiki_api::node_storage::{BackupTask, NewVolume, RestoreTask};
    use kontiki_api::repository::Repository;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_eviction_can_wait_until_a_backup_has_given_its_room_up() {
        let (room_wanted, stop) = (watch::Sender::new(()), CancellationToken::new());
        let backup = async {
            stop.cancelled().await;
            assert!(!room_wanted.is_closed());
            Ok(())
        };
        let attempt = giving_way(backup, Some(room_wanted.subscribe()), &stop);
        room_wanted.send(()).unwrap();
        let error = tokio::time::timeout(RETRY_MAX, attempt).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("no pod is evicted") && room_wanted.is_closed());
    }

    #[test]
    fn only_its_own_namespace_and_volume_keep_a_backup_from_beginning() {
        let backup = |namespace: &str, handle: &str| {
            let repository = Repository { namespace: namespace.to_owned(), claim: handle.to_owned() };
            Task::Backup(build!(BackupTask { repository, handle: handle.to_owned() }))
        };
        let restore = |number: usize| {
            let to =
                NewVolume { handle: format!("new-{number}"), claim: format!("n{number}/c"), ..NewVolume::default() };
            Task::Restore(build!(RestoreTask { to }))
        };
        let running = Vec::from_iter((0..BEGUN_MAX).map(restore).chain([backup("a", "one")]));
        assert!(may_begin(&backup("b", "two"), running.iter()) && may_begin(&backup("n0", "two"), running.iter()));
        assert!(!may_begin(&backup("a", "two"), running.iter()) && !may_begin(&backup("b", "one"), running.iter()));
        assert!(!may_begin(&restore(BEGUN_MAX), running.iter()));
    }
}
