//! Shows a claim's backups to its namespace: as a VolumeBackupPolicy with their health, and a VolumeBackup for each.
//!
//! Everything here follows from the volume's record, so the objects appear by themselves when an upgrade is committed, and return
//! when they are deleted. No backup waits for this module. The VolumeBackups of an earlier claim of the same name are left alone,
//! since its backups never expire. A policy has no owner, because a restore replaces the claim and must not take its settings along.

use client::Key;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use kontiki_api::build;
use kontiki_api::condition::{self, Condition, READY, Status, Time};
use kontiki_api::local_storage::DRIVER;
use kontiki_api::repository::{Backup, STATE, State};
use kontiki_api::volume_backup::{
    VolumeBackup, VolumeBackupPolicy, VolumeBackupPolicySpec, VolumeBackupSpec, VolumeBackupStatus,
};
use kube::ResourceExt;
use serde::Serialize;
use serde_json::json;

use super::backup_settings::BackupSettings;
use crate::framework::Context;
use crate::framework::caches::resources::{
    NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, VOLUME_BACKUP_POLICIES, VOLUME_BACKUPS,
};
use crate::framework::caches::{Caches, decode};
use crate::framework::plan::{Act, Action, Pace, Plan, merge_diff};
use crate::meta::at_revision;

pub(super) const FAILED_REASON: &str = "BackupFailed";
/// The label of the objects that no user has created.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "kontiki");
/// It leaves room for an ID in an object's name.
const PREFIX_BYTES_MAX: usize = 244;

/// The status, reason and message of the condition Ready.
type Readiness<'a> = (Status, &'a str, &'a str);

const NO_CLAIM: Readiness<'_> =
    (Status::False, "ClaimNotFound", "there is no such PersistentVolumeClaim: create it, or delete this object");
const NO_VOLUME: Readiness<'_> = (Status::Unknown, "WaitingForVolume", "the claim has no volume yet");
const NOT_LOCAL: Readiness<'_> = (
    Status::False,
    "UnsupportedVolume",
    "only volumes of local.kontiki.io are backed up: use the tools of the claim's storage",
);
const PENDING: Readiness<'_> = (Status::Unknown, "Pending", "the backup has not been made yet");
const NOT_LISTED: Readiness<'_> =
    (Status::Unknown, "NotListed", "the claim's volume lists no such backup; a restore looks for it in the repository");

fn backups_of(caches: &Caches, claim: &Key) -> Vec<VolumeBackup> {
    caches.of(&VOLUME_BACKUPS).by_term(&claim.to_string()).iter().filter_map(|it| decode(&VOLUME_BACKUPS, it)).collect()
}

/// The oldest VolumeBackup that asks for a new backup of the claim.
pub(super) fn next_request(caches: &Caches, claim: &Key) -> Option<VolumeBackup> {
    let requests =
        caches.requests_for_backups(claim).into_iter().filter_map(|it| decode::<VolumeBackup>(&VOLUME_BACKUPS, &it));
    requests.min_by_key(|request| (request.creation_timestamp(), request.name_any()))
}

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Plan {
    let (caches, mut plan) = (context.caches, Plan::default());
    let namespace = caches.get(&NAMESPACES, &Key::new("", key.namespace.clone()));
    if !caches.has_kontiki_api() || namespace.is_some_and(|namespace| namespace.object.header().deleting) {
        return plan;
    }
    let claim = caches.typed::<Claim>(&PERSISTENT_VOLUME_CLAIMS, key);
    let record = claim.as_ref().ok_or(NO_CLAIM).and_then(|claim| record_of(caches, claim));
    let settings = claim.map(|claim| BackupSettings::of(caches, claim));
    let claim_uid = settings.as_ref().and_then(|settings| settings.claim.uid());
    let mut acts = Vec::from_iter(tend_policy(context, key, settings.as_ref(), &record));
    let (objects, listed) = (backups_of(caches, key), record.as_ref().map_or(&[][..], |record| &record.backups));
    for object in &objects {
        let ready = object.status.as_ref().and_then(|status| condition::find(&status.conditions, READY));
        let is_of_claim = object.status.as_ref().is_some_and(|status| status.claim_uid == claim_uid);
        acts.extend(match (object.id(), &record) {
            (None, Err(obstacle)) => set_ready(object, *obstacle, context.now),
            (None, Ok(_)) if ready.is_some_and(|ready| ready.reason == FAILED_REASON) => None,
            (None, Ok(_)) => set_ready(object, PENDING, context.now),
            (Some(id), _) => match listed.iter().find(|backup| backup.id == id) {
                Some(backup) => set_saved(object, backup, claim_uid.clone(), context.now),
                None if is_of_claim && !listed.is_empty() => Some(delete(VOLUME_BACKUPS, object)),
                None if ready.is_none() => set_ready(object, NOT_LISTED, context.now),
                None => None,
            },
        });
    }
    // The newest may be the answer to a request, which is about to get its ID.
    let unclaimed = listed.len().saturating_sub(objects.iter().any(|object| object.id().is_none()).into());
    let missing = listed[..unclaimed].iter().filter(|backup| objects.iter().all(|it| it.id() != Some(&backup.id)));
    for Backup { id, .. } in missing {
        let name = format!("{}-{id}", format!("{:.PREFIX_BYTES_MAX$}", key.name).trim_end_matches(['.', '-']));
        let spec = build!(VolumeBackupSpec { claim_name: key.name.to_string(), id: Some(id.clone()) });
        acts.push(create(VOLUME_BACKUPS, key, VolumeBackup::new(&name, spec)));
    }
    plan.step(Pace::Together, acts);
    plan
}

/// The record of the claim's volume, or why the claim cannot be backed up.
fn record_of(caches: &Caches, claim: &Claim) -> Result<State, Readiness<'static>> {
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).ok_or(NO_VOLUME)?;
    let volume = caches.typed::<PersistentVolume>(&PERSISTENT_VOLUMES, &Key::new("", name)).ok_or(NO_VOLUME)?;
    let spec = volume.spec.as_ref().ok_or(NO_VOLUME)?;
    spec.claim_ref.as_ref().filter(|reference| reference.uid == claim.uid()).ok_or(NO_VOLUME)?;
    spec.csi.as_ref().filter(|csi| csi.driver == DRIVER).ok_or(NOT_LOCAL)?;
    Ok(State::parse(volume.annotations().get(STATE).map_or("", String::as_str)))
}

/// A claim gets a policy when it asks for backups by annotation, or has had one. That policy goes again unless a user has filled it in.
fn tend_policy(
    context: &Context<'_>,
    key: &Key,
    settings: Option<&BackupSettings>,
    record: &Result<State, Readiness<'_>>,
) -> Option<Act> {
    let every = settings.map(BackupSettings::every);
    let is_scheduled = every.is_some_and(|every| every != "off");
    let is_needed = is_scheduled || record.as_ref().is_ok_and(|record| *record != State::default());
    let Some(policy) = context.caches.typed::<VolumeBackupPolicy>(&VOLUME_BACKUP_POLICIES, key) else {
        let empty = VolumeBackupPolicy::new(&key.name, VolumeBackupPolicySpec::default());
        return is_needed.then(|| create(VOLUME_BACKUP_POLICIES, key, empty));
    };
    let is_automatic = policy.labels().get(MANAGED_BY.0).is_some_and(|value| value == MANAGED_BY.1);
    if !is_needed && is_automatic && policy.spec == VolumeBackupPolicySpec::default() {
        return Some(delete(VOLUME_BACKUP_POLICIES, &policy));
    }
    let newest = record.as_ref().ok().and_then(|record| record.backups.last());
    let (status, reason, message) = match record {
        Err(obstacle) => *obstacle,
        Ok(State { error: Some(error), .. }) => (Status::False, FAILED_REASON, error.as_str()),
        Ok(_) if !is_scheduled => (Status::True, "NotScheduled", "backups are made only on request"),
        Ok(_) if newest.is_some() => (Status::True, "BackedUp", "the last backup has succeeded"),
        Ok(_) => PENDING,
    };
    let mut after = policy.status.clone().unwrap_or_default();
    let mut ready = Condition::ready(status, reason, message, context.now);
    ready.observed_generation = policy.metadata.generation;
    condition::set(&mut after.conditions, ready);
    (after.every, after.last_backup_time) =
        (every.map(str::to_owned), newest.map(|backup| Time::in_seconds(backup.time)));
    patch_status(VOLUME_BACKUP_POLICIES, &policy, &policy.status, &Some(after))
}

pub(super) fn set_ready(
    object: &VolumeBackup,
    (status, reason, message): Readiness<'_>,
    now: Timestamp,
) -> Option<Act> {
    let mut after = object.status.clone().unwrap_or_default();
    condition::set(&mut after.conditions, Condition::ready(status, reason, message, now));
    patch_status(VOLUME_BACKUPS, object, &object.status, &Some(after))
}

pub(super) fn set_saved(
    object: &VolumeBackup,
    backup: &Backup,
    claim_uid: Option<String>,
    now: Timestamp,
) -> Option<Act> {
    let mut conditions = object.status.clone().unwrap_or_default().conditions;
    condition::set(&mut conditions, Condition::ready(Status::True, "Saved", "the repository has the backup", now));
    let (id, time) = (Some(backup.id.clone()), Some(Time::in_seconds(backup.time)));
    patch_status(
        VOLUME_BACKUPS,
        object,
        &object.status,
        &Some(build!(VolumeBackupStatus { conditions, id, time, claim_uid })),
    )
}

fn key_of(object: &impl ResourceExt) -> Key {
    Key::new(object.namespace().unwrap_or_default(), object.name_any())
}

fn patch_status<S: Serialize>(
    resource: client::Resource,
    object: &impl ResourceExt,
    before: &S,
    after: &S,
) -> Option<Act> {
    let patch =
        at_revision(json!({"status": merge_diff::between(before, after)?}), object.resource_version().as_deref());
    Some(Action::Patch { resource, key: key_of(object), subresource: "status", patch }.into())
}

fn create(resource: client::Resource, claim: &Key, mut object: impl ResourceExt + Serialize) -> Act {
    object.meta_mut().namespace = Some(claim.namespace.to_string());
    object.labels_mut().insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    Action::Create { resource, body: json!(object) }.into()
}

fn delete(resource: client::Resource, object: &impl ResourceExt) -> Act {
    let (key, uid) = (key_of(object), object.uid().unwrap_or_default());
    Action::Delete { resource, key, uid, grace_seconds: None, foreground: false }.into()
}
