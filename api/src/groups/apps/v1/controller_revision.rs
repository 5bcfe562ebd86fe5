//! `ControllerRevision`: a saved template of a StatefulSet or DaemonSet, for rollbacks.

use apimachinery::{
    object::Object,
    schema::{split_api_version, types},
    validation::{Errors, Path},
    view::{View as _, apps::v1::ControllerRevision, meta::v1::OwnerReference},
};

use crate::groups::core::v1::pod_spec::check_not_negative;
use crate::meta::check_immutable;
use crate::status::Grouped;
use crate::strategy::Kind;
use crate::table::{Cell, age_column, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "controllerrevisions",
    columns: &[
        name_column(),
        column("Controller", "The object that owns this revision."),
        column("Revision", "The number of the revision, counted from 1."),
        age_column(),
    ],
    cells,
    check,
    check_update: |new, old, errors| {
        let [new, old] = [new, old].map(|revision| ControllerRevision::of(revision).data().as_node());
        check_immutable(new, old, &Path::Root.field("data"), errors);
    },
    ..Kind::BASE.for_type(&types::APPS_V1_CONTROLLER_REVISION)
};

fn cells(revision: &Object) -> Vec<Cell> {
    let owners = ControllerRevision::of(revision).metadata().owner_references();
    let controller = owners.iter().find(|owner| owner.controller() == Some(true));
    let name = |owner: OwnerReference<'_>| {
        let group = split_api_version(owner.api_version()).0;
        let kind = owner.kind().to_lowercase();
        format!("{}/{}", Grouped::new(group, &kind), owner.name())
    };
    let controller = controller.map_or_else(|| "<none>".to_owned(), name);
    let number = ControllerRevision::of(revision).revision();
    vec![controller.into(), number.into()]
}

fn check(revision: &Object, errors: &mut Errors) {
    let path = Path::Root.field("data");
    match ControllerRevision::of(revision).data().as_node().map(|data| data.as_raw().unwrap_or("{}")) {
        None => errors.required(&path, "data is mandatory"),
        Some(raw) if !raw.trim_start().starts_with('{') => errors.required(&path, "data must be a valid JSON object"),
        Some(_) => {}
    }
    check_not_negative(ControllerRevision::of(revision).revision(), &Path::Root.field("revision"), errors);
}
