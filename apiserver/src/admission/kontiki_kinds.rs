//! The rules of the group `kontiki.io` that its schemas cannot state. Kubernetes has no such plugin.
//!
//! No object of the group is created while an upgrade can be rolled back. An earlier release would not see it, so it would outlive
//! its namespace, and a later owner of that name would find it.

use std::collections::BTreeSet;

use api::{
    Object,
    status::{Grouped, Status},
    validation::{Errors, Path},
};
use apimachinery::quantity::Quantity;
use kontiki_api::{
    FEATURE_LEVEL, GROUP, is_built_in,
    local_storage::is_handle,
    repository::Repository,
    volume_backup::{parse_every, parse_max_pause},
};

use super::{Change, Operation};
use crate::error::Result;

const RESTORED_CLAIMS_MAX: usize = 500;

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    let mut errors = Errors::default();
    if change.is("apiextensions.k8s.io", "customresourcedefinitions") && change.operation == Operation::Create {
        if is_built_in(object.str_at("spec.group"), object.str_at("spec.names.plural")) {
            errors.invalid(
                &Path::Root.field("spec").field("group"),
                GROUP,
                "has this kind built in: use your own group",
            );
        }
    } else if is_built_in(change.kind.group, change.kind.plural) {
        require_feature_level(change).await?;
        check(change, object, &mut errors);
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(Status::invalid(change.kind.grouped_kind(), object.name(), &errors).into())
    }
}

/// Whether the cluster is past a rollback to 0.2.0.
pub(super) async fn is_committed(change: &Change<'_>) -> Result<bool> {
    let is_reached = || change.storage.store().feature_level() >= FEATURE_LEVEL;
    if !is_reached() {
        change.storage.barrier().await?;
    }
    Ok(is_reached())
}

async fn require_feature_level(change: &Change<'_>) -> Result<()> {
    let why = "the cluster's upgrade can still be rolled back to a release without this kind: run `kontiki upgrade --commit` first";
    if is_committed(change).await? {
        Ok(())
    } else {
        Err(Status::forbidden(Grouped::new(GROUP, change.kind.plural), change.name, why).into())
    }
}

fn check(change: &Change<'_>, object: &Object, errors: &mut Errors) {
    let spec = Path::Root.field("spec");
    let text = |field: &str| object.at("spec")?.get(field)?.as_str();
    if change.is(GROUP, "volumebackuppolicies") {
        let every = text("every").and_then(|value| Some(("every", value, parse_every(value).err()?)));
        let pause = text("maxPause").and_then(|value| Some(("maxPause", value, parse_max_pause(value).err()?)));
        for (field, value, rule) in every.into_iter().chain(pause) {
            errors.invalid(&spec.field(field), value, format!("must be {rule}"));
        }
    } else if change.is(GROUP, "volumebackups") {
        let claim = text("claimName").unwrap_or_default();
        if !(Repository { namespace: change.namespace.to_owned(), claim: claim.to_owned() }).is_valid() {
            errors.invalid(&spec.field("claimName"), claim, "must be the name of a PersistentVolumeClaim");
        }
        let verifies = object.at("spec.verify").and_then(|it| it.as_bool()) == Some(true);
        if change.old.is_none() && verifies && text("id").is_some() {
            errors.forbidden(&spec.field("verify"), "is done before a new backup: leave out spec.id");
        }
        if change.old.is_some_and(|old| old.at("spec") != object.at("spec")) {
            errors.forbidden(&spec, "cannot be changed: create another VolumeBackup");
        }
    } else if change.is(GROUP, "backuprehearsals") {
        if let Some((value, rule)) = text("every").and_then(|value| Some((value, parse_every(value).err()?))) {
            errors.invalid(&spec.field("every"), value, format!("must be {rule}"));
        }
    } else if change.is(GROUP, "volumerestores") {
        if change.old.is_some_and(|old| old.at("spec") != object.at("spec")) {
            errors.forbidden(&spec, "cannot be changed: create another VolumeRestore");
        }
        check_restore(object, errors);
    }
}

fn check_restore(object: &Object, errors: &mut Errors) {
    let spec = Path::Root.field("spec");
    let is_name = |name: &str| Repository { namespace: name.to_owned(), claim: name.to_owned() }.is_valid();
    let text = |field: &str| object.at("spec")?.get(field)?.as_str();
    for field in ["namespace", "sourceNamespace", "node"] {
        if let Some(name) = text(field).filter(|name| !is_name(name)) {
            errors.invalid(&spec.field(field), name, "must be the name of an object");
        }
    }
    let (is_move, of_move) = (text("mode") == Some("Move"), "a move takes the claim's present data: leave this out");
    if is_move && text("sourceNamespace").is_some() {
        errors.forbidden(&spec.field("sourceNamespace"), of_move);
    }
    let claims = object.at("spec").map_or(&[][..], |spec| spec.items_at("claims"));
    let (path, mut names) = (spec.field("claims"), BTreeSet::new());
    if !(1..=RESTORED_CLAIMS_MAX).contains(&claims.len()) {
        return errors.forbidden(&path, format!("must name from 1 to {RESTORED_CLAIMS_MAX} claims"));
    }
    for (index, claim) in claims.iter().enumerate() {
        let (path, name) = (path.index(index), claim.str_at("name"));
        if !is_name(name) || !names.insert(name) {
            errors.invalid(
                &path.field("name"),
                name,
                "must be the name of a PersistentVolumeClaim, and be listed once",
            );
        }
        match claim.get("backup").and_then(|it| it.as_str()) {
            Some(_) if is_move => errors.forbidden(&path.field("backup"), of_move),
            Some(backup) if !is_handle(backup) => {
                errors.invalid(&path.field("backup"), backup, "must be the ID of a backup, or the UID of a claim");
            }
            _ => {}
        }
        if let Some(size) = claim
            .get("size")
            .and_then(|it| it.as_str())
            .filter(|size| !size.parse::<Quantity>().is_ok_and(|it| it.value() > 0))
        {
            errors.invalid(&path.field("size"), size, "must be a size such as 20Gi");
        }
    }
}

pub(super) fn warn_of_deletion(change: &Change<'_>) {
    if change.is(GROUP, "volumebackups") && change.old.is_some_and(|old| old.at("status.id").is_some()) {
        change
            .warnings
            .add("the backup stays in its repository until it expires, and is listed again while its claim exists");
    }
}
