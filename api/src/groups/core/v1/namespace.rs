//! `Namespace`. Its deletion waits for its contents and for `spec.finalizers`.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{View as _, core::v1::Namespace},
};

use crate::meta::check_distinct;
use crate::strategy::{Kind, Part, Scope, SelectableField, Subresource, VERBS_WITHOUT_DELETECOLLECTION, field_paths};
use crate::table::{Cell, age_column, column, name_column};

/// The label that carries a namespace's name, so that selectors can name namespaces.
pub const NAME_LABEL: &str = "kubernetes.io/metadata.name";

const FIELDS: [SelectableField; 1] = [SelectableField::text("status.phase")];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "namespaces",
    short_names: &["ns"],
    scope: Scope::Cluster,
    verbs: VERBS_WITHOUT_DELETECOLLECTION,
    subresources: &[Subresource::new("finalize", "Namespace", &["update"]), Subresource::STATUS],
    parts: &[Part { name: "finalize", prepare: prepare_for_finalize, check: |_, _, _| {} }],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[name_column(), column("Status", "Whether the namespace is Active or Terminating."), age_column()],
    cells,
    name_rule: names::dns1123_label,
    defaults,
    on_create,
    on_update,
    check,
    check_status_update,
    on_delete,
    held: |namespace| !Namespace::of(namespace).spec().finalizers().is_empty(),
    ..Kind::BASE.for_type(&types::CORE_V1_NAMESPACE)
};

fn cells(namespace: &Object) -> Vec<Cell> {
    vec![Namespace::of(namespace).status().phase().into()]
}

fn on_delete(namespace: &mut Object) {
    let mut namespace = Namespace::edit(namespace);
    namespace.status().phase().set("Terminating");
    namespace.metadata().deletion_grace_period_seconds().unset();
}

fn defaults(namespace: &mut Struct) {
    Namespace::edit(&mut *namespace).status().phase().set_default("Active");
    let name = Namespace::of(&*namespace).metadata().name().to_owned();
    if !name.is_empty() {
        Namespace::edit(namespace).metadata().labels().insert(NAME_LABEL, name);
    }
}

fn on_create(namespace: &mut Object) {
    defaults(&mut namespace.body);
    let mut namespace = Namespace::edit(namespace);
    namespace.status().phase().set("Active");
    if !namespace.view().spec().finalizers().contains("kubernetes") {
        namespace.spec().finalizers().push("kubernetes");
    }
}

/// What is written to `finalize` is no word on how the namespace is.
fn prepare_for_finalize(new: &mut Object, old: &Object) {
    defaults(&mut new.body);
    Namespace::edit(new).status().copy_from(*Namespace::of(old).status());
}

/// Only `finalize` changes the finalizers of a namespace.
fn on_update(new: &mut Object, old: &Object) {
    defaults(&mut new.body);
    Namespace::edit(new).spec().copy_from(*Namespace::of(old).spec());
}

fn check(namespace: &Object, errors: &mut Errors) {
    let path = Path::SPEC.field("finalizers");
    for finalizer in Namespace::of(namespace).spec().finalizers() {
        errors.check(&path, finalizer, names::qualified_name);
        check_distinct(finalizer, &path, errors);
    }
}

fn check_status_update(new: &Object, _: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    let (phase, deleting) = (Namespace::of(new).status().phase(), new.is_deleting());
    if !deleting && phase != "Active" {
        errors.invalid(&path.field("Phase"), phase, "may only be 'Active' if `deletionTimestamp` is empty");
    } else if deleting && phase != "Terminating" {
        errors.invalid(&path.field("Phase"), phase, "may only be 'Terminating' if `deletionTimestamp` is not empty");
    }
}
