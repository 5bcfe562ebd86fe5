//! The rules of the group `kontiki.io` that its schemas cannot state. Kubernetes has no such plugin.
//!
//! No object of the group is created below its feature level. A master of an earlier release would not see it, so it would outlive
//! its namespace, and a later owner of that name would find it.

use std::collections::BTreeSet;

use apimachinery::{
    Object,
    quantity::Quantity,
    validation::{Errors, Path},
    view::{List, Unstructured, View as _, apiextensions::v1::CustomResourceDefinition},
};
use kontiki_api::{
    FEATURE_LEVEL, GROUP, is_built_in,
    local_storage::is_handle,
    repository::Repository,
    volume_backup::{parse_every, parse_max_pause},
};

use super::Change;
use crate::error::Result;

const RESTORED_CLAIMS_MAX: usize = 500;

apimachinery::view! {
    /// The spec of a VolumeBackupPolicy or a BackupRehearsal.
    struct Schedule, ScheduleMut {
        "every" every: Option<&'a str>,
        "maxPause" max_pause: Option<&'a str>,
    }

    struct BackupSpec, BackupSpecMut {
        "claimName" claim_name: &'a str,
        "id" id: Option<&'a str>,
        "verify" verify: bool,
    }

    struct BackupStatus, BackupStatusMut {
        "id" id: Option<&'a str>,
    }

    struct RestoreSpec, RestoreSpecMut {
        "namespace" namespace: Option<&'a str>,
        "sourceNamespace" source_namespace: Option<&'a str>,
        "node" node: Option<&'a str>,
        "mode" mode: &'a str,
        "claims" claims: List<'a, RestoredClaim<'a>>,
    }

    struct RestoredClaim, RestoredClaimMut {
        "name" name: &'a str,
        "backup" backup: Option<&'a str>,
        "size" size: Option<&'a str>,
    }
}

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    let mut errors = Errors::default();
    if change.creates("apiextensions.k8s.io", "customresourcedefinitions") {
        let spec = CustomResourceDefinition::like(object).spec();
        if is_built_in(spec.group(), spec.names().plural()) {
            errors.invalid(&Path::SPEC.field("group"), GROUP, "has this kind built in: use your own group");
        }
    } else if is_built_in(change.kind.group, change.kind.plural) {
        require_feature_level(change).await?;
        check(change, object, &mut errors);
    }
    change.refuse_invalid(object, &errors)
}

async fn require_feature_level(change: &Change<'_>) -> Result<()> {
    let is_reached = || change.storage.store().feature_level() >= FEATURE_LEVEL;
    if !is_reached() {
        change.storage.barrier().await?;
    }
    if is_reached() {
        return Ok(());
    }

    let why = "the cluster's data is at an old feature level until every master runs this version: start, upgrade or remove the others";
    Err(change.forbidden(change.name, why))
}

fn check(change: &Change<'_>, object: &Object, errors: &mut Errors) {
    let spec = Path::SPEC;
    let given = Unstructured::of(object).spec();
    let is_changed = || change.old.is_some_and(|old| Unstructured::of(old).spec() != given);
    if change.is(GROUP, "volumebackuppolicies") {
        let schedule = Schedule::of(given);
        let every = schedule.every().and_then(|value| Some(("every", value, parse_every(value).err()?)));
        let pause = schedule.max_pause().and_then(|value| Some(("maxPause", value, parse_max_pause(value).err()?)));
        for (field, value, rule) in every.into_iter().chain(pause) {
            errors.invalid(&spec.field(field), value, format!("must be {rule}"));
        }
    } else if change.is(GROUP, "volumebackups") {
        let backup = BackupSpec::of(given);
        let claim = backup.claim_name();
        if !(Repository { namespace: change.namespace.to_owned(), claim: claim.to_owned() }).is_valid() {
            errors.invalid(&spec.field("claimName"), claim, "must be the name of a PersistentVolumeClaim");
        }
        if change.old.is_none() && backup.verify() && backup.id().is_some() {
            errors.forbidden(&spec.field("verify"), "is done before a new backup: leave out spec.id");
        }
        if is_changed() {
            errors.forbidden(&spec, "cannot be changed: create another VolumeBackup");
        }
    } else if change.is(GROUP, "backuprehearsals") {
        if let Some(value) = Schedule::of(given).every()
            && let Err(rule) = parse_every(value)
        {
            errors.invalid(&spec.field("every"), value, format!("must be {rule}"));
        }
    } else if change.is(GROUP, "volumerestores") {
        if is_changed() {
            errors.forbidden(&spec, "cannot be changed: create another VolumeRestore");
        }
        check_restore(RestoreSpec::of(given), errors);
    }
}

fn check_restore(restore: RestoreSpec<'_>, errors: &mut Errors) {
    let spec = Path::SPEC;
    let is_name = |name: &str| Repository { namespace: name.to_owned(), claim: name.to_owned() }.is_valid();
    for (field, name) in
        [("namespace", restore.namespace()), ("sourceNamespace", restore.source_namespace()), ("node", restore.node())]
    {
        if let Some(name) = name.filter(|name| !is_name(name)) {
            errors.invalid(&spec.field(field), name, "must be the name of an object");
        }
    }
    let is_move = restore.mode() == "Move";
    let of_move = "a move takes the claim's present data: leave this out";
    if is_move && restore.source_namespace().is_some() {
        errors.forbidden(&spec.field("sourceNamespace"), of_move);
    }
    let claims = restore.claims();
    let (path, mut names) = (spec.field("claims"), BTreeSet::new());
    if !(1..=RESTORED_CLAIMS_MAX).contains(&claims.len()) {
        return errors.forbidden(&path, format!("must name from 1 to {RESTORED_CLAIMS_MAX} claims"));
    }
    for (path, claim) in path.items(claims.iter()) {
        let name = claim.name();
        if !is_name(name) || !names.insert(name) {
            errors.invalid(
                &path.field("name"),
                name,
                "must be the name of a PersistentVolumeClaim, and be listed once",
            );
        }
        match claim.backup() {
            Some(_) if is_move => errors.forbidden(&path.field("backup"), of_move),
            Some(backup) if !is_handle(backup) => {
                errors.invalid(&path.field("backup"), backup, "must be the ID of a backup, or the UID of a claim");
            }
            _ => {}
        }
        if let Some(size) = claim.size().filter(|size| !size.parse::<Quantity>().is_ok_and(|it| it.value() > 0)) {
            errors.invalid(&path.field("size"), size, "must be a size such as 20Gi");
        }
    }
}

pub(super) fn warn_of_deletion(change: &Change<'_>) {
    if change.is(GROUP, "volumebackups") && BackupStatus::of(Unstructured::of(change.old).status()).id().is_some() {
        change
            .warnings
            .add("the backup stays in its repository until it expires, and is listed again while its claim exists");
    }
}
