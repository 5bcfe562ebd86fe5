//! Decides when a volume is backed up, has its node do that, and records the outcome on the volume.
//!
//! A backup is due when a VolumeBackup or the claim's annotation asks for one, or when the interval has passed. The node keeps an
//! outcome for as long as its task is wanted, so every step can be repeated by another leader. A VolumeBackup gets its ID only after
//! the volume's record lists that ID; [`super::backup_objects`] relies on that order.
//!
//! A node repeats a failed task until it is withdrawn. A failed default backup is withdrawn at once and given again later, since
//! it may fail for good, and would keep its place among the namespace's tasks and pause the pods again and again.

use std::time::Duration;

use apimachinery::view;
use jiff::Timestamp;
use kontiki_api::build;
use kontiki_api::condition::Status;
use kontiki_api::node_storage::{BackupTask, Outcome, Task};
use kontiki_api::reason::{BACKUP_FAILED, BACKUP_FAILURES, BACKUP_LATE, PAUSE_EXCEEDED};
use kontiki_api::repository::{LISTED_MAX, Repository, STATE, State};
use kontiki_api::volume_backup::annotation::{DAMAGE, EVERY, REQUEST};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::backup_damage::{SUSPICION, Suspicion};
use super::backup_objects::{FAILED_EVENT, next_requests, set_ready, set_saved};
use super::backup_progress::{Progress, Schedule, age};
use super::backup_settings::{BackupSettings, Cause};
use super::volumes::form_of;
use super::{NodePlan, about, annotation, backup_damage};
use crate::framework::caches::resources::{NAMESPACES, PERSISTENT_VOLUMES};
use crate::framework::plan::{normal, warning};
use crate::shared::storage_objects::{annotate, capacity, handle};
use crate::shared::storage_tasks::{self, LOCAL_OWNER};

const SAVED: &str = "VolumeBackedUp";
/// A new volume's first backup waits at most this long, so that its pod has written something.
const FIRST_DELAY: Duration = Duration::from_secs(300);
/// A failed default backup is attempted again after this time, unless it has used up its pause.
const DEFAULT_RETRY: Duration = Duration::from_hours(1);
const REQUEST_CHARS_MAX: usize = 100;
/// So many VolumeBackups of a claim are answered in one plan, so that the node's other work goes on in between.
const ANSWERS_MAX: usize = 32;

enum Stage {
    NotDue,
    /// A default backup has failed, and its next attempt is not due yet.
    BackingOff,
    Running(Progress),
    /// With the damage that it has found.
    Saved(Outcome, Option<String>),
}

/// Why a backup has not been made.
struct Failure {
    /// One of [`BACKUP_FAILURES`].
    reason: &'static str,
    message: String,
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { reason: BACKUP_FAILED, message }
    }
}

/// When the volume was last backed up. Those that have waited longest get their turns first.
pub(super) fn last_ended(volume: &Value) -> Option<Timestamp> {
    State::parse(annotation(volume, STATE)).ended
}

/// What tells one backup of a volume from the next, and how it is made.
struct Occasion {
    name: String,
    cause: Cause,
    verify: bool,
    /// `None` if it was requested.
    schedule: Option<Schedule>,
}

fn without_failure(State { ended, request, backups, .. }: State) -> State {
    State { ended, request, backups, ..State::default() }
}

/// How long a failed default backup still waits for its next attempt.
fn back_off(state: &State, every: Duration, now: Timestamp) -> Duration {
    let Some(failed) = state.default_failed else { return Duration::ZERO };
    let wait = if state.reason == PAUSE_EXCEEDED { every } else { DEFAULT_RETRY };
    wait.saturating_sub(age(now, failed))
}

impl NodePlan<'_> {
    pub(super) fn back_up(&mut self, volume: &Value, claim: &Value) {
        self.tend_damage(volume, claim);
        let (before, settings) = (State::parse(annotation(volume, STATE)), BackupSettings::of_json(self.caches, claim));
        let annotated: String = annotation(claim, REQUEST).chars().take(REQUEST_CHARS_MAX).collect();
        let (occasion, requests) = next_requests(self.caches, &settings.key()).unwrap_or_default();
        let is_requested = !requests.is_empty() || !(annotated.is_empty() || annotated == before.request);
        let cause = if settings.has_default_schedule() && !is_requested { Cause::Default } else { Cause::Asked };
        let verify = requests.iter().any(|it| it.spec.verify);
        let mut stage = match requests.is_empty() {
            false => self.run_backup(volume, &settings, Occasion { name: occasion, cause, verify, schedule: None }),
            true => self.run_backup_if_due(volume, &settings, &before, &annotated, cause),
        };
        match &stage {
            Ok(Stage::Running(Progress::Late(why))) => {
                stage = Err(Failure { reason: BACKUP_LATE, message: why.clone() })
            }
            Ok(Stage::Running(_)) => {}
            _ => self.forget_progress(&settings.key()),
        }

        let now = self.now;
        let mut state = without_failure(before.clone());
        let mut changes = json!({});
        let mut event = None;
        match stage {
            Ok(Stage::NotDue) => {}
            Ok(Stage::Running(Progress::Moving)) if before.reason == BACKUP_LATE => {}
            // Any other error stays until an attempt has succeeded.
            Ok(Stage::Running(_) | Stage::BackingOff) => return,
            Ok(Stage::Saved(Outcome { mut backups, warning: problem, .. }, damage)) => {
                backups.truncate(LISTED_MAX);
                if let Some(saved) = backups.last().filter(|_| !requests.is_empty() && backups == before.backups) {
                    let answers = requests.iter().filter_map(|it| set_saved(it, saved, settings.claim.uid(), now));
                    return self.requests.extend(answers.take(ANSWERS_MAX));
                }
                let saved = format!("Saved the backup {}", backups.last().map_or("", |backup| &backup.id));
                event = Some(match problem {
                    Some(problem) => warning(&about(claim), SAVED, format!("{saved}, but {problem}")),
                    None => normal(&about(claim), SAVED, saved),
                });
                let is_alone = backups.len() == 1 && before.backups.last().is_some_and(|last| *last != backups[0]);
                let has_vanished = is_alone && settings.keep().is_ok_and(|keep| keep > 1);
                if let Some(damage) = damage.or_else(|| has_vanished.then(|| backup_damage::VANISHED.to_owned())) {
                    changes[DAMAGE] = backup_damage::record(&damage, now).into();
                }
                if let Some(closed) = Suspicion::parse(annotation(volume, SUSPICION)).closed() {
                    changes[SUSPICION] = closed.into();
                }
                (state.ended, state.backups) = (Some(now), backups);
                if requests.is_empty() {
                    state.request = annotated;
                }
            }
            Err(Failure { reason, message: mut error }) => {
                if cause == Cause::Default {
                    error += &format!(". This is the default backup: to choose for yourself, set {EVERY} to 1d or off");
                    state.default_failed = Some(now);
                }
                self.warn(claim, FAILED_EVENT, error.clone());
                let answers = requests.iter().filter_map(|it| set_ready(it, (Status::False, reason, &error), now));
                self.requests.extend(answers.take(ANSWERS_MAX));
                (state.error, state.reason, state.failed_request) = (Some(error), reason.to_owned(), annotated);
            }
        }
        if state != before {
            changes[STATE] = json!(state).to_string().into();
            let mut update = annotate(PERSISTENT_VOLUMES, volume, &changes);
            update.on_success = event;
            self.requests.push(update);
        }
    }

    fn run_backup_if_due(
        &mut self,
        volume: &Value,
        settings: &BackupSettings,
        state: &State,
        request: &str,
        cause: Cause,
    ) -> Result<Stage, Failure> {
        let every = settings.interval()?;
        if cause == Cause::Default {
            // An agent of 0.5.0 would read a directory while it changes.
            if self.report.as_ref().is_some_and(|report| !report.takes_default_backups) {
                return Ok(Stage::NotDue);
            }
            let wait = back_off(state, every.unwrap_or_default(), self.now);
            if !wait.is_zero() {
                self.plan.wake(wait);
                return Ok(Stage::BackingOff);
            }
        }

        let wait = every.map(|every| {
            let created = view::metadata(volume).creation_timestamp().as_time().unwrap_or(Timestamp::UNIX_EPOCH);
            let (wait, since) = state.ended.map_or((every.min(FIRST_DELAY), created), |ended| (every, ended));
            wait.saturating_sub(age(self.now, since))
        });
        if (request.is_empty() || request == state.request) && wait != Some(Duration::ZERO) {
            wait.into_iter().for_each(|wait| self.plan.wake(wait));
            return Ok(Stage::NotDue);
        }

        let name = format!("{} {request}", state.ended.map_or(0, Timestamp::as_millisecond));
        // Whoever waits for a request would take an old delay for its failure.
        let is_scheduled = request.is_empty() || request == state.request;
        let schedule = every.filter(|_| is_scheduled).map(|every| Schedule { every, ended: state.ended });
        self.run_backup(volume, settings, Occasion { name, cause, verify: false, schedule })
    }

    fn run_backup(&mut self, volume: &Value, settings: &BackupSettings, occasion: Occasion) -> Result<Stage, Failure> {
        if let Some(loss) = self.loss_of(volume) {
            return Err(loss.into());
        }
        let (claim, suspicion) = (settings.key(), Suspicion::parse(annotation(volume, SUSPICION)));
        let namespace = self.caches.named(&NAMESPACES, claim.namespace.clone());

        // A task's key covers only some of its fields, so the name says what else must begin the backup again.
        let Occasion { mut name, cause, verify, schedule } = occasion;
        let (is_default, may_read_live) = (cause == Cause::Default, settings.may_read_live());
        name += suspicion.newest();
        name += if is_default { " default" } else { "" };
        name += if may_read_live { " live" } else { "" };

        let task = Task::Backup(build!(BackupTask {
            handle: handle(volume).to_owned(),
            form: form_of(volume),
            repository: Repository { namespace: claim.namespace.to_string(), claim: claim.name.to_string() },
            claim_uid: settings.claim.uid().unwrap_or_default(),
            keep: settings.keep()?,
            keep_daily: settings.keep_daily()?,
            pause_seconds: settings.pause_seconds(cause)?,
            occasion: name,
            namespace_uid: namespace.map_or_default(|it| it.object.header().uid.to_string()),
            capacity: capacity(volume),
            verify: verify || suspicion.is_open,
            is_default,
            may_read_live,
        }));
        let key = storage_tasks::key(LOCAL_OWNER, &task);
        match self.want(task) {
            None => Ok(Stage::Running(self.follow_backup(&claim, &key, schedule))),
            Some(Outcome { error: Some(message), reason, .. }) => {
                let known = BACKUP_FAILURES.into_iter().find(|known| reason.as_deref() == Some(*known));
                Err(Failure { reason: known.unwrap_or(BACKUP_FAILED), message })
            }
            Some(outcome) if outcome.backups.is_empty() => {
                Err(format!("node {} reports no backup: read its log", self.name).into())
            }
            Some(outcome) => {
                let damage = self.report.as_ref().and_then(|report| report.progress.get(&key)?.damage.clone());
                Ok(Stage::Saved(outcome, damage))
            }
        }
    }
}
