//! Checks the requirements of `x-kubernetes-list-type`.

use std::collections::HashSet;

use serde_json::Value;

use super::{demand_type, shown, text};
use crate::validation::{Errors, Path};

pub(super) fn check(schema: &Value, path: &Path<'_>, errors: &mut Errors) {
    let keys: Vec<&str> =
        schema["x-kubernetes-list-map-keys"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let at = path.field("x-kubernetes-list-type");
    let only_map = "must be map if x-kubernetes-list-map-keys is non-empty";
    let Some(list_type) = schema["x-kubernetes-list-type"].as_str() else {
        if !keys.is_empty() {
            errors.required(&at, only_map);
        }
        return;
    };
    if text(schema, "type") != "array" {
        demand_type(schema, "must be array if x-kubernetes-list-type is specified", path, errors);
    } else if list_type == "set" {
        check_atomic(&schema["items"], &path.field("items"), errors);
    }
    errors.check_one_of(&at, list_type, &["atomic", "set", "map"]);
    if !keys.is_empty() && list_type != "map" {
        errors.invalid(&at, list_type, only_map);
    }
    if list_type == "map" {
        check_keys(schema, &keys, path, errors);
    }
    check_always_there(schema, list_type, &keys, &path.field("items"), errors);
}

/// Elements of a set are told apart as a whole.
fn check_atomic(items: &Value, path: &Path<'_>, errors: &mut Errors) {
    let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
    let list_type = &items["x-kubernetes-list-type"];
    match text(items, "type") {
        "array" if !list_type.is_null() && list_type != "atomic" => {
            errors.invalid(&path.field("x-kubernetes-list-type"), shown(list_type), detail);
        }
        "object" if items["x-kubernetes-map-type"] != "atomic" => {
            errors.invalid(&path.field("x-kubernetes-map-type"), shown(list_type), detail);
        }
        _ => {}
    }
}

/// Keys are scalar properties of the elements.
fn check_keys(schema: &Value, keys: &[&str], path: &Path<'_>, errors: &mut Errors) {
    let (names, at) = (path.field("x-kubernetes-list-map-keys"), path.field("items"));
    if keys.is_empty() {
        errors.required(&names, "must not be empty if x-kubernetes-list-type is map");
    }
    let items = &schema["items"];
    if items.is_null() {
        errors.required(&at, "must have a schema if x-kubernetes-list-type is map");
        return;
    }
    let ty = text(items, "type");
    if ty != "object" {
        errors.invalid(&at.field("type"), ty, "must be object if parent array's x-kubernetes-list-type is map");
        return;
    }
    let all = || shown(&schema["x-kubernetes-list-map-keys"]);
    let mut known = HashSet::new();
    for key in keys {
        let property = &items["properties"][*key];
        if !property.is_object() {
            errors.invalid(&names, all(), "entries must all be names of item properties");
            // Each would show all keys again.
            return;
        }
        if matches!(text(property, "type"), "object" | "array") {
            let properties = at.field("properties");
            let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.invalid(&properties.key(key).field("type"), ty, detail);
        }
        if !known.insert(key) {
            errors.invalid(&names, all(), "must not contain duplicate entries");
            return;
        }
    }
}

/// What elements are told apart by is never absent.
fn check_always_there(schema: &Value, list_type: &str, keys: &[&str], path: &Path<'_>, errors: &mut Errors) {
    let items = &schema["items"];
    if !items.is_object() || !matches!(list_type, "set" | "map") {
        return;
    }
    if items["nullable"] == true {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.forbidden(&path.field("nullable"), detail);
    }
    let required = |key: &str| items["required"].as_array().into_iter().flatten().any(|name| name == key);
    let keys = keys.iter().filter(|_| list_type == "map");
    for (key, property) in keys.map(|key| (*key, &items["properties"][*key])).filter(|(_, found)| found.is_object()) {
        let properties = path.field("properties");
        let at = properties.key(key);
        let known = "this property is in x-kubernetes-list-map-keys, so it";
        if !required(key) && property["default"].is_null() {
            errors.required(&at.field("default"), format!("{known} must have a default or be a required property"));
        }
        if property["nullable"] == true {
            errors.forbidden(&at.field("nullable"), format!("{known} cannot be nullable"));
        }
    }
}
