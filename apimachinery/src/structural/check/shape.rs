//! Checks that the schema gives every value a type.

use serde_json::Value;

use super::{Checker, combinations, demand_type, text};
use crate::validation::{Errors, Path};

/// Where a schema stands, which decides how its type is demanded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Root,
    Field,
    Items,
}

/// What is wrong with the shape, in the order of the messages.
pub(super) fn check(schema: &Value, path: &Path<'_>, checker: &Checker) -> Errors {
    let mut errors = Errors::new();
    level(schema, Place::Root, path, checker, &mut errors);
    combinations::check_described(schema, path, &mut errors);
    let mut sorted: Vec<_> = errors.into_iter().collect();
    sorted.sort_by_cached_key(ToString::to_string);
    let mut errors = Errors::new();
    errors.extend(sorted);
    errors
}

/// One schema and all below it.
fn level(schema: &Value, place: Place, path: &Path<'_>, checker: &Checker, errors: &mut Errors) {
    check_type(schema, place, path, errors);
    check_either(schema, path, errors);
    check_object(schema, place, path, errors);
    check_pattern(schema, path, checker, errors);
    combinations::check(schema, path, checker, errors);
    if schema["items"].is_object() {
        level(&schema["items"], Place::Items, &path.field("items"), checker, errors);
    }
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        level(inner, Place::Field, &path.field("properties").key(name), checker, errors);
    }
    let additional = path.field("additionalProperties");
    if !schema["additionalProperties"].is_null() && place == Place::Root {
        errors.forbidden(&additional, "must not be used at the root");
    }
    if schema["additionalProperties"].is_object() {
        level(&schema["additionalProperties"], Place::Field, &additional, checker, errors);
    }
}

fn check_type(schema: &Value, place: Place, path: &Path<'_>, errors: &mut Errors) {
    let at = path.field("type");
    let is = |word: &str| schema[word] == true;
    match (text(schema, "type"), place) {
        ("object", _) => {}
        _ if is("x-kubernetes-embedded-resource") => {
            demand_type(schema, "must be object if x-kubernetes-embedded-resource is true", path, errors);
        }
        ("", _) if is("x-kubernetes-int-or-string") || is("x-kubernetes-preserve-unknown-fields") => {}
        ("", Place::Root) => errors.required(&at, "must not be empty at the root"),
        ("", Place::Items) => errors.required(&at, "must not be empty for specified array items"),
        ("", Place::Field) => errors.required(&at, "must not be empty for specified object fields"),
        (other, Place::Root) => errors.invalid(&at, other, "must be object at the root"),
        ("array", _) if schema["items"].is_null() => errors.required(&path.field("items"), "must be specified"),
        _ => {}
    }
}

/// A number or a text is nothing else.
fn check_either(schema: &Value, path: &Path<'_>, errors: &mut Errors) {
    if schema["x-kubernetes-int-or-string"] != true {
        return;
    }
    for word in ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"] {
        if schema[word] == true {
            errors.invalid(&path.field(word), true, "must be false if x-kubernetes-int-or-string is true");
        }
    }
}

/// What every object has is known: its names alone can be restricted, and only at the root.
fn check_object(schema: &Value, place: Place, path: &Path<'_>, errors: &mut Errors) {
    let embedded = schema["x-kubernetes-embedded-resource"] == true;
    if !embedded && place != Place::Root {
        return;
    }
    let properties = path.field("properties");
    for (name, ty) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        let property = &schema["properties"][name];
        if property.is_object() && property["type"] != ty {
            let at = properties.key(name);
            errors.invalid(&at.field("type"), text(property, "type"), format!("must be {ty}"));
        }
    }
    if place == Place::Root && !is_bare(&schema["properties"]["metadata"]) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.forbidden(&properties.key("metadata"), detail);
    }
    if !embedded {
        return;
    }
    if !schema["additionalProperties"].is_null() {
        let detail = "must not be used if x-kubernetes-embedded-resource is set";
        errors.forbidden(&path.field("additionalProperties"), detail);
    }
    let named = schema["properties"].as_object().is_some_and(|properties| !properties.is_empty());
    if !named && schema["x-kubernetes-preserve-unknown-fields"] != true {
        let detail =
            "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.required(&properties, detail);
    }
}

/// Whether the schema of metadata says nothing but how objects may be called.
fn is_bare(metadata: &Value) -> bool {
    let is_name = |name: &String| matches!(name.as_str(), "name" | "generateName");
    metadata.as_object().into_iter().flatten().all(|(word, value)| match word.as_str() {
        "type" | "default" => true,
        "properties" => value.as_object().is_none_or(|properties| properties.keys().all(is_name)),
        _ => false,
    })
}

pub(super) fn check_pattern(schema: &Value, path: &Path<'_>, checker: &Checker, errors: &mut Errors) {
    if let Some(pattern) = schema["pattern"].as_str()
        && let Some(why) = checker.patterns.get(pattern).problem(&checker.work)
    {
        let detail = format!("must be a valid regular expression, but isn't: {why}");
        errors.invalid(&path.field("pattern"), pattern, detail);
    }
}
