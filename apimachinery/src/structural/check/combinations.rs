//! Checks that `allOf`, `anyOf`, `oneOf` and `not` contain only value validations.

use serde_json::{Value, json};

use super::Checker;
use super::shape::check_pattern;
use crate::validation::{Errors, Path};

/// Words that belong to the shape or describe it, and how they have to be.
const SHAPE: [(&str, &str); 13] = [
    ("type", "empty"),
    ("title", "empty"),
    ("description", "empty"),
    ("default", "undefined"),
    ("nullable", "false"),
    ("additionalProperties", "undefined"),
    ("x-kubernetes-preserve-unknown-fields", "false"),
    ("x-kubernetes-embedded-resource", "false"),
    ("x-kubernetes-int-or-string", "false"),
    ("x-kubernetes-list-type", "undefined"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-map-type", "undefined"),
    ("x-kubernetes-validations", "empty"),
];

/// What is done with one schema of a combination: the word it stands behind, and its path.
type Visit<'v> = &'v mut dyn FnMut(&str, &Value, &Path<'_>);

/// Goes through the combinations of a schema.
fn each(schema: &Value, path: &Path<'_>, visit: Visit<'_>) {
    for word in ["allOf", "anyOf", "oneOf"] {
        let at = path.field(word);
        for (index, inner) in schema[word].as_array().into_iter().flatten().enumerate() {
            visit(word, inner, &at.index(index));
        }
    }
    if schema["not"].is_object() {
        visit("not", &schema["not"], &path.field("not"));
    }
}

/// Whether this says "a number or a text", for which types may stand here.
fn is_either(schemas: &Value) -> bool {
    *schemas == json!([{"type": "integer"}, {"type": "string"}])
}

/// Checks that the combinations of a schema say nothing of the shape.
pub(super) fn check(schema: &Value, path: &Path<'_>, checker: &Checker, errors: &mut Errors) {
    let first = &schema["allOf"][0];
    each(schema, path, &mut |word, inner, at| {
        if word != "anyOf" || !is_either(&schema["anyOf"]) {
            check_rules(inner, std::ptr::eq(inner, first) && is_either(&first["anyOf"]), at, checker, errors);
        }
    });
}

/// Checks one of them, and what is in it; `either` lets its `anyOf` be.
fn check_rules(schema: &Value, either: bool, path: &Path<'_>, checker: &Checker, errors: &mut Errors) {
    for (word, wanted) in SHAPE {
        let given = match &schema[word] {
            Value::Null | Value::Bool(false) => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            _ => true,
        };
        if given {
            errors.forbidden(&path.field(word), format!("must be {wanted} to be structural"));
        }
    }
    check_pattern(schema, path, checker, errors);
    each(schema, path, &mut |word, inner, at| {
        if word != "anyOf" || !either {
            check_rules(inner, false, at, checker, errors);
        }
    });
    if schema["items"].is_object() {
        check_rules(&schema["items"], false, &path.field("items"), checker, errors);
    }
    let properties = path.field("properties");
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        check_rules(inner, false, &properties.key(name), checker, errors);
        if name == "metadata" {
            errors.forbidden(&properties.key(name), "must not be specified in a nested context");
        }
    }
}

/// Checks that everything which the combinations at the root have rules for is described outside of them.
pub(super) fn check_described(schema: &Value, path: &Path<'_>, errors: &mut Errors) {
    each(schema, path, &mut |_, inner, at| described(inner, schema, at, path, errors));
}

fn described(rules: &Value, shape: &Value, path: &Path<'_>, shape_path: &Path<'_>, errors: &mut Errors) {
    if errors.len() == Errors::MOST {
        return;
    }
    if shape.is_null() {
        errors.required(shape_path, format!("because it is defined in {path}"));
        return;
    }
    each(rules, path, &mut |_, inner, at| described(inner, shape, at, shape_path, errors));
    if rules["items"].is_object() {
        let (at, shape_at) = (path.field("items"), shape_path.field("items"));
        described(&rules["items"], &shape["items"], &at, &shape_at, errors);
    }
    let (at, shape_at) = (path.field("properties"), shape_path.field("properties"));
    for (name, inner) in rules["properties"].as_object().into_iter().flatten() {
        described(inner, &shape["properties"][name], &at.key(name), &shape_at.key(name), errors);
    }
}
