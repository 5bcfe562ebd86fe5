//! Explains the objects of `kontiki.io/v1` by their condition Ready. AcmeCertificates have a module of their own.
//!
//! A failing backup is a finding about its claim, whichever object reports it, so the overview shows it once.

use kontiki_api::API_VERSION;
use kontiki_api::condition::{self, Condition, READY, Status};
use serde::Deserialize;

use super::object::{CLAIMS, Generic};
use super::{Cause, Finding};
use crate::any_kind::{Subject, Type};

pub(super) static BACKUP_POLICIES: Type = Type::new(API_VERSION, "VolumeBackupPolicy", "volumebackuppolicies", true);
pub(super) static CLUSTER_STATUSES: Type = Type::new(API_VERSION, "ClusterStatus", "clusterstatuses", false);
static BACKUPS: Type = Type::new(API_VERSION, "VolumeBackup", "volumebackups", true);
pub(super) static HOST_CLAIMS: Type = Type::new(API_VERSION, "HostClaim", "hostclaims", false);
pub(super) static NODE_STORAGES: Type = Type::new(API_VERSION, "NodeStorage", "nodestorages", false);
static REHEARSALS: Type = Type::new(API_VERSION, "BackupRehearsal", "backuprehearsals", false);
pub(super) static RESTORES: Type = Type::new(API_VERSION, "VolumeRestore", "volumerestores", false);
pub(super) static TYPES: [&Type; 7] =
    [&CLUSTER_STATUSES, &NODE_STORAGES, &BACKUP_POLICIES, &BACKUPS, &REHEARSALS, &RESTORES, &HOST_CLAIMS];

pub(super) const BACKUP_FIX: &str = "correct that, and try it with `kontiki volume backup`";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Conditions {
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BackupSpec {
    claim_name: String,
}

fn ready(object: &Generic) -> Option<Condition> {
    condition::find(&Conditions::deserialize(&object.status).ok()?.conditions, READY).cloned()
}

pub(super) fn failing_backup(claim: &Subject, why: String) -> Finding {
    Finding::new(claim, Cause::Backup, "is not being backed up as it asks").detail(why).fix(BACKUP_FIX)
}

pub(super) fn damaged_backups(claim: &Subject, damage: &str) -> Finding {
    let fix = "see which backups are left with `kontiki volume backups`, and try them with `kontiki backup rehearse`";
    Finding::new(claim, Cause::Backup, "has had damaged backups").detail(damage).fix(fix)
}

/// The failure that the object reports.
pub(super) fn failure(it: &Subject, object: &Generic) -> Option<Finding> {
    let Condition { reason, message, .. } = ready(object).filter(|ready| ready.status == Status::False)?;
    if it.r#type == REHEARSALS {
        let fix = "correct that, and repeat `kontiki backup rehearse`; or delete this object";
        return Some(Finding::new(it, Cause::Backup, "has failed").detail(message).fix(fix));
    }
    if it.r#type == RESTORES {
        let fix = format!(
            "correct that, and repeat the command; a restore that has ended is listed for a day, or until `kubectl delete {}`",
            it.label()
        );
        return Some(Finding::new(it, Cause::Condition, "has failed").detail(message).fix(fix));
    }
    if ![&BACKUP_POLICIES, &BACKUPS].contains(&&it.r#type) {
        return Some(Finding::new(it, Cause::Condition, "is not ready").detail(format!("{reason}: {message}")));
    }
    let claim = BackupSpec::deserialize(&object.spec).map_or_else(|_| it.name.clone(), |spec| spec.claim_name);
    Some(match reason.as_str() {
        "ClaimNotFound" => Finding::new(it, Cause::Backup, format!("has no claim {claim} to back up")).detail(message),
        "RepositoryDamaged" => damaged_backups(&Subject::new(&CLAIMS, &it.namespace, &claim), &message),
        _ => failing_backup(&Subject::new(&CLAIMS, &it.namespace, &claim), message),
    })
}

pub(super) fn diagnose(it: &Subject, object: &Generic) -> Finding {
    match (failure(it, object), ready(object)) {
        (Some(failure), _) if failure.object == *it => failure,
        (Some(failure), _) => Finding::because(it, "is not ready", vec![failure]),
        (None, Some(ready)) if ready.status == Status::True => Finding::healthy(it, "is ready").detail(ready.message),
        (None, Some(ready)) => Finding::in_progress(it, "is not ready yet").detail(ready.message),
        (None, None) => Finding::in_progress(it, "waits for its controller"),
    }
}
