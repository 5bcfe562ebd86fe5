//! One attempt at a task: its turn among those of other namespaces, and the progress that it reports.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kontiki_api::activity::Activity;
use kontiki_api::node_storage::Progress;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::volumes::{VolumeError, unmet};

/// So many attempts of one kind work at a time, and so many more that have worked for [`LONG`].
const TURNS: usize = 2;
const LONG: Duration = Duration::from_secs(120);

/// The turns for one kind of task. They are given in the order of the requests.
#[derive(Clone)]
pub(super) struct Turns {
    first: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

impl Default for Turns {
    fn default() -> Self {
        Self { first: Arc::new(Semaphore::new(TURNS)), long: Arc::new(Semaphore::new(TURNS)) }
    }
}

/// What the attempts at a task have to report. The runner reads it while they write.
#[derive(Clone, Default)]
pub(super) struct Report(Arc<Mutex<Reported>>);

#[derive(Default)]
struct Reported {
    progress: Progress,
    /// What holds the activity up.
    obstacle: Option<String>,
    worked: Duration,
    working_since: Option<Instant>,
}

impl Report {
    /// Continues the report of an earlier agent.
    pub(super) fn of(progress: Progress) -> Self {
        let worked = Duration::from_secs(progress.seconds);
        Self(Arc::new(Mutex::new(Reported { progress, worked, ..Reported::default() })))
    }

    pub(super) fn set_activity(&self, activity: &str) {
        activity.clone_into(&mut self.0.lock().progress.activity);
    }

    pub(super) fn set_obstacle(&self, obstacle: Option<Activity<'_>>) {
        self.0.lock().obstacle = obstacle.map(|obstacle| obstacle.to_string());
    }

    /// This outlasts the attempt, since a later one finds the repository repaired.
    pub(super) fn set_damage(&self, damage: String) {
        self.0.lock().progress.damage = Some(damage);
    }

    pub(super) fn add_transferred(&self, bytes: usize) {
        self.0.lock().progress.transferred_bytes += bytes as u64;
    }

    fn set_working(&self, is_working: bool) {
        let mut reported = self.0.lock();
        let since = std::mem::replace(&mut reported.working_since, is_working.then(Instant::now));
        reported.worked += since.map_or(Duration::ZERO, |since| since.elapsed());
    }

    pub(super) fn progress(&self) -> Progress {
        let reported = self.0.lock();
        let mut progress = reported.progress.clone();
        let current = reported.working_since.map_or(Duration::ZERO, |since| since.elapsed());
        progress.seconds = (reported.worked + current).as_secs();
        if let Some(obstacle) = &reported.obstacle {
            progress.activity.clone_from(obstacle);
        }
        progress
    }
}

/// Its methods block.
pub(super) struct Attempt {
    pub(super) tokio: Handle,
    pub(super) report: Report,
    pub(super) withdrawn: CancellationToken,
    turns: Turns,
    turn: RefCell<Option<OwnedSemaphorePermit>>,
    /// When it has got its turn, unless that is a long one.
    since: Cell<Option<Instant>>,
}

impl Attempt {
    /// It has no turn yet.
    pub(super) fn new(turns: Turns, report: Report, withdrawn: CancellationToken) -> Self {
        let mut reported = report.0.lock();
        (reported.progress.transferred_bytes, reported.worked) = (0, Duration::ZERO);
        drop(reported);
        Self { tokio: Handle::current(), report, withdrawn, turns, turn: RefCell::default(), since: Cell::default() }
    }

    /// Runs a future, unless the task is withdrawn first.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> Result<T, VolumeError> {
        self.tokio.block_on(self.withdrawn.run_until_cancelled(future)).ok_or_else(withdrawn)
    }

    /// Fails once the task is withdrawn. It also makes room for short tasks, so it must be called often.
    pub(super) fn check(&self) -> Result<(), VolumeError> {
        if self.since.get().is_some_and(|since| since.elapsed() > LONG)
            && let Ok(long) = self.turns.long.clone().try_acquire_owned()
        {
            self.turn.replace(Some(long));
            self.since.set(None);
        }
        if self.withdrawn.is_cancelled() { Err(withdrawn()) } else { Ok(()) }
    }

    /// Waits for a turn, unless it has one.
    pub(super) fn take_turn(&self) -> Result<(), VolumeError> {
        if self.turn.borrow().is_none() {
            self.report.set_obstacle(Some(Activity::Queued("other namespaces")));
            self.turn.replace(self.block_on(self.turns.first.clone().acquire_owned())?.ok());
            self.since.set(Some(Instant::now()));
            self.report.set_obstacle(None);
            self.report.set_working(true);
        }
        Ok(())
    }

    /// Lets another namespace work while this attempt waits for something.
    pub(super) fn give_way(&self) {
        self.turn.take();
        self.since.set(None);
        self.report.set_working(false);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.give_way();
        self.report.set_activity("");
        self.report.set_obstacle(None);
    }
}

fn withdrawn() -> VolumeError {
    unmet("the task was withdrawn")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_that_waits_or_takes_long_leaves_its_turn_to_others() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _entered = runtime.enter();
        let turns = Turns::default();
        let new = || Attempt::new(turns.clone(), Report::default(), CancellationToken::new());
        let (waiting, long, third) = (new(), new(), new());
        waiting.take_turn().unwrap();
        long.take_turn().unwrap();
        third.withdrawn.cancel();
        assert!(third.take_turn().is_err());
        assert_eq!(turns.first.available_permits(), 0);
        waiting.give_way();
        assert_eq!(turns.first.available_permits(), 1);
        long.since.set(Instant::now().checked_sub(2 * LONG));
        long.check().unwrap();
        assert_eq!((turns.first.available_permits(), turns.long.available_permits()), (2, 1));
    }
}
