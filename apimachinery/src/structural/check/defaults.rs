//! Defaults have to be what the server would let in: of the right shape, with nothing in them that would be dropped.

use serde_json::Value;

use crate::meta::shown;
use crate::structural::schema::Structural;
use crate::structural::{parse, prune, validate};
use crate::validation::{ErrorType, Errors, FieldError, Path};

/// Checks the default of a schema and those below it. In the metadata of an object more may stand than its schema names.
pub(super) fn check(schema: &Value, in_metadata: bool, path: &Path<'_>, errors: &mut Errors) {
    let embedded = schema["x-kubernetes-embedded-resource"] == true;
    let in_metadata = in_metadata && !embedded;
    if !schema["default"].is_null() {
        check_one(schema, in_metadata, &path.field("default"), errors);
    }
    if schema["items"].is_object() {
        check(&schema["items"], in_metadata, &path.field("items"), errors);
    }
    let properties = path.field("properties");
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        let in_metadata = in_metadata || embedded && name == "metadata";
        check(inner, in_metadata, &properties.key(name), errors);
    }
}

fn check_one(schema: &Value, in_metadata: bool, path: &Path<'_>, errors: &mut Errors) {
    let parsed = Structural::parse(schema);
    let value = parse::node(&schema["default"]);
    if !in_metadata {
        let mut pruned = value.clone();
        prune(Some(&parsed), &mut pruned, "", &mut |_| {});
        if pruned != value {
            errors.invalid(path, shown(Some(&value)), "must not have unknown fields");
        }
    }
    let mut found = Errors::new();
    validate(&parsed, &value, None, &Path::Root, &mut found);
    // The texts name fields as they are called within the default. Whether elements differ is asked of objects alone.
    let found = found.into_iter().filter(|error| error.kind != ErrorType::Duplicate);
    errors.extend(found.map(|error| match &*error.field {
        "" => FieldError { field: path.to_string(), ..error },
        field => FieldError { field: format!("{path}.{field}"), ..error },
    }));
}
