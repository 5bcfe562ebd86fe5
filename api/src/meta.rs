//! Helpers that copy and check `metadata` and immutable fields, for all kinds.

pub(crate) use apimachinery::meta::{annotations_fit, check_annotations, check_labels, shown};
use apimachinery::{
    codec::json::{self, Options},
    meta::json,
    object::Object,
    schema::{FieldDef, FieldKind, Type},
    validation::{Errors, Path, Value, quoted},
    value::{Node, Struct},
    view::meta::v1::ObjectMeta,
};

use crate::warnings::Warnings;

/// Holds a CustomResourceDefinition back until its objects are gone.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
pub(crate) const IMMUTABLE: &str = "field is immutable";

/// Makes a field of the metadata what it is in `old`.
pub(crate) fn copy(new: &mut Object, old: &Object, field: &str) {
    match old.metadata().and_then(|metadata| metadata.get(field)) {
        Some(node) => new.metadata_mut().set(field, node.clone()),
        None => drop(new.metadata_mut().remove(field)),
    }
}

/// Makes the metadata of `new` that of `old`, but for what records the write itself.
pub(crate) fn keep_all(new: &mut Object, old: &Object) {
    let fields = apimachinery::schema::types::META_V1_OBJECT_META.fields.iter().map(|field| field.name);
    for field in fields.filter(|field| !matches!(*field, "managedFields" | "resourceVersion")) {
        copy(new, old, field);
    }
}

/// Tells of finalizers that an object did not have before and that somebody else might call the same.
pub(crate) fn finalizer_warnings(new: &Object, old: Option<&Object>, warnings: &mut Warnings) {
    let known = |finalizer: &str| old.is_some_and(|old| old.finalizers().any(|known| known == finalizer));
    for finalizer in new.finalizers().filter(|finalizer| !is_distinct(finalizer) && !known(finalizer)) {
        warnings.say(format!(
            "metadata.finalizers: {}: prefer a domain-qualified finalizer name including a path (/) to avoid accidental conflicts with other finalizer writers",
            quoted(finalizer)
        ));
    }
}

/// Only Kubernetes' own finalizers have no domain.
fn is_distinct(finalizer: &str) -> bool {
    finalizer.contains('/') || matches!(finalizer, "kubernetes" | "orphan" | "foregroundDeletion")
}

/// A finalizer that is not Kubernetes' own has a domain.
pub(crate) fn check_distinct(finalizer: &str, path: &Path<'_>, errors: &mut Errors) {
    if !is_distinct(finalizer) {
        errors.invalid(path, finalizer, "name is neither a standard finalizer name nor is it fully qualified");
    }
}

/// Reports what `check` finds in `new` but not in `old`. An object that was stored before there was a rule can then still be
/// scaled, labelled and finalized.
pub(crate) fn check_ratcheted(new: &Object, old: &Object, check: impl Fn(&Object, &mut Errors), errors: &mut Errors) {
    let mut found = Errors::new();
    check(new, &mut found);
    if !found.is_empty() {
        let mut known = Errors::new();
        check(old, &mut known);
        found.forget(&known);
        errors.extend(found);
    }
}

/// Decodes an annotation that holds, as JSON, the `field` of type `ty` that later replaced it.
pub(crate) fn decode_annotation(ty: Type, field: &str, value: &str) -> Result<Struct, json::Error> {
    // Only a single JSON value may be put into the object below.
    json::to_value(value.as_bytes())?;
    let holder = format!("{{{}:{value}}}", quoted(field));
    Ok(json::decode(ty, holder.as_bytes(), Options::LENIENT)?.object.body)
}

/// Whether a field of the body changed, in which case it is reported as immutable.
pub(crate) fn check_immutable(new: Option<&Node>, old: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    if new != old {
        errors.invalid(path, shown(new), IMMUTABLE);
    }
}

/// The same for a scalar.
pub(crate) fn check_unchanged<T: Into<Node>>(new: Option<T>, old: Option<T>, path: &Path<'_>, errors: &mut Errors) {
    check_immutable(new.map(T::into).as_ref(), old.map(T::into).as_ref(), path, errors);
}

/// A node as it is shown where Kubernetes has no JSON names for its fields: all of them, also those that are not given.
pub(crate) fn shown_in_full(node: Option<&Node>) -> Value {
    node.map_or_else(|| shown(None), |node| Value::text(in_full(node)))
}

fn in_full(node: &Node) -> String {
    let value = match node {
        // What all groups share has its JSON names.
        Node::Struct(value) if value.ty().package != "meta/v1" => value,
        Node::List(items) => return format!("[{}]", items.iter().map(in_full).collect::<Vec<_>>().join(",")),
        _ => return json(node),
    };
    let one = |field: &FieldDef| {
        let text = match value.get(field.name) {
            Some(node) => in_full(node),
            None if field.pointer || matches!(field.kind, FieldKind::List(_) | FieldKind::Map(_)) => "null".to_owned(),
            None => in_full(&Node::zero(&field.kind)),
        };
        // "SELinux" is one word, of which JSON makes the first letter small.
        let name = field.name.replacen("seLinux", "SELinux", 1);
        let (first, rest) = name.split_at(1);
        format!("\"{}{rest}\":{text}", first.to_uppercase())
    };
    format!("{{{}}}", value.ty().fields.iter().map(one).collect::<Vec<_>>().join(","))
}

/// Checks the metadata in the template of a claim, which may have only labels and annotations.
pub(crate) fn check_claim_metadata(metadata: ObjectMeta<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_annotations(metadata.annotations().as_map(), &path.field("annotations"), errors);
    check_labels(metadata.labels().as_map(), &path.field("labels"), errors);
    for (field, _) in metadata.members().filter(|(field, _)| !matches!(*field, "annotations" | "labels")) {
        errors.forbidden(&path.field(field), "cannot be set");
    }
}
