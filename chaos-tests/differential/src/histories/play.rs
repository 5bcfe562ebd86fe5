//! Leads the histories on one control plane from step to step, and decides when each has settled.
//!
//! A history has settled if it has not changed between two calm moments of the whole control plane that are far enough
//! apart for its timers. Kubernetes' state is then the expected one, and Kontiki gets some more time to reach it.

use std::{
    cmp::Reverse,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{
    control_plane::ControlPlane,
    difference::{self, Failure, Verdict},
    history::{Action, History},
    stage::{Stage, Task},
    state::State,
};
use crate::{
    error::Result,
    server::{Pace, Server, pause},
};

/// The number of steps that begin between two calm moments. It keeps these moments a few seconds apart.
const STEPS_AT_ONCE: usize = 120;

/// The pause before each look for a calm moment, which costs as much as a few dozen writes.
const PULSE: Duration = Duration::from_millis(400);

/// Kubernetes' Job controller batches changes for a second, and retries after another.
const PEER_SILENCE: Duration = Duration::from_millis(2500);
/// Kontiki's state is compared after a silence in this range, since a wrong one is compared again.
const JUDGED_SILENCE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(4));
/// How long a wrong state may take to become right, besides the step's timer.
const PATIENCE: Duration = Duration::from_secs(15);
/// Kontiki retries a refused write within this time.
const RETRY: Duration = Duration::from_secs(60);
/// Kubernetes' back-off after refusals grows to minutes, so it is nudged instead, at most so often in a step.
const NUDGES_MAX: usize = 4;

/// One history on both sides.
pub(super) struct Match {
    pub(super) history: History,
    /// Kubernetes' state after each step that it has finished.
    pub(super) expected: Mutex<Vec<State>>,
    pub(super) verdict: Mutex<Verdict>,
}

impl Match {
    pub(super) fn new(history: History) -> Self {
        Self::recorded(history, Vec::new())
    }

    pub(super) fn recorded(history: History, states: Vec<State>) -> Self {
        Self { history, expected: Mutex::new(states), verdict: Mutex::default() }
    }

    pub(super) fn failure(&self) -> Option<Failure> {
        self.verdict.lock().failure.clone()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Kubernetes, whose states are expected.
    Peer,
    Judged,
}

enum Progress {
    /// The step with this index can begin.
    Ready(usize),
    Settling(Settling),
    Done,
}

#[derive(Default)]
struct Settling {
    step: usize,
    /// The number of writes at the last calm moment.
    writes: usize,
    /// The first calm moment after the last write.
    silent_since: Option<Instant>,
    /// Whether the state has been nudged or compared since then.
    is_examined: bool,
    nudges: usize,
    /// When a wrong state becomes a failure.
    deadline: Option<Instant>,
}

pub(super) struct Director<'a> {
    pub(super) role: Role,
    pub(super) pace: Pace,
    /// Whether another side has ended with an error.
    pub(super) has_failed: &'a AtomicBool,
}

impl Director<'_> {
    pub(super) fn play(&self, plane: ControlPlane, matches: &[&Match]) -> Result<()> {
        // Those that wait longest go first.
        let mut matches = Vec::from_iter(matches.iter().copied().filter(|it| !it.history.steps.is_empty()));
        matches.sort_by_key(|it| Reverse(it.history.timers() + retry_time(&it.history)));

        Stage::run(plane, matches.iter().map(|it| &it.history).collect(), |stage, plane| {
            let mut progress = Vec::from_iter(matches.iter().map(|_| Progress::Ready(0)));
            while !self.has_failed.load(SeqCst) && progress.iter().any(|it| !matches!(it, Progress::Done)) {
                if begin_steps(stage, &matches, &mut progress) {
                    plane.change_leader()?;
                }

                pause(PULSE);
                let is_due = |(index, it): (usize, &Progress)| matches!(it, Progress::Settling(settling) if self.is_due(stage, index, matches[index], settling));
                if !progress.iter().enumerate().any(is_due) {
                    continue;
                }

                let moment = stage.wait_for_calm(plane)?;
                for (index, progress) in progress.iter_mut().enumerate() {
                    if let Progress::Settling(settling) = progress
                        && settling.is_silent(stage, index, moment)
                        && self.can_examine(matches[index], settling, moment)
                        && let Some(next) = self.examine(stage, &mut plane.api, index, matches[index], settling)?
                    {
                        *progress = next;
                    }
                }
            }
            Ok(())
        })
    }

    /// Whether a calm moment would tell anything new about this history.
    fn is_due(&self, stage: &Stage, index: usize, played: &Match, settling: &Settling) -> bool {
        settling.silent_since.is_none()
            || settling.writes != stage.mirrors[index].lock().writes
            || self.can_examine(played, settling, Instant::now())
    }

    fn can_examine(&self, played: &Match, settling: &Settling, moment: Instant) -> bool {
        let timer = played.history.timer(settling.step);
        let margin = if self.pace == Pace::Patient { PEER_SILENCE } else { Duration::ZERO };
        let has_been_silent = |time| settling.silent_since.is_some_and(|since| moment >= since + time + margin);

        match self.role {
            Role::Peer if settling.is_examined => has_been_silent(PEER_SILENCE),
            Role::Peer => has_been_silent(PEER_SILENCE + timer) || played.verdict.lock().is_final,
            Role::Judged if settling.is_examined => settling.deadline.is_some_and(|deadline| moment >= deadline),
            Role::Judged => {
                played.expected.lock().len() > settling.step
                    && has_been_silent(timer.clamp(JUDGED_SILENCE.0, JUDGED_SILENCE.1))
            }
        }
    }

    /// Returns how the history goes on, unless it needs more time.
    fn examine(
        &self,
        stage: &Stage,
        api: &mut Server,
        index: usize,
        played: &Match,
        settling: &mut Settling,
    ) -> Result<Option<Progress>> {
        let state = State::read(&stage.mirrors[index], api)?;
        let ends = match self.role {
            Role::Peer => record(stage, index, played, settling, state),
            Role::Judged => judge(played, settling, &state),
        };
        settling.is_examined = true;

        Ok(ends.map(|ends| {
            if ends && !std::mem::replace(&mut stage.mirrors[index].lock().is_stopped, true) {
                stage.assign(index, Task::Stop);
            }
            let next = settling.step + 1;
            if ends || next == played.history.steps.len() { Progress::Done } else { Progress::Ready(next) }
        }))
    }
}

impl Settling {
    /// Notes a calm moment, and returns whether nothing has been written since the previous one.
    fn is_silent(&mut self, stage: &Stage, index: usize, moment: Instant) -> bool {
        let writes = stage.mirrors[index].lock().writes;
        if writes != self.writes {
            self.writes = writes;
            self.silent_since = None;
            self.is_examined = false;
        }
        *self.silent_since.get_or_insert(moment) < moment
    }
}

fn retry_time(history: &History) -> Duration {
    if history.has_guards() { RETRY } else { Duration::ZERO }
}

/// Returns whether one of the steps asks for a change of leader.
fn begin_steps(stage: &Stage, matches: &[&Match], progress: &mut [Progress]) -> bool {
    let ready = progress.iter_mut().enumerate().filter_map(|(index, progress)| match *progress {
        Progress::Ready(step) => Some((index, step, progress)),
        _ => None,
    });

    let mut changes_leader = false;
    for (index, step, progress) in ready.take(STEPS_AT_ONCE) {
        let mut mirror = stage.mirrors[index].lock();
        mirror.writes = 0;
        mirror.excused_writes = 0;
        mirror.responses.clear();

        stage.assign(index, Task::Step(step));
        changes_leader |= matches[index].history.steps[step].contains(&Action::ChangeLeader);
        *progress = Progress::Settling(Settling { step, ..Settling::default() });
    }
    changes_leader
}

/// Takes Kubernetes' state as the expected one, unless it needs a nudge first. Returns whether the history ends early.
fn record(stage: &Stage, index: usize, played: &Match, settling: &mut Settling, state: State) -> Option<bool> {
    let ends = state.is_restless || played.verdict.lock().is_final;
    // Nor does a budget's controller notice that a workload was scaled, or a DaemonSet's a NoSchedule taint.
    let history = &played.history;
    let misses_changes =
        history.creates("PodDisruptionBudget") || (history.creates("DaemonSet") && history.creates("Node"));
    let may_retry = (history.has_guards() || misses_changes) && settling.step > 0;
    if may_retry && !ends && !settling.is_examined && settling.nudges < NUDGES_MAX {
        settling.nudges += 1;
        settling.silent_since = None;
        stage.assign(index, Task::Nudge);
        return None;
    }
    played.expected.lock().push(state);
    Some(ends)
}

/// Adds Kontiki's state to the verdict, unless it may still become right. Returns whether the history ends early.
fn judge(played: &Match, settling: &mut Settling, state: &State) -> Option<bool> {
    let history = played.history.up_to(settling.step);
    let theirs = played.expected.lock()[settling.step].clone();
    let differences = difference::between(&history, state, &theirs);

    let retry = retry_time(&history);
    let deadline = *settling.deadline.get_or_insert(Instant::now() + PATIENCE + history.timer(settling.step) + retry);
    if differences.may_pass() && Instant::now() < deadline {
        return None;
    }

    let mut verdict = played.verdict.lock();
    verdict.add(history, differences);
    Some(verdict.is_final)
}
