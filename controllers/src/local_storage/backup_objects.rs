//! Shows a claim's backups to its namespace: as a VolumeBackupPolicy with their health, and a VolumeBackup for each.
//!
//! Everything here follows from the volume's record, so the objects appear by themselves, and return
//! when they are deleted. No scheduled backup waits for this module. The VolumeBackups of an earlier claim of the same name are left alone,
//! since its backups never expire. A policy has no owner, because a restore replaces the claim and must not take its settings along.

use std::time::Duration;

use client::Key;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use kontiki_api::build;
use kontiki_api::condition::{self, Condition, READY, Status, Time};
use kontiki_api::local_storage::DRIVER;
use kontiki_api::reason::{BACKUP_FAILED, BACKUP_FAILURES, BACKUP_LATE};
use kontiki_api::repository::{Backup, STATE, State};
use kontiki_api::volume_backup::{
    VolumeBackup, VolumeBackupPolicy, VolumeBackupPolicySpec, VolumeBackupSpec, VolumeBackupStatus, annotation::DAMAGE,
};
use kube::ResourceExt as _;
use serde::Serialize;
use serde_json::json;

use super::backup_damage::{SUSPECTED, SUSPICION, Suspicion};
use super::backup_progress::describe;
use super::backup_settings::BackupSettings;
use super::{about, backup_damage, json_of, volumes::is_large_and_plain};
use crate::framework::Context;
use crate::framework::caches::resources::{NAMESPACES, PERSISTENT_VOLUMES, VOLUME_BACKUPS};
use crate::framework::caches::{Caches, decode, local_volumes::node_of};
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, merge_diff, warning};
use crate::meta::Object;

pub(super) const FAILED_EVENT: &str = "VolumeBackupFailed";
/// The label of the objects that no user has created.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "kontiki");
/// It leaves room for an ID in an object's name.
const PREFIX_BYTES_MAX: usize = 244;
/// A batch is formed when no request has come for the first time, or its oldest has waited for the second.
const GATHER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// So many requests of a batch show its progress.
const SHOWING_MAX: usize = 8;
/// Events expire after an hour.
const UNSUPPORTED_REPEAT: Duration = Duration::from_secs(1800);

/// The status, reason and message of the condition Ready.
type Readiness<'a> = (Status, &'a str, &'a str);

const NO_CLAIM: Readiness<'_> =
    (Status::False, "ClaimNotFound", "there is no such PersistentVolumeClaim: create it, or delete this object");
const NO_VOLUME: Readiness<'_> = (Status::Unknown, "WaitingForVolume", "the claim has no volume yet");
const NOT_LOCAL: Readiness<'_> = (
    Status::False,
    "UnsupportedVolume",
    "only volumes of local.kontiki.io are backed up: use the tools of the claim's storage, and set backup.kontiki.io/every to off on the claim or its class",
);
const PENDING: Readiness<'_> = (Status::Unknown, "Pending", "the backup has not been made yet");
const QUEUED: Readiness<'_> = (Status::Unknown, "Pending", "it waits for the backup of an earlier request");
const NOT_LISTED: Readiness<'_> =
    (Status::Unknown, "NotListed", "the claim's volume lists no such backup; a restore looks for it in the repository");
const UNVERIFIED: Readiness<'_> = (Status::Unknown, "Unverified", SUSPECTED);

/// What a volume records of its backups.
struct Record {
    state: State,
    damage: Option<String>,
    is_suspected: bool,
}

fn backups_of(caches: &Caches, claim: &Key) -> Vec<VolumeBackup> {
    caches.of(&VOLUME_BACKUPS).by_term(&claim.to_string()).iter().filter_map(|it| decode(it)).collect()
}

/// The oldest batch of VolumeBackups that ask for a new backup of the claim, and its name.
pub(super) fn next_requests(caches: &Caches, claim: &Key) -> Option<(String, Vec<VolumeBackup>)> {
    let mut requests: Vec<VolumeBackup> =
        caches.requests_for_backups(claim).iter().filter_map(|it| decode(it)).collect();
    let batch = requests.iter().filter_map(batch_of).min()?.to_owned();
    requests.retain(|request| batch_of(request) == Some(&batch));
    Some((batch, requests))
}

fn batch_of(request: &VolumeBackup) -> Option<&str> {
    request.status.as_ref()?.batch.as_deref()
}

fn ready_of(object: &VolumeBackup) -> Option<&Condition> {
    condition::find(&object.status.as_ref()?.conditions, READY)
}

fn has_failed(request: &VolumeBackup) -> bool {
    ready_of(request).is_some_and(|ready| BACKUP_FAILURES.contains(&ready.reason.as_str()))
}

/// Puts requests into a batch, and tells them how far it has come.
///
/// A batch gets its name after all of its requests exist, and a backup begins only when it sees that name. Requests that come later
/// wait for the next batch, unless this one fails: then all begin again together.
fn tend_requests(
    context: &Context<'_>,
    key: &Key,
    requests: &[&VolumeBackup],
    record: &Record,
    plan: &mut Plan,
) -> Vec<PlannedRequest> {
    let (batched, new): (Vec<&VolumeBackup>, Vec<_>) = requests.iter().partition(|it| batch_of(it).is_some());
    if !new.is_empty() && (batched.is_empty() || batched.iter().any(|it| has_failed(it))) {
        let entries = context.caches.requests_for_backups(key);
        let ages = || entries.iter().map(|entry| context.elapsed_since(entry.received));
        if ages().min() < Some(GATHER.0) && ages().max() < Some(GATHER.1) {
            plan.wake(GATHER.0);
            return Vec::new();
        }
        let batch = format!("{} {}", context.now.as_millisecond(), new[0].uid().unwrap_or_default());
        let join = |request: &&VolumeBackup| {
            let mut after = request.status.clone().unwrap_or_default();
            condition::set(&mut after.conditions, Condition::ready(PENDING.0, PENDING.1, PENDING.2, context.now));
            after.batch = Some(batch.clone());
            patch_status(*request, &request.status, &Some(after))
        };
        return requests.iter().filter_map(join).collect();
    }
    let activity = activity_of(context.caches, key);
    let has_recovered = |it: &VolumeBackup| {
        record.state.error.is_none() && ready_of(it).is_some_and(|ready| ready.reason == BACKUP_LATE)
    };
    let shown = batched.into_iter().filter(|it| !has_failed(it) || has_recovered(it)).take(SHOWING_MAX);
    let running = (PENDING.0, PENDING.1, activity.as_deref().unwrap_or(PENDING.2));
    let shown = shown.filter_map(|request| set_ready(request, running, context.now));
    shown.chain(new.into_iter().filter_map(|request| set_ready(request, QUEUED, context.now))).collect()
}

/// What the node does for the backup that is under way.
fn activity_of(caches: &Caches, claim: &Key) -> Option<String> {
    Some(describe(&caches.typed::<VolumeBackupPolicy>(claim)?.status?.progress?))
}

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Plan {
    let (caches, mut plan) = (context.caches, Plan::default());
    let namespace = caches.named(&NAMESPACES, key.namespace.clone());
    if namespace.is_some_and(|namespace| namespace.object.header().deleting) {
        return plan;
    }
    let claim = caches.typed::<Claim>(key);
    let record = claim.as_ref().ok_or(NO_CLAIM).and_then(|claim| record_of(context, claim));
    let settings = claim.map(|claim| BackupSettings::of(caches, claim));
    if let Some(settings) =
        settings.as_ref().filter(|it| it.every() != "off" && record.as_ref().err() == Some(&NOT_LOCAL))
    {
        plan.warn(&about(&json!(settings.claim)), FAILED_EVENT, NOT_LOCAL.2);
        plan.wake(UNSUPPORTED_REPEAT);
    }
    let claim_uid = settings.as_ref().and_then(|settings| settings.claim.uid());
    let (objects, listed) = (backups_of(caches, key), record.as_ref().map_or(&[][..], |record| &record.state.backups));
    let requests = Vec::from_iter(objects.iter().filter(|object| object.id().is_none()));
    let mut planned = Vec::from_iter(tend_policy(context, key, settings.as_ref(), &record, !requests.is_empty()));
    match &record {
        Ok(record) => planned.extend(tend_requests(context, key, &requests, record, &mut plan)),
        Err(obstacle) => {
            planned.extend(requests.iter().filter_map(|request| set_ready(request, *obstacle, context.now)))
        }
    }
    for (id, object) in objects.iter().filter_map(|object| Some((object.id()?, object))) {
        let is_of_claim = object.status.as_ref().is_some_and(|status| status.claim_uid == claim_uid);
        planned.extend(match listed.iter().find(|backup| backup.id == id) {
            Some(_) if is_of_claim && record.as_ref().is_ok_and(|record| record.is_suspected) => {
                set_ready(object, UNVERIFIED, context.now)
            }
            Some(backup) => set_saved(object, backup, claim_uid.clone(), context.now),
            None if is_of_claim && !listed.is_empty() => {
                Some(Deletion::of(object, "its volume no longer lists the backup").into())
            }
            None if ready_of(object).is_none() => set_ready(object, NOT_LISTED, context.now),
            None => None,
        });
    }
    // The newest may be the answer to a request, which is about to get its ID.
    let unclaimed = listed.len().saturating_sub(usize::from(!requests.is_empty()));
    let missing = listed[..unclaimed].iter().filter(|backup| objects.iter().all(|it| it.id() != Some(&backup.id)));
    for Backup { id, .. } in missing {
        let name = format!("{}-{id}", format!("{:.PREFIX_BYTES_MAX$}", key.name).trim_end_matches(['.', '-']));
        let spec = build!(VolumeBackupSpec { claim_name: key.name.to_string(), id: Some(id.clone()) });
        planned.push(create(key, VolumeBackup::new(&name, spec)));
    }
    plan.together(planned);
    plan
}

/// The record of the claim's volume, or why the claim cannot be backed up.
fn record_of(context: &Context<'_>, claim: &Claim) -> Result<Record, Readiness<'static>> {
    let caches = context.caches;
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).ok_or(NO_VOLUME)?;
    let volume = caches.typed::<PersistentVolume>(&Key::new("", name)).ok_or(NO_VOLUME)?;
    let spec = volume.spec.as_ref().ok_or(NO_VOLUME)?;
    spec.claim_ref.as_ref().filter(|reference| reference.uid == claim.uid()).ok_or(NO_VOLUME)?;
    spec.csi.as_ref().filter(|csi| csi.driver == DRIVER).ok_or(NOT_LOCAL)?;
    let annotation = |name: &str| volume.annotations().get(name).map_or("", String::as_str);
    let damage = backup_damage::message(name, annotation(DAMAGE), context.now);
    let is_suspected = Suspicion::parse(annotation(SUSPICION)).is_open;
    Ok(Record { state: State::parse(annotation(STATE)), damage, is_suspected })
}

/// A claim gets a policy when it has a schedule, or has had or requested one. That policy goes again unless a user has filled it in.
fn tend_policy(
    context: &Context<'_>,
    key: &Key,
    settings: Option<&BackupSettings>,
    record: &Result<Record, Readiness<'_>>,
    has_requests: bool,
) -> Option<PlannedRequest> {
    let every = settings.map(BackupSettings::every);
    let is_scheduled = every.is_some_and(|every| every != "off");
    let is_needed = is_scheduled
        || record.as_ref().is_ok_and(|record| has_requests || record.is_suspected || record.state != State::default());
    let Some(policy) = context.caches.typed::<VolumeBackupPolicy>(key) else {
        let empty = VolumeBackupPolicy::new(&key.name, VolumeBackupPolicySpec::default());
        return is_needed.then(|| create(key, empty));
    };
    let is_automatic = policy.labels().get(MANAGED_BY.0).is_some_and(|value| value == MANAGED_BY.1);
    if !is_needed && is_automatic && policy.spec == VolumeBackupPolicySpec::default() {
        return Some(Deletion::of(&policy, "it is empty and unused").into());
    }
    let newest = record.as_ref().ok().and_then(|record| record.state.backups.last());
    let (status, reason, message) = match record {
        Err(obstacle) => *obstacle,
        Ok(Record { state: State { error: Some(error), .. }, .. }) => (Status::False, BACKUP_FAILED, error.as_str()),
        Ok(Record { is_suspected: true, .. }) => (Status::False, backup_damage::REASON, SUSPECTED),
        Ok(Record { damage: Some(damage), .. }) => (Status::False, backup_damage::REASON, damage.as_str()),
        Ok(_) if !is_scheduled => (Status::True, "NotScheduled", "backups are made only on request"),
        Ok(_) if newest.is_some() => (Status::True, "BackedUp", "the last backup has succeeded"),
        Ok(_) => PENDING,
    };
    let mut after = policy.status.clone().unwrap_or_default();
    let message = match after.progress.as_ref().filter(|_| record.is_ok() && status != Status::False) {
        Some(progress) => format!("{message}; {}", describe(progress)),
        None => message.to_owned(),
    };
    let mut ready = Condition::ready(status, reason, &message, context.now);
    ready.observed_generation = policy.metadata.generation;
    condition::set(&mut after.conditions, ready);
    let chosen = settings.filter(|settings| is_scheduled && !settings.has_default_schedule());
    let event = chosen.filter(|_| after.every.as_deref() != every).and_then(|settings| {
        Some(warning(&about(&json!(settings.claim)), "BackupsWillPause", expected_pause(context.caches, settings)?))
    });
    (after.every, after.last_backup_time) =
        (every.map(str::to_owned), newest.map(|backup| Time::in_seconds(backup.time)));
    let request = patch_status(&policy, &policy.status, &Some(after))?;
    Some(PlannedRequest { on_success: event, ..request })
}

/// What a schedule means for a volume that was created without one.
fn expected_pause(caches: &Caches, settings: &BackupSettings) -> Option<String> {
    let volume = caches.named(&PERSISTENT_VOLUMES, settings.claim.spec.as_ref()?.volume_name.as_deref()?)?;
    let node = node_of(&volume).filter(|_| settings.wants_wrapper() && is_large_and_plain(&json_of(&volume)))?;
    let Key { namespace, name } = settings.key();
    Some(format!(
        "unless node {node} has a disk with reflinks, each backup pauses writes for up to 10 s for each GiB of data. To shorten \
         that to a moment, run `kontiki volume move -n {namespace} {name} --to {node}`, which stops the pods once"
    ))
}

pub(super) fn set_ready(
    object: &VolumeBackup,
    (status, reason, message): Readiness<'_>,
    now: Timestamp,
) -> Option<PlannedRequest> {
    let mut after = object.status.clone().unwrap_or_default();
    condition::set(&mut after.conditions, Condition::ready(status, reason, message, now));
    patch_status(object, &object.status, &Some(after))
}

pub(super) fn set_saved(
    object: &VolumeBackup,
    backup: &Backup,
    claim_uid: Option<String>,
    now: Timestamp,
) -> Option<PlannedRequest> {
    let mut conditions = object.status.clone().unwrap_or_default().conditions;
    condition::set(&mut conditions, Condition::ready(Status::True, "Saved", "the repository has the backup", now));
    let (id, time) = (Some(backup.id.clone()), Some(Time::in_seconds(backup.time)));
    patch_status(object, &object.status, &Some(build!(VolumeBackupStatus { conditions, id, time, claim_uid })))
}

pub(super) fn patch_status<S: Serialize>(object: &impl Object, before: &S, after: &S) -> Option<PlannedRequest> {
    let patch = json!({"status": merge_diff::between(before, after)?});
    Some(Action::update_status(object, patch).into())
}

fn create(claim: &Key, mut object: impl Object) -> PlannedRequest {
    object.meta_mut().namespace = Some(claim.namespace.to_string());
    object.labels_mut().insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    Action::create(&object).into()
}
