//! When a volume is backed up, and what is recorded of that.

use std::time::Duration;

use apimachinery::duration;
use client::storage_tasks::{Outcome, Task};
use client::volume_backup::{EVERY, KEEP, KEEP_DAILY, LISTED_MAX, MAX_PAUSE, REQUEST, Repository, STATE, State};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::volumes::form_of;
use super::{NodePlan, about, annotation, patch, text};
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{PERSISTENT_VOLUMES, STORAGE_CLASSES};
use crate::framework::plan::{normal, warning};
use crate::shared::storage_objects::{get, handle};

const FAILED: &str = "VolumeBackupFailed";
const EVERY_MIN: Duration = Duration::from_secs(60);
/// A new volume's first backup waits at most this long, so that its pod has written something.
const FIRST_DELAY: Duration = Duration::from_secs(300);
/// A backup is late after two intervals, and after this time at the earliest.
const LATE_AFTER: Duration = Duration::from_secs(1800);
const PAUSE_DEFAULT: u32 = 30;
const PAUSE_MAX: Duration = Duration::from_secs(3600);
const KEEP_DEFAULT: u32 = 24;
const KEEP_DAILY_DEFAULT: u32 = 14;
const REQUEST_CHARS_MAX: usize = 100;

/// The claim's annotation, or else its class's.
fn setting(caches: &Caches, claim: &Value, name: &str) -> Option<String> {
    let of = |object: &Value| Some(annotation(object, name).trim().to_owned()).filter(|value| !value.is_empty());
    of(claim).or_else(|| of(&get(caches, &STORAGE_CLASSES, "", text(&claim["spec"]["storageClassName"]))?))
}

pub(super) fn pause_seconds(caches: &Caches, claim: &Value) -> Result<u32, String> {
    let Some(text) = setting(caches, claim, MAX_PAUSE) else { return Ok(PAUSE_DEFAULT) };
    let pause = duration::parse(&text).ok().filter(|pause| (Duration::from_secs(1)..=PAUSE_MAX).contains(pause));
    pause
        .and_then(|pause| pause.as_secs().try_into().ok())
        .ok_or_else(|| format!("set {MAX_PAUSE} to a time from 1s to 1h"))
}

fn interval(caches: &Caches, claim: &Value) -> Result<Option<Duration>, String> {
    let every = setting(caches, claim, EVERY)
        .filter(|text| text != "off")
        .map(|text| duration::parse(&text).ok().filter(|it| *it >= EVERY_MIN));
    every
        .map(|every| every.ok_or_else(|| format!("set {EVERY} to off, or to at least a minute, like 30m, 6h or 1d")))
        .transpose()
}

fn task(caches: &Caches, volume: &Value, claim: &Value, occasion: String) -> Result<Task, String> {
    let count = |name: &str, default: u32, least: u32| match setting(caches, claim, name) {
        None => Ok(default),
        Some(text) => {
            let count = text.parse().ok().filter(|count| (least..=10_000).contains(count));
            count.ok_or_else(|| format!("set {name} to a number from {least} to 10000"))
        }
    };
    let [namespace, name, claim_uid] =
        ["namespace", "name", "uid"].map(|field| text(&claim["metadata"][field]).to_owned());
    Ok(Task::Backup {
        handle: handle(volume).to_owned(),
        form: form_of(volume),
        repository: Repository { namespace, claim: name },
        claim_uid,
        keep: count(KEEP, KEEP_DEFAULT, 1)?,
        keep_daily: count(KEEP_DAILY, KEEP_DAILY_DEFAULT, 0)?,
        pause_seconds: pause_seconds(caches, claim)?,
        occasion,
    })
}

impl NodePlan<'_> {
    /// Has the node make the backup that is due, and records its outcome on the volume.
    pub(super) fn back_up(&mut self, volume: &Value, claim: &Value) {
        let before = State::parse(annotation(volume, STATE));
        let request: String = annotation(claim, REQUEST).chars().take(REQUEST_CHARS_MAX).collect();
        let mut state = State { error: None, failed_request: String::new(), ..before.clone() };
        let mut note = None;
        match self.outcome_of_due(volume, claim, &before, &request) {
            Err(error) | Ok(Some(Some(Outcome { error: Some(error), .. }))) => {
                self.warn(claim, FAILED, error.clone());
                (state.error, state.failed_request) = (Some(error), request);
            }
            Ok(Some(Some(Outcome { mut backups, warning: problem, .. }))) => {
                backups.truncate(LISTED_MAX);
                let id = backups.last().map(|backup| backup.id.clone()).unwrap_or_default();
                note = Some(match problem {
                    Some(problem) => {
                        warning(&about(claim), "VolumeBackedUp", format!("Saved the backup {id}, but {problem}"))
                    }
                    None => normal(&about(claim), "VolumeBackedUp", format!("Saved the backup {id}")),
                });
                (state.ended, state.request, state.backups) = (Some(self.now), request, backups);
            }
            // An error stays until an attempt has succeeded.
            Ok(Some(None)) => return,
            Ok(None) => {}
        }
        if state != before {
            let change = json!({"metadata": {"annotations": {STATE: (json!(state).to_string())}}});
            let mut act = patch(PERSISTENT_VOLUMES, volume, "", change);
            act.on_success = note;
            self.acts.push(act);
        }
    }

    /// `None` if no backup is due.
    fn outcome_of_due(
        &mut self,
        volume: &Value,
        claim: &Value,
        state: &State,
        request: &str,
    ) -> Result<Option<Option<Outcome>>, String> {
        let wait = interval(self.caches, claim)?.map(|every| {
            let created = text(&volume["metadata"]["creationTimestamp"]).parse().unwrap_or(Timestamp::UNIX_EPOCH);
            let (since, every) = state.ended.map_or((created, every.min(FIRST_DELAY)), |ended| (ended, every));
            // A wrong clock may have dated the last one ahead.
            every.saturating_sub(self.now.duration_since(since).unsigned_abs())
        });
        if (request.is_empty() || request == state.request) && wait != Some(Duration::ZERO) {
            wait.into_iter().for_each(|wait| self.plan.wake(wait));
            return Ok(None);
        }
        if let Some(loss) = self.loss_of(volume) {
            return Err(loss);
        }
        let occasion = format!("{} {request}", state.ended.map_or(0, Timestamp::as_millisecond));
        let outcome = self.want(task(self.caches, volume, claim, occasion)?);
        let due = interval(self.caches, claim)?
            .zip(state.ended)
            .map(|(every, ended)| (every, self.now.duration_since(ended).unsigned_abs()));
        match due.filter(|_| outcome.is_none() && request == state.request) {
            Some((every, age)) if age >= (2 * every).max(LATE_AFTER) => {
                Err(format!("the backup is late: node {} is still at it, or at others; lengthen {EVERY}", self.name))
            }
            Some((every, age)) => {
                self.plan.wake((2 * every).max(LATE_AFTER) - age);
                Ok(Some(outcome))
            }
            None => Ok(Some(outcome)),
        }
    }
}
