//! `CustomResourceDefinition` (CRD). [`crate::custom`] turns one into served kinds.

use apimachinery::{
    object::Object,
    schema::types,
    structural::{is_known_format, visit},
    validation::quoted,
    value::Struct,
    view::{
        View as _,
        apiextensions::v1::{CustomResourceDefinition, JSONSchemaProps},
    },
};
use serde_json::Value;

use crate::meta::check_ratcheted;
use crate::strategy::{Generation, Kind, Scope, Subresource};
use crate::table::{Cell, Column, column, name_column, wide};
use crate::warnings::Warnings;

mod check;
mod naming;

pub use crate::meta::CLEANUP_FINALIZER;
pub use naming::{conditions_true, settle};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "customresourcedefinitions",
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        column("Scope", "Whether the objects are namespaced."),
        column("Versions", "The served versions."),
        Column { kind: "date", ..column("Created At", "When the server created the definition.") },
        wide("Group", "The API group."),
        wide("Kind", "The kind of the objects."),
        wide("ShortNames", "The short names of the resource."),
        Column { kind: "boolean", ..wide("Established", "Whether the resource is served.") },
    ],
    cells,
    generation: Generation::Spec,
    unconditional_update: false,
    defaults,
    on_create,
    on_update,
    on_status_update,
    check: check::check,
    check_update: check::check_update,
    check_status_update: |new, old, errors| check_ratcheted(new, old, check::check_status, errors),
    on_delete,
    warnings,
    ..Kind::BASE.for_type(&types::APIEXTENSIONS_V1_CUSTOM_RESOURCE_DEFINITION)
};

fn cells(definition: &Object) -> Vec<Cell> {
    let spec = CustomResourceDefinition::of(definition).spec();

    let served = spec.versions().iter().filter(|version| version.served());
    let mut versions: Vec<String> = served
        .map(|version| format!("{}{}", version.name(), if version.storage() { "(storage)" } else { "" }))
        .collect();
    versions.sort_unstable();

    vec![
        spec.scope().into(),
        versions.join(",").into(),
        spec.group().into(),
        spec.names().kind().into(),
        spec.names().short_names().to_vec().join(",").into(),
        conditions_true(definition, "Established").into(),
    ]
}

fn defaults(definition: &mut Struct) {
    let mut definition = CustomResourceDefinition::edit(definition);
    let mut spec = definition.spec();
    let mut names = spec.names();
    let kind = names.view().kind().to_owned();
    if !kind.is_empty() {
        if names.view().singular().is_empty() {
            names.singular().set(kind.to_lowercase());
        }
        if names.view().list_kind().is_empty() {
            names.list_kind().set(format!("{kind}List"));
        }
    }
    let mut conversion = spec.conversion();
    if !conversion.view().is_set() {
        conversion.strategy().set("None");
    }
    if conversion.view().webhook().client_config().service().is_set() {
        conversion.webhook().client_config().service().port().set_default(443_i64);
    }
}

fn storage_version(definition: &Object) -> Option<&str> {
    let versions = CustomResourceDefinition::of(definition).spec().versions();
    versions.iter().find(|version| version.storage()).map(|version| version.name())
}

fn on_create(definition: &mut Object) {
    if let Some(version) = storage_version(definition).map(str::to_owned) {
        CustomResourceDefinition::edit(definition).status().stored_versions().set(vec![version]);
    }
}

/// A version that becomes the one to store in may have objects stored in it from now on.
fn on_update(new: &mut Object, _old: &Object) {
    let Some(version) = storage_version(new).map(str::to_owned) else { return };
    let mut new = CustomResourceDefinition::edit(new);
    if !new.view().status().stored_versions().contains(&version) {
        new.status().stored_versions().push(version);
    }
}

/// An empty list of stored versions defaults to the storage version.
fn on_status_update(new: &mut Object, _old: &Object) {
    if CustomResourceDefinition::of(&*new).status().stored_versions().is_empty() {
        on_create(new);
    }
}

/// Objects go before their definition.
fn on_delete(definition: &mut Object) {
    if !definition.finalizers().any(|finalizer| finalizer == CLEANUP_FINALIZER) {
        CustomResourceDefinition::edit(definition).metadata().finalizers().push(CLEANUP_FINALIZER);
    }
}

fn warnings(definition: &Object, warnings: &mut Warnings) {
    let mut said: Vec<String> = vec![];
    for version in crate::custom::Definition::new(definition).versions() {
        visit(&version.schema(), &mut |schema| said.extend(oddities(schema)));
    }
    said.sort_unstable();
    said.dedup();
    said.into_iter().for_each(|text| warnings.say(text));
}

/// What a schema says in vain.
fn oddities(schema: &Value) -> impl Iterator<Item = String> + use<> {
    let schema = JSONSchemaProps::of(schema);
    let format = Some(schema.format()).filter(|format| schema.type_() == "string" && !format.is_empty());
    let format = format.filter(|format| !is_known_format("string", format));
    let of = Some(JSONSchemaProps::of(schema.items()).type_())
        .filter(|ty| schema.x_kubernetes_list_type() == Some("set") && matches!(*ty, "array" | "object"));
    let set = of.map(|ty| format!("x-kubernetes-list-type: set for items of type \"{ty}\" is not supported by server-side apply or CEL validation rules"));
    format.map(|format| format!("unrecognized format {}", quoted(format))).into_iter().chain(set)
}

#[cfg(test)]
mod tests;
