//! `StorageVersionMigration`: a one-time request to rewrite all objects of a resource.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, storagemigration::v1::StorageVersionMigration},
};

use crate::groups::immutable;
use crate::strategy::{Kind, Scope, Subresource};
use crate::table::{Cell, column, name_column};

/// How a migration ends.
const ENDS: [&str; 2] = ["Succeeded", "Failed"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "storageversionmigrations",
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    columns: &[name_column(), column("Resource", "The resource to migrate."), column("Status", "How far it has come.")],
    cells,
    check,
    check_update: immutable::check_spec,
    check_status_update,
    ..Kind::BASE.for_type(&types::STORAGEMIGRATION_V1_STORAGE_VERSION_MIGRATION)
};

fn cells(migration: &Object) -> Vec<Cell> {
    let resource = StorageVersionMigration::of(migration).spec().resource();
    let name = format!("{}.{}", resource.resource(), resource.group());
    let status = ENDS.into_iter().chain(["Running"]).find(|condition| is_true(migration, condition));
    vec![name.trim_end_matches('.').into(), status.unwrap_or("Unknown").into()]
}

fn check(migration: &Object, errors: &mut Errors) {
    let spec = StorageVersionMigration::of(migration).spec();
    let path = Path::SPEC.field("resource");
    let (group, resource) = (spec.resource().group(), spec.resource().resource());
    errors.check_unless_empty(&path.field("group"), group, names::dns1123_subdomain);
    errors.check_required(&path.field("resource"), resource, names::dns1035_label);
}

fn is_true(migration: &Object, kind: &str) -> bool {
    let conditions = StorageVersionMigration::of(migration).status().conditions();
    conditions.iter().any(|condition| condition.type_() == kind && condition.status() == "True")
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let status = StorageVersionMigration::of(new).status();
    let path = Path::STATUS;
    let (now, before) = (status.resource_version(), StorageVersionMigration::of(old).status().resource_version());
    if !before.is_empty() && now != before {
        errors.invalid(&path.field("resourceVersion"), now, "field is immutable");
    }
    let path = path.field("conditions");
    let shown = || status.conditions().shown();
    if ENDS.iter().all(|end| is_true(new, end)) {
        errors.invalid(&path, shown(), "Both success and failed conditions cannot be true at the same time");
    }
    for end in ENDS.iter().filter(|end| is_true(old, end) && !is_true(new, end)) {
        let detail = format!("{end} condition cannot be set to false once it is true");
        errors.invalid(&path, shown(), detail);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, update_errors, written};

    const WHOLE: &str = "spec: {resource: {group: apps, resource: deployments}}";

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, WHOLE, &[]),
            (&KIND, "spec: {resource: {resource: secrets}}", &[]),
            (&KIND, "{}", &["spec.resource.resource: Required value"]),
        ]);
        let told = update_errors(&KIND, WHOLE, "spec: {resource: {resource: secrets}}");
        assert!(told[0].starts_with("spec: Invalid value: {") && told[0].ends_with("field is immutable"));
    }

    #[test]
    fn a_migration_ends_once() {
        let with = |conditions: &str| {
            let mut object = created(&KIND, WHOLE);
            let status = written(&KIND, &format!("status: {{conditions: [{conditions}]}}"));
            crate::strategy::copy_field(&mut object.body, &status.body, "status");
            object
        };
        let time = "lastTransitionTime: '2026-01-01T00:00:00Z', reason: r, message: m";
        let done = with(&format!("{{type: Succeeded, status: 'True', {time}}}"));
        assert!(KIND.validate_status_update(&done, &with("")).is_empty());
        assert_eq!(KIND.validate_status_update(&with(""), &done).len(), 1);
        let both =
            with(&format!("{{type: Succeeded, status: 'True', {time}}}, {{type: Failed, status: 'True', {time}}}"));
        assert_eq!(KIND.validate_status_update(&both, &with("")).len(), 1);
    }
}
