//! Decides when a volume is backed up, has its node do that, and records the outcome on the volume.
//!
//! A backup is due when a VolumeBackup or the claim's annotation asks for one, or when the interval has passed. The node keeps an
//! outcome for as long as its task is wanted, so every step can be repeated by another leader. A VolumeBackup gets its ID only after
//! the volume's record lists that ID; [`super::backup_objects`] relies on that order.

use std::time::Duration;

use client::Key;
use jiff::Timestamp;
use kontiki_api::build;
use kontiki_api::condition::Status;
use kontiki_api::node_storage::{BackupTask, Outcome, Task};
use kontiki_api::repository::{LISTED_MAX, Repository, STATE, State};
use kontiki_api::volume_backup::annotation::{EVERY, REQUEST};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::backup_objects::{FAILED_REASON, next_request, set_ready, set_saved};
use super::backup_settings::BackupSettings;
use super::volumes::form_of;
use super::{NodePlan, about, annotation, patch, text};
use crate::framework::caches::resources::PERSISTENT_VOLUMES;
use crate::framework::plan::{normal, warning};
use crate::shared::storage_objects::handle;

const FAILED: &str = "VolumeBackupFailed";
const SAVED: &str = "VolumeBackedUp";
/// A new volume's first backup waits at most this long, so that its pod has written something.
const FIRST_DELAY: Duration = Duration::from_secs(300);
/// A backup is late after two intervals, and after this time at the earliest.
const LATE_AFTER: Duration = Duration::from_secs(1800);
const REQUEST_CHARS_MAX: usize = 100;

enum Progress {
    NotDue,
    Running,
    Saved(Outcome),
}

impl NodePlan<'_> {
    pub(super) fn back_up(&mut self, volume: &Value, claim: &Value) {
        let (before, settings) = (State::parse(annotation(volume, STATE)), BackupSettings::of_json(self.caches, claim));
        let annotated: String = annotation(claim, REQUEST).chars().take(REQUEST_CHARS_MAX).collect();
        let key = Key::new(settings.claim.namespace().unwrap_or_default(), settings.claim.name_any());
        let request = next_request(self.caches, &key);
        let progress = match &request {
            Some(request) => self.run_backup(volume, &settings, request.uid().unwrap_or_default()),
            None => self.run_backup_if_due(volume, &settings, &before, &annotated),
        };
        let (mut state, mut note) = (State { error: None, failed_request: String::new(), ..before.clone() }, None);
        match progress {
            Ok(Progress::NotDue) => {}
            // An error stays until an attempt has succeeded.
            Ok(Progress::Running) => return,
            Ok(Progress::Saved(Outcome { mut backups, warning: problem, .. })) => {
                backups.truncate(LISTED_MAX);
                if let Some((request, saved)) =
                    request.as_ref().zip(backups.last()).filter(|_| backups == before.backups)
                {
                    return self.acts.extend(set_saved(request, saved, settings.claim.uid(), self.now));
                }
                let saved = format!("Saved the backup {}", backups.last().map_or("", |backup| &backup.id));
                note = Some(match problem {
                    Some(problem) => warning(&about(claim), SAVED, format!("{saved}, but {problem}")),
                    None => normal(&about(claim), SAVED, saved),
                });
                (state.ended, state.backups) = (Some(self.now), backups);
                if request.is_none() {
                    state.request = annotated;
                }
            }
            Err(error) => {
                self.warn(claim, FAILED, error.clone());
                self.acts
                    .extend(request.and_then(|it| set_ready(&it, (Status::False, FAILED_REASON, &error), self.now)));
                (state.error, state.failed_request) = (Some(error), annotated);
            }
        }
        if state != before {
            let change = json!({"metadata": {"annotations": {STATE: (json!(state).to_string())}}});
            let mut act = patch(PERSISTENT_VOLUMES, volume, "", change);
            act.on_success = note;
            self.acts.push(act);
        }
    }

    fn run_backup_if_due(
        &mut self,
        volume: &Value,
        settings: &BackupSettings,
        state: &State,
        request: &str,
    ) -> Result<Progress, String> {
        // A wrong clock may have dated the last backup ahead.
        let (every, now) = (settings.interval()?, self.now);
        let age = move |since: Timestamp| now.duration_since(since).unsigned_abs();
        let wait = every.map(|every| {
            let created = text(&volume["metadata"]["creationTimestamp"]).parse().unwrap_or(Timestamp::UNIX_EPOCH);
            state
                .ended
                .map_or(every.min(FIRST_DELAY).saturating_sub(age(created)), |ended| every.saturating_sub(age(ended)))
        });
        if (request.is_empty() || request == state.request) && wait != Some(Duration::ZERO) {
            wait.into_iter().for_each(|wait| self.plan.wake(wait));
            return Ok(Progress::NotDue);
        }
        let occasion = format!("{} {request}", state.ended.map_or(0, Timestamp::as_millisecond));
        let progress = self.run_backup(volume, settings, occasion)?;
        let is_waiting = matches!(progress, Progress::Running) && request == state.request;
        if let Some((every, ended)) = every.zip(state.ended).filter(|_| is_waiting) {
            let late =
                || format!("the backup is late: node {} is still at it, or at others; lengthen {EVERY}", self.name);
            let left =
                (2 * every).max(LATE_AFTER).checked_sub(age(ended)).filter(|left| !left.is_zero()).ok_or_else(late)?;
            self.plan.wake(left);
        }
        Ok(progress)
    }

    fn run_backup(&mut self, volume: &Value, settings: &BackupSettings, occasion: String) -> Result<Progress, String> {
        if let Some(loss) = self.loss_of(volume) {
            return Err(loss);
        }
        let claim = &settings.claim;
        let task = build!(BackupTask {
            handle: handle(volume).to_owned(),
            form: form_of(volume),
            repository: Repository { namespace: claim.namespace().unwrap_or_default(), claim: claim.name_any() },
            claim_uid: claim.uid().unwrap_or_default(),
            keep: settings.keep()?,
            keep_daily: settings.keep_daily()?,
            pause_seconds: settings.pause_seconds()?,
            occasion,
        });
        match self.want(Task::Backup(task)) {
            None => Ok(Progress::Running),
            Some(Outcome { error: Some(error), .. }) => Err(error),
            Some(outcome) if outcome.backups.is_empty() => {
                Err(format!("node {} reports no backup: read its log", self.name))
            }
            Some(outcome) => Ok(Progress::Saved(outcome)),
        }
    }
}
