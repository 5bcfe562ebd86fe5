//! Carries out VolumeRestores (docs/decisions/0114).
//!
//! The status records the step, and is written before anything of that step is done, so another leader can repeat each of them.
//!
//! | what is asked | steps |
//! |---|---|
//! | Replace, on the volume's own node or a named one | Restoring, Stopping, Exchanging |
//! | Replace, elsewhere | Stopping, Placing, Restoring, Exchanging |
//! | Move | BackingUp, Stopping, Placing, BackingUp, Restoring, Exchanging |
//! | Fill | Restoring, which the provisioner does |
//!
//! A failure or the object's deletion leads to Undoing, except from Exchanging, which is always completed.

mod data;
mod fill;
mod nodes;
mod pods;
mod start;

use std::time::Duration;

use apimachinery::view;
use client::Key;
use jiff::Timestamp;
use kontiki_api::condition::{self, Condition, READY, Status, Time};
use kontiki_api::local_storage::DRIVER;
use kontiki_api::volume_restore::{Mode, Step, VolumeRestore, VolumeRestoreSpec, VolumeRestoreStatus};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::backup_objects::patch_status;
use crate::framework::caches::resources::{
    NAMESPACES, NODE_STORAGES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, STATEFUL_SETS,
    STORAGE_CLASSES, VOLUME_BACKUP_POLICIES, VOLUME_BACKUPS, VOLUME_RESTORES,
};
use crate::framework::caches::{Caches, decode, mentions};
use crate::framework::plan::{Plan, PlannedRequest};
use crate::framework::{Context, Controller, Failure, Item, Occurrence, Waker, Watch, itself};
use crate::shared::storage_objects::{delete, get, is_deleting, patch};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "volume_restore",
    component: DRIVER,
    // Two restores must not be promised the same room.
    workers: 1,
    watches: &[
        Watch::of(VOLUME_RESTORES, itself),
        Watch::of(PODS, unfinished),
        Watch::of(PERSISTENT_VOLUME_CLAIMS, unfinished),
        Watch::of(PERSISTENT_VOLUMES, unfinished),
        Watch::of(VOLUME_BACKUPS, unfinished),
        Watch::of(NODE_STORAGES, unfinished),
        // These are only read, but their caches must be complete.
        Watch::of(NAMESPACES, |_, _| ()),
        Watch::of(NODES, |_, _| ()),
        Watch::of(STATEFUL_SETS, |_, _| ()),
        Watch::of(STORAGE_CLASSES, |_, _| ()),
        Watch::of(VOLUME_BACKUP_POLICIES, |_, _| ()),
    ],
    reconcile: |context, item| Some(reconcile(context, item)),
};

/// It is on the object for as long as there is something to undo.
const FINALIZER: &str = "local.kontiki.io/undo-restore";
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// A message that merely changes is written this often at most.
const REPORT_PERIOD: Duration = Duration::from_secs(10);
/// An object is deleted this long after it has ended.
const KEPT: Duration = Duration::from_secs(24 * 3600);

fn unfinished(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for entry in occurrence.caches.of(&VOLUME_RESTORES).list() {
        if mentions(&entry, FINALIZER) && mentions(&entry, &occurrence.key.namespace) {
            wake.key(VOLUME_RESTORES, Key::of(&entry.object));
        }
    }
}

/// The handles of the data that restores are giving to their second volumes. Between the two writes, no volume has them.
pub(super) fn handles_in_exchange(caches: &Caches) -> Vec<String> {
    let all = caches.of(&VOLUME_RESTORES).list();
    let statuses = all.iter().filter_map(|entry| decode::<VolumeRestore>(entry)?.status);
    let exchanging = statuses.filter(|status| status.step == Some(Step::Exchanging));
    exchanging.flat_map(|status| status.volumes).map(|record| record.former_handle).collect()
}

/// What one look at a step has found. An error in its place says why the restore must be undone.
enum Turn {
    /// Work is under way, as the message says.
    Busy(String),
    /// Nothing will happen until somebody does what the message says.
    Waiting(String),
    /// An attempt has failed, and is repeated.
    Failing(String),
    /// The same, because a backup is damaged.
    Damaged(String),
    /// The step is complete, and has no write outstanding.
    Next(Step),
}

/// One look at one object.
struct Restore<'a> {
    caches: &'a Caches,
    now: Timestamp,
    seed: u64,
    name: &'a str,
    uid: &'a str,
    spec: &'a VolumeRestoreSpec,
    status: VolumeRestoreStatus,
    /// Why a write of the last plan has failed.
    failure: Option<&'a Failure>,
    /// These do not depend on each other.
    requests: Vec<PlannedRequest>,
}

fn reconcile(context: &Context<'_>, item: &Item) -> Plan {
    let (caches, now, mut plan) = (context.caches, context.now, Plan::default());
    let json = get(caches, &VOLUME_RESTORES, "", &item.key.name).unwrap_or_default();
    let Some(object) = caches.typed::<VolumeRestore>(&item.key) else { return plan };
    if object.metadata.resource_version.as_deref() != Some(view::metadata(&json).resource_version()) {
        plan.wake(Duration::ZERO);
        return plan;
    }
    let (before, is_cancelled) = (object.status.clone().unwrap_or_default(), is_deleting(&json));
    let failure = context.last_failures.iter().find(|it| !it.is_race());
    let (name, uid) = (&*item.key.name, view::metadata(&json).uid());
    let mut work = Restore {
        caches,
        now,
        seed: context.seed,
        name,
        uid,
        spec: &object.spec,
        status: before.clone(),
        failure,
        requests: Vec::new(),
    };
    let has_ended = object.has_ended() || (is_cancelled && before.step.is_none());
    if object.finalizers().iter().any(|it| it == FINALIZER) == has_ended {
        let others = object.finalizers().iter().map(String::as_str).filter(|it| *it != FINALIZER);
        let finalizers = Vec::from_iter(others.chain((!has_ended).then_some(FINALIZER)));
        // None can be added to an object that is being deleted.
        if has_ended || !is_cancelled {
            plan.request(patch(VOLUME_RESTORES, &json, "", json!({"metadata": {"finalizers": finalizers}})));
            return plan;
        }
    }
    if has_ended {
        match KEPT.checked_sub(work.step_age()) {
            Some(left) => plan.wake(left),
            None if is_cancelled => {}
            None => plan.request(delete(VOLUME_RESTORES, &json, "it has ended, and expired")),
        }
        return plan;
    }

    let refusal = context.last_failures.iter().find(|it| it.is_refusal());
    let may_undo = !matches!(before.step, Some(Step::Exchanging | Step::Undoing));
    let turn = match refusal {
        _ if is_cancelled && may_undo => Err("it was cancelled".to_owned()),
        Some(refusal) if may_undo && object.spec.mode != Mode::Fill => Err(refusal.message.clone()),
        _ => work.advance(),
    };
    work.record(turn);

    let mut plan = work.into_plan(&object, &before);
    plan.wake(LOOK_AGAIN);
    plan
}

impl Restore<'_> {
    fn advance(&mut self) -> Result<Turn, String> {
        match self.status.step {
            Some(Step::Undoing) => Ok(self.undo()),
            _ if self.spec.mode == Mode::Fill => self.fill(),
            None => self.start(),
            Some(Step::Exchanging) => Ok(self.exchange()),
            Some(step) => {
                let volumes = self.volumes()?;
                self.guard(&volumes)?;
                match step {
                    Step::BackingUp => self.back_up(&volumes),
                    Step::Stopping => self.stop(&volumes),
                    Step::Placing => self.place(&volumes),
                    Step::Restoring => self.restore(&volumes),
                    _ => Err("a later version of Kontiki has begun it".to_owned()),
                }
            }
        }
    }

    fn record(&mut self, turn: Result<Turn, String>) {
        let turn = turn.unwrap_or_else(|error| {
            self.requests.clear();
            self.status.error = Some(error);
            Turn::Next(if self.status.volumes.is_empty() { Step::Failed } else { Step::Undoing })
        });
        if let Turn::Next(step) = turn {
            (self.status.step, self.status.step_time) = (Some(step), Some(Time::in_seconds(self.now)));
        }
        let step = self.status.step.map_or_else(|| "Pending".to_owned(), |step| format!("{step:?}"));
        let (status, reason, message) = match turn {
            Turn::Busy(_) | Turn::Waiting(_) if let Some(failure) = self.failure => {
                (Status::Unknown, "Waiting", failure.message.clone())
            }
            Turn::Busy(message) => (Status::Unknown, step.as_str(), message),
            Turn::Waiting(message) => (Status::Unknown, "Waiting", message),
            Turn::Failing(message) => (Status::False, "Failing", message),
            Turn::Damaged(message) => (Status::False, "BackupDamaged", message),
            Turn::Next(Step::Succeeded) => (Status::True, step.as_str(), self.summary()),
            Turn::Next(Step::Failed) => (Status::False, step.as_str(), self.status.error.clone().unwrap_or_default()),
            Turn::Next(_) => (Status::Unknown, step.as_str(), String::new()),
        };
        condition::set(&mut self.status.conditions, Condition::ready(status, reason, &message, self.now));
    }

    /// Ties the status to the other writes.
    fn into_plan(mut self, object: &VolumeRestore, before: &VolumeRestoreStatus) -> Plan {
        if !self.is_news(before) {
            return Plan::of(self.requests);
        }
        self.status.update_time = Some(Time::in_seconds(self.now));
        let is_new_step = self.status.step != before.step;
        let status = Plan::of(patch_status(object, &object.status, &Some(self.status)));

        let mut plan = Plan::default();
        if is_new_step {
            // Another leader must find the step, and the node that was chosen with it.
            plan.together([status]);
            plan.together(self.requests);
        } else if self.failure.is_some() {
            plan.together(self.requests);
            plan.independent(status);
        } else {
            // The status says that these writes are in progress.
            plan.together(self.requests);
            plan.branch(status);
        }
        plan
    }

    /// Whether the status should be written now.
    fn is_news(&self, before: &VolumeRestoreStatus) -> bool {
        let without_message = |status: &VolumeRestoreStatus| {
            let mut status = status.clone();
            status.conditions.iter_mut().for_each(|condition| condition.message.clear());
            status
        };
        let had_message = condition::find(&before.conditions, READY).is_some_and(|ready| !ready.message.is_empty());
        let is_due = !had_message || before.update_time.is_none_or(|time| self.age(time.0) >= REPORT_PERIOD);
        self.status != *before && (is_due || without_message(&self.status) != without_message(before))
    }

    fn summary(&self) -> String {
        let Some(node) = &self.status.node else { return "all claims have their data".to_owned() };
        let stopped = self.status.stopped_pods.as_deref().unwrap_or_default();
        let remarks =
            self.pods().into_iter().filter(|pod| stopped.contains(&pod.uid)).map(|pod| match pod.has_controller {
                true => format!(". The {}", pod.may_still_run()),
                false => format!(
                    ". The pod {} has no controller, and keeps the former data: delete it, and create it again",
                    pod.name
                ),
            });
        format!("the data is on node {node}{}", String::from_iter(remarks))
    }

    fn age(&self, since: Timestamp) -> Duration {
        self.now.duration_since(since).unsigned_abs()
    }

    fn age_of(&self, object: &Value) -> Duration {
        self.age(view::metadata(object).creation_timestamp().as_time().unwrap_or(Timestamp::UNIX_EPOCH))
    }

    fn step_age(&self) -> Duration {
        self.status.step_time.map_or(Duration::ZERO, |time| self.age(time.0))
    }

    fn is_move(&self) -> bool {
        self.spec.mode == Mode::Move
    }

    fn claim(&self, name: &str) -> Option<Value> {
        get(self.caches, &PERSISTENT_VOLUME_CLAIMS, &self.spec.namespace, name)
    }

    fn volume(&self, name: &str) -> Option<Value> {
        get(self.caches, &PERSISTENT_VOLUMES, "", name)
    }
}

#[cfg(test)]
mod tests;
