//! The rules of the group `kontiki.io` that its schemas cannot state. Kubernetes has no such plugin.
//!
//! No object of the group is created while an upgrade can be rolled back. An earlier release would not see it, so it would outlive
//! its namespace, and a later owner of that name would find it.

use api::{
    Object,
    status::{Grouped, Status},
    validation::{Errors, Path},
};
use kontiki_api::{
    FEATURE_LEVEL, GROUP, is_built_in,
    repository::Repository,
    volume_backup::{parse_every, parse_max_pause},
};

use super::{Change, Operation};
use crate::error::Result;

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

async fn require_feature_level(change: &Change<'_>) -> Result<()> {
    let is_reached = || change.storage.store().feature_level() >= FEATURE_LEVEL;
    if !is_reached() {
        change.storage.barrier().await?;
    }
    let why = "the cluster's upgrade can still be rolled back to a release without this kind: run `kontiki upgrade --commit` first";
    if is_reached() {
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
        if change.old.is_some_and(|old| old.at("spec") != object.at("spec")) {
            errors.forbidden(&spec, "cannot be changed: create another VolumeBackup");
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
