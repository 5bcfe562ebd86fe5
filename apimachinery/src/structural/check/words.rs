//! Checks which schema keywords are allowed, where, and in which combinations.

use serde_json::Value;

use super::{demand_type, expressions, lists, text};
use crate::validation::{Errors, Path};

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
/// Words of JSON schema that are not supported.
const UNSUPPORTED: [&str; 6] = ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"];

/// Where a schema stands, as far as less may stand there.
#[derive(Clone, Copy)]
struct Place<'p> {
    is_root: bool,
    /// Within what every object has.
    in_metadata: bool,
    /// Why there may be no default, if there may not.
    no_default: &'p str,
}

/// Whether a schema cannot be read as a shape.
pub(super) fn is_unreadable(schema: &Value) -> bool {
    UNSUPPORTED.iter().chain(&["$schema"]).any(|word| !schema[word].is_null())
        || schema["items"].is_array()
        || schema["x-kubernetes-preserve-unknown-fields"] == false
}

/// Checks a whole schema.
pub(super) fn check(schema: &Value, path: &Path<'_>, errors: &mut Errors) {
    level(schema, Place { is_root: true, in_metadata: false, no_default: "" }, path, errors);
}

fn level(schema: &Value, place: Place<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_words(schema, place, path, errors);
    let below = Place { is_root: false, ..place };
    if schema["additionalProperties"].is_object() {
        let reason = "inside additionalProperties applying to object metadata";
        let no_default = if place.in_metadata { reason } else { place.no_default };
        let at = path.field("additionalProperties");
        level(&schema["additionalProperties"], Place { no_default, ..below }, &at, errors);
    }
    let is_object = place.is_root || schema["x-kubernetes-embedded-resource"] == true;
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        let known = is_object && matches!(name.as_str(), "metadata" | "kind" | "apiVersion");
        let reason = format!("in top-level {name}");
        let no_default = if known && place.is_root { &reason } else { place.no_default };
        let below = Place { in_metadata: place.in_metadata || known, no_default, ..below };
        level(inner, below, &path.field("properties").key(name), errors);
    }
    if schema["not"].is_object() {
        level(&schema["not"], below, &path.field("not"), errors);
    }
    for word in ["allOf", "oneOf", "anyOf"] {
        for (index, inner) in schema[word].as_array().into_iter().flatten().enumerate() {
            level(inner, below, &path.field(word).index(index), errors);
        }
    }
    if schema["items"].is_object() {
        level(&schema["items"], below, &path.field("items"), errors);
    }
    if schema["x-kubernetes-preserve-unknown-fields"] == false {
        errors.invalid(&path.field("x-kubernetes-preserve-unknown-fields"), false, "must be true or undefined");
    }
    if let Some(map_type) = schema["x-kubernetes-map-type"].as_str() {
        if text(schema, "type") != "object" {
            demand_type(schema, "must be object if x-kubernetes-map-type is specified", path, errors);
        }
        errors.check_one_of(&path.field("x-kubernetes-map-type"), map_type, &["atomic", "granular"]);
    }
    lists::check(schema, path, errors);
    expressions::check(schema, path, errors);
}

/// What can be said of a schema without looking into it.
fn check_words(schema: &Value, place: Place<'_>, path: &Path<'_>, errors: &mut Errors) {
    let ty = text(schema, "type");
    if !ty.is_empty() && !TYPES.contains(&ty) {
        errors.not_supported(&path.field("type"), ty, &TYPES);
    }
    if !schema["default"].is_null() && !place.no_default.is_empty() {
        errors.forbidden(&path.field("default"), format!("must not be set {}", place.no_default));
    }
    for word in UNSUPPORTED.iter().filter(|word| !schema[**word].is_null()) {
        errors.forbidden(&path.field(word), format!("{word} is not supported"));
    }
    if ty == "null" {
        errors.forbidden(&path.field("type"), "type cannot be set to null, use nullable as an alternative");
    }
    if schema["items"].is_array() {
        errors.forbidden(&path.field("items"), "items must be a schema object and not an array");
    }
    if place.in_metadata && schema["x-kubernetes-embedded-resource"] == true {
        errors.forbidden(&path.field("x-kubernetes-embedded-resource"), "must not be used inside of resource meta");
    }
    if schema["uniqueItems"] == true {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.forbidden(&path.field("uniqueItems"), detail);
    }
    let has_properties = schema["properties"].as_object().is_some_and(|properties| !properties.is_empty());
    let additional = &schema["additionalProperties"];
    if has_properties && !additional.is_null() && *additional != true {
        let detail = "additionalProperties and properties are mutual exclusive";
        errors.forbidden(&path.field("additionalProperties"), detail);
    }
}
