//! `CustomResourceDefinition` (CRD). [`crate::custom`] turns one into served kinds.

use jiff::Timestamp;
use serde_json::Value;

use crate::object::Object;
use crate::schema::types;
use crate::strategy::{Generation, Kind, READ_AND_CHANGE, Scope, Subresource};
use crate::structural::{is_known_format, visit};
use crate::table::{Column, Row, column, name_column};
use crate::validation::{Errors, quoted};
use crate::value::{Node, Struct};
use crate::warnings::Warnings;

mod check;
mod naming;

pub use crate::meta::CLEANUP_FINALIZER;
pub use naming::{conditions_true, settle};

/// The kind.
pub static KIND: Kind = Kind {
    group: "apiextensions.k8s.io",
    plural: "customresourcedefinitions",
    singular: "customresourcedefinition",
    kind: "CustomResourceDefinition",
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    scope: Scope::Cluster,
    subresources: &[Subresource {
        name: "status",
        group: "",
        version: "",
        kind: "CustomResourceDefinition",
        verbs: READ_AND_CHANGE,
    }],
    ty: &types::APIEXTENSIONS_V1_CUSTOM_RESOURCE_DEFINITION,
    columns: &[
        name_column(),
        Column { kind: "date", ..column("Created At", "When the server created the definition.") },
    ],
    row,
    generation: Generation::Spec,
    unconditional_update: false,
    defaults,
    on_create,
    on_update,
    check,
    check_update,
    on_delete,
    warnings,
    ..Kind::BASE
};

fn row(definition: &Object, _now: Timestamp) -> Row {
    Row::of([definition.name().into(), definition.str_at("metadata.creationTimestamp").into()])
}

fn defaults(definition: &mut Struct) {
    let spec = definition.struct_at("spec");
    let kind = spec.str_at("names.kind").to_owned();
    if !kind.is_empty() {
        if spec.str_at("names.singular").is_empty() {
            spec.set("names.singular", kind.to_lowercase());
        }
        if spec.str_at("names.listKind").is_empty() {
            spec.set("names.listKind", format!("{kind}List"));
        }
    }
    if !spec.has("conversion") {
        spec.set("conversion.strategy", "None");
    }
    if let Some(service) = spec.at_mut("conversion.webhook.clientConfig.service").and_then(Node::as_struct_mut) {
        service.set_default("port", 443_i64);
    }
}

fn storage_version(definition: &Object) -> Option<&str> {
    let versions = definition.body.items_at("spec.versions");
    versions.iter().find(|version| version.bool_at("storage") == Some(true)).map(|version| version.str_at("name"))
}

fn on_create(definition: &mut Object) {
    if let Some(version) = storage_version(definition).map(str::to_owned) {
        definition.set("status.storedVersions", vec![version]);
    }
}

/// A version that becomes the one to store in may have objects stored in it from now on.
fn on_update(new: &mut Object, _old: &Object) {
    let Some(version) = storage_version(new).map(str::to_owned) else { return };
    let known = new.body.items_at("status.storedVersions").iter().any(|stored| stored.as_str() == Some(&*version));
    if !known {
        new.body.list_at("status.storedVersions").push(version.into());
    }
}

fn check(definition: &Object, errors: &mut Errors) {
    check::check(definition, errors);
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    check::check_update(new, old, errors);
}

/// Objects go before their definition.
fn on_delete(definition: &mut Object) {
    if !definition.finalizers().any(|finalizer| finalizer == CLEANUP_FINALIZER) {
        let finalizers: Vec<String> =
            definition.finalizers().map(str::to_owned).chain([CLEANUP_FINALIZER.into()]).collect();
        definition.set("metadata.finalizers", Node::from(finalizers));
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
    let text = |word: &str| schema[word].as_str().unwrap_or_default();
    let format = Some(text("format")).filter(|format| text("type") == "string" && !format.is_empty());
    let format = format.filter(|format| !is_known_format("string", format));
    let of = schema["items"]["type"]
        .as_str()
        .filter(|ty| text("x-kubernetes-list-type") == "set" && matches!(*ty, "array" | "object"));
    let set = of.map(|ty| format!("x-kubernetes-list-type: set for items of type \"{ty}\" is not supported by server-side apply or CEL validation rules"));
    format.map(|format| format!("unrecognized format {}", quoted(format))).into_iter().chain(set)
}

#[cfg(test)]
mod tests;
